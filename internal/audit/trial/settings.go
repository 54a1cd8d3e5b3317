package trial

import (
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

// SettingsChange is a change of the settings of all policies.
type SettingsChange struct {
	After, Before *eventpb.PolicyConfigured
}

func (c *SettingsChange) changesMatchMode() bool {
	return c.After.CidrsMatchNodes != c.Before.CidrsMatchNodes || c.After.CidrsAsInCilium != c.Before.CidrsAsInCilium
}

// settingsChange returns nil if the settings stay.
func settingsChange(was, is fsm.View) *SettingsChange {
	c := &SettingsChange{After: is.PolicySettings().Event(), Before: was.PolicySettings().Event()}
	if recorded.Log(is) && c.After.CidrsAsInCilium != c.After.CidrsMatchNodes { // a recorded CNI has never had varve's default
		c.Before.CidrsAsInCilium = !c.Before.CidrsMatchNodes
	}
	if proto.Equal(c.After, c.Before) {
		return nil
	}
	return c
}

// undoSettings takes each setting back as a whole: a mix of two selectors may select anything.
func (s *State) undoSettings(view fsm.View, c *SettingsChange) error {
	next := view.PolicySettings().Event()
	if c.changesMatchMode() {
		next.CidrsMatchNodes, next.CidrsAsInCilium = c.Before.CidrsMatchNodes, c.Before.CidrsAsInCilium
	}
	if proto.Equal(next.Ingress, c.After.Ingress) {
		next.Ingress = c.Before.Ingress
	}
	return s.configure(next)
}

// MatchNodes makes CIDRs match nodes.
func (s *State) MatchNodes() error {
	next := s.View().PolicySettings().Event()
	next.CidrsMatchNodes, next.CidrsAsInCilium = true, false
	return s.configure(next)
}

func (s *State) configure(settings *eventpb.PolicyConfigured) error {
	return s.fold(eventpb.Role_ROLE_ADMIN, "", &eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: settings}})
}

// addSettings adds the step that makes the settings as they are in a State.
func (steps *Steps) addSettings(s *State) {
	c := settingsChange(s.start, s.View())
	if c == nil {
		return
	}
	var names []string
	if c.changesMatchMode() {
		names = append(names, "policyCIDRMatchMode (--policy-cidr-match-mode)")
	}
	if !proto.Equal(c.After.Ingress, c.Before.Ingress) {
		names = append(names, "ingressEntity (--ingress-entity-*)")
	}
	steps.Manual = true
	steps.Notes = append(steps.Notes, finding.OldSettings{Settings: names, Values: s.View().PolicySettings().String()})
}
