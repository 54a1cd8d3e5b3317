// Package policydiff finds the connections that a change of policies and workloads opens and closes. It only computes.
//
// It decides no verdict itself: the tables of package projections do. It chooses few questions that stand for all.
//
//	parties     workloads, stand-ins (standin.go), nodes, entities, and the ranges that rules name (ranges.go)
//	profiles    parties that the same policies select, before and after the change (profile.go)
//	classes     the peers that the rules of a profile cannot tell apart; the tables are asked about one of each
//	outcomes    what the tables say for a class, at all ports (judge.go)
//	changes     the egress of clients combined with the ingress of servers, as sets of parties (join.go, effect.go)
//
// Then it accounts for each rule that changes, by itself.
//
//	statements  the parts of rules that only one side has (statement.go)
//	differences what the tables say otherwise where a statement applies (difference.go)
//	questions   statements without a row, each with stand-ins that can show any effect that it has (account.go, witness.go)
//	probes      comparisons with these stand-ins, also beside policies that the input may lack (probe.go)
package policydiff

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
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
	// Peers are the known workloads and nodes, each with its own name.
	Peers []Peer
	// Namespaces has the labels of the known namespaces.
	Namespaces [2]map[string]map[string]string
	// Enforcement is the mode of the nodes on which stand-ins run.
	Enforcement fsm.Enforcement
	// RangeNames has names for ranges that stand for groups whose addresses are not known.
	RangeNames map[netip.Prefix]string
	// Unknown has the references whose members are not known, by the key of the peer that stands in for them.
	Unknown map[string]string
	// PodRange and NodeRange contain the IPv4 addresses of all pods and of all nodes. If they are not set, any address is possible.
	PodRange, NodeRange netip.Prefix
	// L7NeedsIsolation says that the cluster has [fsm.CorrectionL7WithoutIsolation].
	L7NeedsIsolation bool
	// Complete says that nothing was left unread that may have policies. What one end refuses then stays closed.
	Complete bool
	// Unread has the parts that may have more policies, sorted by name.
	Unread []Unread
	// KnownOnly keeps stand-ins out of the result.
	KnownOnly bool

	witnesses int // replaces maxWitnesses, if set
}

// PeerKind says what a [Party] is.
type PeerKind string

// The kinds of parties.
const (
	Workload PeerKind = "workload"
	// StandIn is a pod or node that is not known to exist, with labels that a policy names.
	StandIn PeerKind = "stand-in"
	Node    PeerKind = "node"
	Entity  PeerKind = "entity"
	// Range has the addresses of a prefix that are in no narrower Range.
	Range PeerKind = "range"
)

// Peer is one end of connections.
type Peer struct {
	Name      string
	Kind      PeerKind
	Namespace string // "" if it is no workload, and no stand-in for one
	// Single says that it is one pod or node, which always reaches itself. Otherwise a connection to itself is one
	// between two replicas.
	Single bool
	Forms  [2]*Form     // nil on a side on which it does not exist
	Prefix netip.Prefix // of a Range
}

func (p *Peer) isLasting() bool { return p.Forms[Old] != nil && p.Forms[New] != nil }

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
	// WouldOpen, WouldClose and WouldChange are the effects of a rule that depend on policies which the input lacks.
	WouldOpen   ChangeKind = "would-open"
	WouldClose  ChangeKind = "would-close"
	WouldChange ChangeKind = "would-change"
)

// Kinds has all kinds, in the order of [Result.Changes].
var Kinds = []ChangeKind{Opened, WouldOpen, Widened, Changed, WouldChange, Closed, Kept, WouldClose, Narrowed, Audited, Unaudited}

// Change says what happens to the connections from each of some parties to each of some others.
type Change struct {
	Kind     ChangeKind
	From, To Set
	// Name, if set, is a DNS name or pattern. The change is then for the addresses in To that the client has learned
	// for it. A change without a name is for all other addresses, and for names of which no change says otherwise.
	Name  string
	Ports Ports
	// Named are further ports, and ExceptNamed are exceptions from Ports: named ports of stand-ins, whose numbers are not known.
	Named, ExceptNamed []policy.Port
	// Before and After say for people what may pass inside the connections; "" if that does not matter.
	Before, After string
	// If says for people what must hold, such as what other policies do, for a change of the kinds WouldOpen, WouldClose and WouldChange.
	If string
}

// Result is what a change does.
type Result struct {
	Peers   []Peer
	Changes []Change // by kind; then those with the most parties first
	// Gaps name each changed rule that has no change, and may still have an effect.
	Gaps []finding.Gap
	// Refused has the changed rules that have no effect because the other end refuses all their connections.
	Refused []string
	// PortlessOpened and PortlessClosed name the pods that the last policy stops, or the first one begins, to select.
	// Only that decides about their protocols without ports.
	PortlessOpened, PortlessClosed []string
}

