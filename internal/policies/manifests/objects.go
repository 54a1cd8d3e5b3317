package manifests

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Objects are the manifests of one cluster. Of two objects with one name, the later one counts.
type Objects struct {
	// Enforcement and Settings are those of the cluster. Set them before the first call of View or Compare.
	Enforcement fsm.Enforcement
	Settings    *eventpb.PolicyConfigured

	side *Side
	base fsm.View // the nodes and the settings
}

// NewObjects returns the objects of a cluster that has none yet.
func NewObjects(cluster string) *Objects {
	return &Objects{Enforcement: fsm.EnforceDefault, Settings: new(eventpb.PolicyConfigured), side: newSide(Options{Cluster: cluster})}
}

// Add adds an object that is no policy.
func (x *Objects) Add(file string, o input.Object) error {
	own := newSide(x.side.options)
	if err := own.add(file, o); err != nil {
		return err
	}
	for _, copies := range own.places {
		copies[0].put(x.side)
	}
	maps.Copy(x.side.places, own.places)
	return nil
}

// HasNodes reports whether there is a Node. Otherwise, two nodes without labels stand in.
func (x *Objects) HasNodes() bool { return len(x.side.nodes) > 0 }

// listedNodes is where the addresses for the Nodes of manifests begin (RFC 2544).
var listedNodes = netip.MustParseAddr("198.18.128.1")

func (x *Objects) joinNodes() error {
	state, addr := fsm.New(x.side.options.Cluster), listedNodes
	names := slices.Sorted(maps.Keys(x.side.nodes))
	if len(names) == 0 {
		names = []string{"any-node", "another-node"}
	}
	for _, name := range names {
		joined := &eventpb.NodeJoined{
			Name: name, Addresses: [][]byte{addr.AsSlice()}, Labels: x.side.nodes[name], EnablePolicy: string(x.Enforcement),
			Corrections: state.Peek().MissingCorrections(),
		}
		if err := fold(state, name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}}); err != nil {
			return fmt.Errorf("node %s: %w", name, err)
		}
		addr = addr.Next()
	}
	err := fold(state, "", &eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: x.Settings}})
	x.base = state.View()
	return err
}

// change returns the objects with one list of policies on each side.
func (x *Objects) change(policies [2][]*policy.Policy) (*Change, error) {
	if x.base == (fsm.View{}) {
		if err := x.joinNodes(); err != nil {
			return nil, err
		}
	}
	var sides [2]*Side
	for i := range sides {
		sides[i] = new(*x.side)
		sides[i].policies, sides[i].places = map[policy.Ref]*policy.Policy{}, map[string][]place{"objects": nil}
		for _, p := range policies[i] {
			sides[i].policies[p.Ref] = p
		}
	}
	return Combine(sides, x.base, x.Enforcement)
}

// View returns the state that the objects give with some policies. Each workload has one pod there.
func (x *Objects) View(policies []*policy.Policy) (fsm.View, error) {
	c, err := x.change([2][]*policy.Policy{policies, policies})
	if err != nil {
		return fsm.View{}, err
	}
	return c.clusterOf(policydiff.New, nil)
}

// Effect is what happens to some connections.
type Effect struct {
	// Text is a phrase such as "closed: shop/web -> world on 443/TCP".
	Text string
	ends []policydiff.Peer
}

// Concerns reports whether a policy may have a part in the effect.
func (e Effect) Concerns(p *policy.Policy) bool {
	applies := func(spec policy.Spec) bool {
		return slices.ContainsFunc(e.ends, func(end policydiff.Peer) bool {
			form := cmp.Or(end.Forms[policydiff.Old], end.Forms[policydiff.New])
			if spec.Nodes {
				return form.Node != nil
			}
			return form.Labels != nil && spec.Selects(form.Labels)
		})
	}
	return p.CIDRGroup != nil || slices.ContainsFunc(p.Specs, applies)
}

// namedEnds is how many clients and servers the text of an Effect names.
const namedEnds = 3

// Compare returns what happens to the connections of the workloads and nodes if some policies replace others.
func (x *Objects) Compare(before, after []*policy.Policy) (effects []Effect, _ error) {
	c, err := x.change([2][]*policy.Policy{policydiff.Old: before, policydiff.New: after})
	if err != nil {
		return nil, err
	}
	c.KnownOnly = true
	result, err := policydiff.Compare(c.Input)
	if err != nil {
		return nil, err
	}
	for i := range result.Changes {
		change := &result.Changes[i]
		var e Effect
		list := func(s policydiff.Set) string {
			var names []string
			for member := range s.All() {
				e.ends, names = append(e.ends, result.Peers[member]), append(names, result.Peers[member].Name)
			}
			return phrase.List(names, namedEnds)
		}
		from, to := list(change.From), strings.TrimSpace(list(change.To)+" "+change.Name)
		e.Text = fmt.Sprintf("%s: %s -> %s on %s", change.Kind, from, to, change.Ports)
		if change.If != "" {
			e.Text += ", if " + change.If
		}
		effects = append(effects, e)
	}
	return effects, nil
}
