// Package policydiff finds the connections that a change of policies and workloads opens and closes. It only computes.
//
// It decides no verdict itself: the tables of package projections do. It chooses few questions that stand for all.
//
//	parties     workloads, stand-ins (standin.go), nodes, entities, and the ranges that rules name (ranges.go)
//	profiles    parties that the same policies select, before and after the change (profile.go)
//	classes     the peers that the rules of a profile cannot tell apart; the tables are asked about one of each
//	outcomes    what the tables say for a class, at all ports (judge.go)
//	changes     the egress of clients combined with the ingress of servers, as sets of parties (join.go, effect.go)
package policydiff

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// The two sides of a change. They index every array of two, unless its comment says otherwise.
const (
	Old = 0
	New = 1
)

// Input is a cluster before and after a change.
type Input struct {
	Cluster string // name of the local cluster
	// Policies are resolved and sorted, as in a View.
	Policies [2][]*policy.Policy
	// Parties are the known workloads and nodes, each with its own name.
	Parties []Party
	// Namespaces has the labels of the known namespaces.
	Namespaces [2]map[string]map[string]string
	// Enforcement is the mode of the nodes on which stand-ins run.
	Enforcement fsm.Enforcement
	// RangeNames has names for ranges that stand for groups whose addresses are not known.
	RangeNames map[netip.Prefix]string
	// PodRange and NodeRange contain the IPv4 addresses of all pods and of all nodes. If they are not set, any address is possible.
	PodRange, NodeRange netip.Prefix
	// L7NeedsIsolation says that the cluster has [fsm.CorrectionL7WithoutIsolation].
	L7NeedsIsolation bool
	// KnownOnly makes no stand-ins.
	KnownOnly bool
}

// PartyKind says what a [Party] is.
type PartyKind string

// The kinds of parties.
const (
	Workload PartyKind = "workload"
	// StandIn is a pod or node that is not known to exist, with labels that a policy names.
	StandIn PartyKind = "stand-in"
	Node    PartyKind = "node"
	Entity  PartyKind = "entity"
	// Range has the addresses of a prefix that are in no narrower Range.
	Range PartyKind = "range"
)

// Party is one end of connections.
type Party struct {
	Name      string
	Kind      PartyKind
	Namespace string // "" if it is no workload, and no stand-in for one
	// Single says that it is one pod or node, which always reaches itself. Otherwise a connection to itself is one
	// between two replicas.
	Single bool
	Forms  [2]*Form     // nil on a side on which it does not exist
	Prefix netip.Prefix // of a Range
}

// Form is what policies see of a party on one side.
type Form struct {
	// Labels, Ports and Enforcement are those of a pod.
	Labels      policy.Labels
	Ports       []fsm.NamedPort // sorted by name, protocol
	Enforcement fsm.Enforcement
	// Remote says that the pod belongs to another cluster, whose policies are not known.
	Remote bool
	// Node is set for a node, and for a workload in the network of a node.
	Node *fsm.Node
	// Addr is the address by which rules about networks judge a pod or node. If it is not known, only networks that
	// contain the whole PodRange or NodeRange of the [Input] match.
	Addr netip.Addr

	reserved uint32     // identity of an entity
	addr     netip.Addr // one address of a range
}

func (f *Form) isPod() bool { return f != nil && f.Labels != nil }

// ChangeKind says what happens to connections.
type ChangeKind string

// The kinds of changes.
const (
	Opened ChangeKind = "opened"
	Closed ChangeKind = "closed"
	// Widened, Narrowed and Changed are for the HTTP, TLS and DNS rules of a connection that stays open. Changed
	// says that neither of the other two could be shown.
	Widened  ChangeKind = "widened"
	Narrowed ChangeKind = "narrowed"
	Changed  ChangeKind = "changed"
	// Audited connections pass only because of audit mode, and did not need it before. Unaudited is the reverse.
	Audited   ChangeKind = "audited"
	Unaudited ChangeKind = "unaudited"
	// Kept is an exception from a Closed change: the connections to a DNS name stay open.
	Kept ChangeKind = "kept"
)