// CoverageGap returns the gap that the effect of a file, an object or a rule is not known. why may be empty.
func CoverageGap(name, why string) finding.Gap {
	return finding.Gap{Kind: finding.Unread, Name: name, Detail: why}
}

// Compare finds the changes. If there are none, and nothing is undecided, the changed rules have no effect on any pod.
func Compare(in Input) (*Result, error) {
	shareEqual(&in)
	s := newStandIns(&in)
	c, before := s.comparison(), len(s.used.values)
	probes, undecided, err := s.account(c)
	if err != nil {
		return nil, err
	}
	if len(s.used.values) > before {
		c = s.comparison()
	}
	return s.result(c, probes, undecided)
}

// result finds the changes between all parties of a comparison, and adds those of some probes.
func (s *standIns) result(c *comparison, probes []*probe, undecided []finding.Gap) (*Result, error) {
	for _, profile := range c.profiles {
		c.classified(profile.members[0])
	}
	if c.err != nil {
		return nil, c.err
	}
	c.join()
	for _, p := range probes {
		p.addChanges(c)
	}
	r := &Result{
		Peers:   c.parties,
		Changes: c.sortedChanges(),
		Gaps:    undecided,
		Refused: slices.Compact(slices.Sorted(slices.Values(s.refused))),
	}
	for i := range r.Changes {
		s.ports.restoreNames(&r.Changes[i])
	}
	c.addPortless(r)
	return r, nil
}

// shareEqual makes both sides use one pointer for what is equal, so that later steps compare only pointers.
func shareEqual(in *Input) {
	old := map[policy.Ref]*policy.Policy{}
	for _, p := range in.Policies[Old] {
		old[p.Ref] = p
	}
	in.Policies[New], in.Peers = slices.Clone(in.Policies[New]), slices.Clone(in.Peers)
	for i, p := range in.Policies[New] {
		o := old[p.Ref]
		sameManifest := o != nil && p.Set.GetManifest() != "" && o.Set.GetManifest() == p.Set.GetManifest()
		if sameManifest && (sameLists(o, p) || o.SamePeers(p)) {
			in.Policies[New][i] = o
		}
	}
	for i := range in.Peers {
		in.Peers[i].shareForms()
	}
}

// sameLists reports whether the rules of two versions of one manifest share their lists of peers.
func sameLists(a, b *policy.Policy) bool {
	return slices.EqualFunc(a.Specs, b.Specs, func(a, b policy.Spec) bool {
		return slices.EqualFunc(a.Rules, b.Rules, func(a, b policy.Rule) bool {
			return slices.Equal(a.Ports, b.Ports) && idOf(a.Peers) == idOf(b.Peers)
		})
	})
}

func (p *Peer) shareForms() {
	a, b := p.Forms[Old], p.Forms[New]
	if a == nil || b == nil {
		return
	}
	samePod := a.Labels.Equal(b.Labels) && slices.Equal(a.Ports, b.Ports) && a.Enforcement == b.Enforcement
	samePlace := a.Remote == b.Remote && a.Addr == b.Addr
	if samePod && samePlace && nodeKey(a.Node) == nodeKey(b.Node) {
		p.Forms[New] = a
	}
}

// eachRule yields the rules of both sides.
func eachRule(policies [2][]*policy.Policy) iter.Seq[*policy.Rule] {
	return func(yield func(*policy.Rule) bool) {
		for _, p := range slices.Concat(policies[:]...) {
			for _, spec := range p.Specs {
				for i := range spec.Rules {
					if !yield(&spec.Rules[i]) {
						return
					}
				}
			}
		}
	}
}

// listID identifies a list of peers. Rules that refer to the same group of ranges share one.
type listID struct {
	first *policy.Peer
	len   int
}

func idOf(peers []policy.Peer) listID {
	if len(peers) == 0 {
		return listID{}
	}
	return listID{&peers[0], len(peers)}
}

// eachPeer yields the peers of all rules on both sides, those of a shared list only once.
func eachPeer(policies [2][]*policy.Policy) iter.Seq[*policy.Peer] {
	return func(yield func(*policy.Peer) bool) {
		seen := map[listID]bool{}
		for r := range eachRule(policies) {
			if seen[idOf(r.Peers)] {
				continue
			}
			seen[idOf(r.Peers)] = true
			for i := range r.Peers {
				if !yield(&r.Peers[i]) {
					return
				}
			}
		}
	}
}
