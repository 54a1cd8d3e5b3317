package projections

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Trial says which rules apply to a connection, and what the tables would decide without some of them. The tables
// alone cannot say that: a rule that changes nothing has no row, and is in no [Cause].
//
// A Trial uses the policies and nodes of one View, but its workloads may come from any revision. It is not safe for
// concurrent use.
type Trial struct {
	view      fsm.View
	policies  []*fsm.Policy
	nodes     []*fsm.Node
	ids       *ids
	cidrs     map[netip.Prefix]Cause
	marker    marker
	podMarks  [][]string // the sets of marks that addresses of workloads have, or may get
	workloads []*TrialWorkload
	position  map[*TrialWorkload]int // in workloads
	peers     map[peersKey]*trialPeers
	subjects  map[trialKey]*TrialSubject
	ipcaches  map[string]*Tables // by node
}

// TrialWorkload is all that policies know of an endpoint. Endpoints that are equal in this should share one.
type TrialWorkload struct {
	Identity *fsm.Identity
	Ports    []fsm.NamedPort
}

// TrialPeer is the other end of a connection: a workload, or else a peer as [Trial.PeerAt] returns it, or a
// reserved identity.
type TrialPeer struct {
	Workload *TrialWorkload
	Number   uint64
	Addr     netip.Addr // of a workload
	// Names are the DNS names by which the subject knows the address. AnyName stands for all names.
	Names   []string
	AnyName bool
}

type peersKey struct {
	direction     policy.Direction
	hostServesAPI bool
}

type trialKey struct {
	peersKey
	workload *TrialWorkload
	host     string // the node, if that is the subject
	always   bool
}

// trialPeers is a universe that ends with the workloads of a Trial.
type trialPeers struct {
	*universe
	firstWorkload int
	byNumber      map[uint64]int // the peers before the workloads
	bases         []uint64       // of each peer
	matched       map[string][]match
}

// NewTrial makes a Trial. Only the given workloads can be peers.
func NewTrial(v fsm.View, workloads []*TrialWorkload) *Trial {
	x := &Trial{
		view: v, policies: slices.Collect(v.Policies()), nodes: nodesOf(v), ids: newIDs(v.Cluster()), workloads: workloads,
		cidrs: map[netip.Prefix]Cause{}, position: map[*TrialWorkload]int{}, peers: map[peersKey]*trialPeers{},
		subjects: map[trialKey]*TrialSubject{}, ipcaches: map[string]*Tables{},
	}
	for i, w := range workloads {
		x.position[w] = i
	}
	for _, p := range x.policies {
		for i := range p.Specs {
			for _, r := range p.Specs[i].Rules {
				for _, peer := range r.Peers {
					for _, prefix := range append([]netip.Prefix{peer.CIDR}, peer.Except...) {
						x.cidrs[prefix] = Cause{}
					}
				}
			}
		}
	}
	delete(x.cidrs, netip.Prefix{})
	x.marker = markerOf(x.policies, exactPeersOf(v))
	x.podMarks = x.findPodMarks()
	if len(x.podMarks) == 0 {
		x.podMarks = [][]string{nil}
	}
	return x
}

// findPodMarks returns the marks of the present endpoints' addresses, and of the nodes' ranges.
func (x *Trial) findPodMarks() (all [][]string) {
	add := func(p netip.Prefix) {
		if marks := x.marker.of(p); p.IsValid() && !slices.ContainsFunc(all, func(m []string) bool { return slices.Equal(m, marks) }) {
			all = append(all, marks)
		}
	}
	for e := range x.view.AllEndpoints() {
		add(alone(e.IPv4))
		add(alone(e.IPv6))
	}
	for _, n := range x.nodes {
		for _, r := range n.EndpointCIDRs {
			add(r)
		}
	}
	return all
}

// PeerAt returns the peer that an address is on a node, if no endpoint has it.
func (x *Trial) PeerAt(node string, a netip.Addr) (uint64, error) {
	t, ok := x.ipcaches[node]
	if !ok {
		b := &builder{env: env{marker: x.marker}, ids: x.ids, node: node, cidrs: x.cidrs, names: map[uint64]string{}}
		rows, err := IPCacheMap.Table(b.ipcacheRows(x.nodes))
		if err != nil {
			return 0, fmt.Errorf("addresses on node %s: %w", node, err)
		}
		t = &Tables{IPCache: rows}
		x.ipcaches[node] = t
	}
	return t.PeerOf(a), x.ids.err
}

