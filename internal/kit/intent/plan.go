package intent

import (
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// Connection is a kind of connection in the flow records. A party with an entity has a CIDR too if each node has that address.
type Connection struct {
	suggest.Flow
	// Allowed says that policy has let some pass, and Denied that the server's policy has dropped some.
	Allowed, Denied bool
	// Unanswered says that the server has refused or ignored some, and has answered none.
	Unanswered bool
}

// Input has the facts for a [Plan].
type Input struct {
	View        fsm.View
	Connections []Connection
	// Namespace, if set, is the only one that gets policies.
	Namespace string
	// Partial says that the connections are only those of one node. Then no policy selects a whole namespace.
	Partial bool
	// FromNS is the beginning of the period.
	FromNS int64
	// Controllers count only if HasControllers is set.
	Controllers    []orchestrator.Controller
	HasControllers bool
	// Events, if set, yields the log's events about endpoints, workloads and namespaces. It is read at most once.
	Events iter.Seq[*eventpb.Event]
}

// Plan has what the workloads need.
type Plan struct {
	// Warnings say what has got no rule, and which rules need a look.
	Warnings []string
	// Unseen are the workloads that have not run in the period, in all namespaces.
	Unseen []Unseen

	// Scanners are the names of the clients whose rare connections get no rule, sorted.
	Scanners []string

	in      Input
	cluster *cluster
	index   suggest.Index
	// kept are the connections that need a rule, and ignored those that get none although policy has allowed them.
	kept, ignored []suggest.Flow
	// namespaces are those that get policies.
	namespaces map[string]bool
	draft      *suggest.Draft
}

// New makes a Plan.
func New(in Input) *Plan {
	p := &Plan{in: in, cluster: newCluster(in.View), namespaces: map[string]bool{}}
	var all []suggest.Flow
	for _, c := range in.Connections {
		all = append(all, c.Flow)
	}
	p.index = suggest.NewIndex(all, p.cluster.running)
	p.kept = p.withoutClosed(p.withoutGone(p.withoutPortless(p.withoutNoise())))
	p.Unseen = p.findUnseen(all)
	for _, f := range p.kept {
		p.include(f.From.Workload)
		p.include(f.To.Workload)
	}

	flows := slices.Clone(p.kept)
	for _, widen := range []func([]suggest.Flow) []suggest.Flow{
		p.forUnnamedServers, p.forDNS, p.forPublicServers, p.forMovingPods, p.forHubs, p.forCanaries,
	} {
		flows = widen(flows)
	}
	p.draft = suggest.NewDraft(flows, p.cluster.running)
	if !in.Partial {
		for namespace := range p.namespaces {
			p.draft.Isolate(namespace)
		}
	}
	for _, x := range p.draft.Policies(func(*suggest.Need) bool { return false }) {
		// Other policies name the same pods as peers, so this matters in every namespace.
		if text := p.draft.Warning(x); text != "" {
			p.warn("the selector of %s/%s: %s", x.Metadata.Namespace, x.Metadata.Name, text)
		}
	}
	slices.Sort(p.Warnings)
	p.Warnings = slices.Compact(p.Warnings)
	return p
}

// include gives policies to the namespace of a workload, if that is wanted. w may be nil.
func (p *Plan) include(w *suggest.Workload) {
	if w == nil || w.IsRemote() {
		return
	}
	if p.in.Namespace == "" || p.in.Namespace == w.Namespace {
		p.namespaces[w.Namespace] = true
	}
}

func (p *Plan) warn(format string, args ...any) {
	p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...))
}

// nameOf returns words for a party that all its versions share.
func (p *Plan) nameOf(party suggest.Party) string {
	if party.Workload == nil {
		return party.String()
	}
	return p.index.Name(*party.Workload)
}

// Namespaces returns those that get policies, sorted.
func (p *Plan) Namespaces() []string { return slices.Sorted(maps.Keys(p.namespaces)) }

// Needs yields what the workloads of all namespaces need, in any order.
func (p *Plan) Needs() iter.Seq[*suggest.Need] { return p.draft.Needs() }

// LastSeen returns the time of the last needed connection of each namespace that has some.
func (p *Plan) LastSeen() map[string]int64 {
	all := map[string]int64{}
	for _, f := range p.kept {
		for _, w := range []*suggest.Workload{f.From.Workload, f.To.Workload} {
			if w != nil && !w.IsRemote() {
				all[w.Namespace] = max(all[w.Namespace], f.Evidence.LastNS)
			}
		}
	}
	return all
}

// unusualPort is open only by a rule for all ports.
var unusualPort = Port{"TCP", 1}

// IsDefaultDeny reports whether a namespace has pods, and the policies in force close each in both directions, unless a rule
// names the peer or the port.
func (p *Plan) IsDefaultDeny(namespace string) bool {
	pods := p.cluster.byNamespace[namespace]
	return len(pods) > 0 && !slices.ContainsFunc(pods, func(w suggest.Workload) bool {
		_, admitsAll := p.cluster.isOpen(w, policy.Ingress, suggest.Party{AnyPod: true}, unusualPort)
		_, reachesAll := p.cluster.isOpen(w, policy.Egress, suggest.Party{AnyPod: true}, unusualPort)
		return admitsAll || reachesAll
	})
}

// withoutPortless removes the flows that no rule can allow.
func (p *Plan) withoutPortless(flows []suggest.Flow) []suggest.Flow {
	return slices.DeleteFunc(flows, func(f suggest.Flow) bool {
		if f.Protocol == "TCP" || f.Protocol == "UDP" { // the search by name is slow
			return false
		}
		protocol, isPortless := policy.ParseProtocol(f.Protocol)
		for _, w := range []*suggest.Workload{f.From.Workload, f.To.Workload} {
			if isPortless && w != nil {
				p.warn("the pods %s use the protocol %s, which any policy that selects them closes", w, policy.PortlessText(protocol))
			}
		}
		return isPortless
	})
}