// Kinds has all kinds, in the order of [Result.Changes].
var Kinds = []ChangeKind{Opened, Widened, Changed, Closed, Kept, Narrowed, Audited, Unaudited}

// Change says what happens to the connections from each of some parties to each of some others.
type Change struct {
	Kind     ChangeKind
	From, To Set
	// Name, if set, is a DNS name or pattern. The change is then for the addresses in To that the client has learned
	// for it. A change without a name is for all other addresses, and for names of which no change says otherwise.
	Name  string
	Ports Ports
	// Before and After say for people what may pass inside the connections; "" if that does not matter.
	Before, After string
}

// Result is what a change does.
type Result struct {
	Parties []Party
	Changes []Change // by kind; then those with the most parties first
	// RulesDiffer is set if there are no Changes, although the rules are not the same. They may then differ for
	// labels that none of the parties has.
	RulesDiffer bool
}

// Compare finds the changes. It first uses stand-ins only for selectors that match no known party. If nothing changes
// for these parties, it tries again with stand-ins for all that the changed rules tell apart.
func Compare(in Input) (*Result, error) {
	shareEqual(&in)
	s := newStandIns(&in)
	if !in.KnownOnly {
		s.addUnmatched()
	}
	r, err := compare(&in, s.parties)
	if err != nil || len(r.Changes) > 0 {
		return r, err
	}
	changed := changedSelectors(in.Policies)
	if len(changed) > 0 && !in.KnownOnly {
		s.addAround(changed)
		if r, err = compare(&in, s.parties); err != nil {
			return nil, err
		}
	}
	r.RulesDiffer = len(changed) > 0 && len(r.Changes) == 0
	return r, nil
}

// shareEqual makes both sides use one pointer for what is equal, so that later steps compare only pointers.
func shareEqual(in *Input) {
	old := map[policy.Ref]*policy.Policy{}
	for _, p := range in.Policies[Old] {
		old[p.Ref] = p
	}
	in.Policies[New], in.Parties = slices.Clone(in.Policies[New]), slices.Clone(in.Parties)
	for i, p := range in.Policies[New] {
		if o := old[p.Ref]; o != nil && p.Set.GetManifest() != "" && o.Set.GetManifest() == p.Set.GetManifest() && o.SamePeers(p) {
			in.Policies[New][i] = o
		}
	}
	for i := range in.Parties {
		in.Parties[i].shareForms()
	}
}

func (p *Party) shareForms() {
	a, b := p.Forms[Old], p.Forms[New]
	if a != nil && b != nil && a.Labels.Equal(b.Labels) && slices.Equal(a.Ports, b.Ports) &&
		a.Enforcement == b.Enforcement && a.Remote == b.Remote && a.Addr == b.Addr && nodeKey(a.Node) == nodeKey(b.Node) {
		p.Forms[New] = a
	}
}

func compare(in *Input, standIns []Party) (*Result, error) {
	parties := slices.Concat(in.Parties, standIns)
	slices.SortFunc(parties, func(a, b Party) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	c := newComparison(in.Policies, slices.Concat(parties, entities(in.Policies, parties), ranges(in.Policies, in.RangeNames)))
	c.podRange, c.nodeRange = cmp.Or(in.PodRange, allIPv4), cmp.Or(in.NodeRange, allIPv4)
	c.l7NeedsIsolation = in.L7NeedsIsolation
	profiles, err := c.profiles()
	if err != nil {
		return nil, err
	}
	c.join(profiles)
	return &Result{Parties: c.parties, Changes: c.sortedChanges()}, nil
}

// eachPeer yields the peers of all rules on both sides.
func eachPeer(policies [2][]*policy.Policy) func(func(*policy.Peer) bool) {
	return func(yield func(*policy.Peer) bool) {
		for _, p := range slices.Concat(policies[:]...) {
			for _, spec := range p.Specs {
				for _, r := range spec.Rules {
					for i := range r.Peers {
						if !yield(&r.Peers[i]) {
							return
						}
					}
				}
			}
		}
	}
}