// Subject returns one direction of a workload on a node, or of the node itself if w is nil. Its rules count even if
// the node enforces none at present. The error is ErrTooLarge.
func (x *Trial) Subject(node string, w *TrialWorkload, d policy.Direction) (*TrialSubject, error) {
	n := &fsm.Node{Name: node}
	if i := slices.IndexFunc(x.nodes, func(n *fsm.Node) bool { return n.Name == node }); i >= 0 {
		n = x.nodes[i]
	}
	key := trialKey{peersKey: peersKey{d, n.KubeAPIServer}, workload: w, always: w != nil && n.Enforcement == fsm.EnforceAlways}
	if w == nil {
		key.host = node
	}
	if s, ok := x.subjects[key]; ok {
		return s, nil
	}
	e := env{hostServesAPI: n.KubeAPIServer, meshed: x.view.IsMeshed(), marker: marker{exact: x.marker.exact}}
	e.l7NeedsIsolation = x.view.Corrected(fsm.CorrectionL7WithoutIsolation)
	if key.always {
		e.enforcement = enforcementOf(n)
	}
	if w == nil {
		_, id := e.hostOf(n)
		w = &TrialWorkload{Identity: id}
	}
	s := &TrialSubject{Always: key.always, trial: x, env: e, peers: x.peersOf(key.peersKey, e), cases: map[string]*TrialCase{}}
	namespace, _ := w.Identity.Labels.Get(policy.SourceK8s, policy.KeyNamespace)
	var selected []selection
	for _, p := range x.policies {
		if p.Ref.Namespace == "" || p.Ref.Namespace == namespace {
			selected = selectionsOf(selected, p, w.Identity.Labels)
		}
	}
	for _, at := range selected {
		s.Specs = append(s.Specs, TrialSpec{at.policy, at.spec})
	}
	s.name = tableName(d, w.Identity)
	alone := budget{limit: limitFor(0)}
	if err := alone.spend(e.rulesCost(d, selected)); err != nil {
		return nil, fmt.Errorf("%s: %w", s.name, err)
	}
	s.rules = e.rulesOf(d, selected, w.Ports)
	for _, item := range slices.Sorted(maps.Keys(s.rules.items)) {
		if err := alone.spend(cost{peerMatches: len(s.peers.matchesOf(item, s.rules.items[item]))}); err != nil {
			return nil, fmt.Errorf("%s: %w", s.name, err)
		}
	}
	s.table = &table{rules: s.rules.rules, scope: &scope{direction: d, items: s.rules.items}}
	x.subjects[key] = s
	return s, nil
}

func (x *Trial) peersOf(key peersKey, e env) *trialPeers {
	if u, ok := x.peers[key]; ok {
		return u
	}
	for _, n := range x.nodes {
		e.localAddresses = append(e.localAddresses, x.marker.exact.local(n)...)
	}
	slices.SortFunc(e.localAddresses, netip.Addr.Compare)
	e.localAddresses = slices.Compact(e.localAddresses)
	cidrs := slices.SortedFunc(maps.Keys(x.cidrs), netip.Prefix.Compare)
	var variants []variant
	for _, n := range x.nodes {
		variants = append(append(variants, x.marker.markedVariants(n, true, x.ids)...), x.marker.markedVariants(n, false, x.ids)...)
	}
	slices.SortFunc(variants, compareVariants)
	variants = slices.CompactFunc(variants, func(a, b variant) bool { return a.number == b.number })
	u := &trialPeers{universe: e.newUniverse(key.direction, variants, cidrs, x.ids), byNumber: map[uint64]int{}, matched: map[string][]match{}}
	for i, p := range u.peers {
		u.byNumber[p.number] = i
	}
	u.firstWorkload = len(u.peers)
	// Each workload is a group of its own, because an identity's number may have had other labels before a restore.
	for _, w := range x.workloads {
		u.groups = append(u.groups, group{
			labels: w.Identity.Labels,
			base:   abi.BaseClass(uint64(w.Identity.ID)),
			first:  len(u.peers),
			last:   len(u.peers) + 1,
		})
		u.peers = append(u.peers, peer{ports: w.Ports})
	}
	for _, g := range u.groups {
		u.bases = append(u.bases, slices.Repeat([]uint64{g.base}, g.last-g.first)...)
	}
	x.peers[key] = u
	return u
}

// matchesOf is [universe.matches] with a cache.
func (u *trialPeers) matchesOf(key string, it item) []match {
	all, ok := u.matched[key]
	if !ok {
		all = u.matches(it)
		u.matched[key] = all
	}
	return all
}
