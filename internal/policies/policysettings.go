//go:build linux

package policies

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// This file gives the log the leader's settings for all policies (ADR 141).

// PolicySettingsKeeper compares a node's settings with those of the log.
type PolicySettingsKeeper struct {
	Own    fsm.PolicySettings
	Author self.Author
	// Leads reports whether this node is the leader.
	Leads  func() bool
	Logger *slog.Logger

	reported string // the last error
}

var _ component.Starter = (*PolicySettingsKeeper)(nil)

// Start lets a single node append its settings before it serves.
func (k *PolicySettingsKeeper) Start(ctx context.Context) error {
	k.try(ctx)
	return nil
}

// Run appends the settings whenever this node leads and the log has others.
func (k *PolicySettingsKeeper) Run(ctx context.Context) error {
	k.keep(ctx)
	return nil
}

func (k *PolicySettingsKeeper) keep(ctx context.Context) {
	for range timing.Ticks(ctx, time.Second) {
		k.try(ctx)
	}
}

// Configure takes the place of Run for a recorder, which must know first whether its CNI's CIDRs match nodes. varve's
// own default never applies there. The result keeps the settings in force until ctx ends.
func (k *PolicySettingsKeeper) Configure(ctx context.Context, cidrsMatchNodes bool) (keep func()) {
	with := *k
	with.Own.CIDRsMatchNodes = k.Own.CIDRsMatchNodes || cidrsMatchNodes
	with.Own.CIDRsAsInCilium = !with.Own.CIDRsMatchNodes
	for range timing.Every(ctx, time.Second) {
		with.try(ctx)
		view := k.Author.Log.View()
		if with.inForce(view) || upgrade.Admit(view, with.event(view)) != nil {
			break
		}
	}
	return func() { with.keep(ctx) }
}

func (k *PolicySettingsKeeper) try(ctx context.Context) {
	view := k.Author.Log.View()
	if !k.Leads() || k.inForce(view) {
		return
	}
	_, err := k.Author.AsAdmin(ctx, k.event(view))
	switch {
	case err == nil:
		k.reported = ""
		k.Logger.Info("the cluster has new settings for policies", "settings", k.Own.String())
	case ctx.Err() == nil && err.Error() != k.reported:
		k.reported = err.Error()
		k.Logger.Warn("policy-cidr-match-mode and ingress-entity-* are not in force yet", "error", err)
	}
}

func (k *PolicySettingsKeeper) event(view fsm.View) *eventpb.Event {
	settings := k.Own.Event()
	e := &eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: settings}}
	if settings.CidrsAsInCilium && upgrade.Admit(view, e) != nil {
		settings.CidrsAsInCilium = false // until the upgrade is finished, CIDRs have Cilium's meaning anyway
	}
	return e
}

func (k *PolicySettingsKeeper) inForce(view fsm.View) bool {
	return proto.Equal(view.PolicySettings().Event(), k.event(view).GetPolicyConfigured())
}

// Checks returns the line of `varve status`, unless node and log have the defaults. It never fails, so that a rollout
// with new settings goes on.
func (k *PolicySettingsKeeper) Checks() []component.Check {
	if view := k.Author.Log.View(); view.PolicySettings().Revision == 0 && k.inForce(view) {
		return nil
	}
	return []component.Check{{Name: "policy-settings",
		Run: func(context.Context) (string, error) { return k.describe(k.Author.Log.View()), nil }}}
}

func (k *PolicySettingsKeeper) describe(view fsm.View) string {
	logged := view.PolicySettings()
	text := logged.String()
	if logged.Ingress != nil {
		text += fmt.Sprintf(" (endpoints: %d)", ingressEndpoints.of(view))
	}
	if k.inForce(view) {
		return text
	}
	why := "the leader's settings count, so give all nodes the same"
	if upgrade.Admit(view, k.event(view)) != nil {
		why = "they wait for `varve cluster upgrade finish`"
	}
	return fmt.Sprintf("%s; but this node has other settings (%s): %s", text, k.Own, why)
}

var ingressEndpoints ingressCount

// ingressCount knows the identities that count as the entity ingress. It is safe for concurrent use.
type ingressCount struct {
	mu       sync.Mutex
	seen     fsm.Position
	settings log.Revision
	matches  map[uint32]bool
}

// of returns the number of their endpoints.
func (c *ingressCount) of(view fsm.View) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	settings := view.PolicySettings()
	changes, known := view.ChangesAfter(c.seen)
	lost := !known && !view.SameRows(c.seen, fsm.ChangeIdentity)
	if lost || c.matches == nil || c.settings != settings.Revision {
		c.matches, changes = map[uint32]bool{}, slices.Collect(view.Rows(fsm.ChangeIdentity))
	}
	c.seen, c.settings = view.Position(), settings.Revision
	for _, change := range changes {
		if change.Kind == fsm.ChangeIdentity {
			c.matches[change.Identity()] = true
		}
	}
	for number := range c.matches {
		if id, ok := view.Identity(number); ok && !id.Remote() && settings.Ingress.Matches(id.Labels) {
			n += id.Refs
		} else {
			delete(c.matches, number)
		}
	}
	return n
}
