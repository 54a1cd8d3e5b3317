package flows

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"net/netip"
	"path"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// The code in flowcontext*.go gives flows what a summary must know of the state: a context, and DNS names (ADR 130).
//
// Two flows with equal contexts, identities, names, ports and requests get the same verdict from any policy, whichever
// pods of a workload they have, unless a CIDR tells their addresses apart.

// WorkloadLabels name an endpoint's workload in answers. The first one that the endpoint has counts.
var WorkloadLabels = []string{"app.kubernetes.io/name", "k8s-app", "app"}

const (
	// maxKept limits each cache of a Tracker.
	maxKept = 20_000
	dnsPort = 53
)

// ContextTracker follows the Views of a node. It is safe for concurrent use.
type ContextTracker struct {
	node string

	mu   sync.Mutex
	view fsm.View
	// These are the last revisions that changed the rules of all, of a namespace, and of a DNS server's namespace.
	changed, changedDNS log.Revision
	changedIn           map[string]log.Revision
	servesDNS           map[string]bool

	pods    map[*fsm.Endpoint]uint32
	nodes   map[netip.Addr]uint32 // nil until it is needed
	learned map[fsm.EndpointRef]map[netip.Addr][]verdict.LearnedAddress
}

// NewContextTracker returns a Tracker for the flows of a node.
func NewContextTracker(node string) *ContextTracker {
	return &ContextTracker{
		node:      node,
		changedIn: map[string]log.Revision{},
		servesDNS: map[string]bool{"kube-system": true},
		pods:      map[*fsm.Endpoint]uint32{},
		learned:   map[fsm.EndpointRef]map[netip.Addr][]verdict.LearnedAddress{},
	}
}

// Describe sets Context, Zones and DstNames of a flow that was seen at a View. src and dst are its endpoints, or nil.
func (t *ContextTracker) Describe(f *Flow, view fsm.View, src, dst *fsm.Endpoint) {
	f.Zones.Src = zoneOf(view, t.node, src, f.SrcIdentity, f.Src)
	f.Zones.Dst = zoneOf(view, t.node, dst, f.DstIdentity, f.Dst)
	t.mu.Lock()
	defer t.mu.Unlock()
	if view.Revision() < t.view.Revision() { // a late event
		f.Context = max(1, hash(view.Revision(), f.SrcName, f.DstName))
		if dst == nil {
			f.DstNames = openNames(verdict.LearnedAt(view, src, f.Dst), f.FirstNS)
		}
		return
	}
	t.follow(view)
	context := mix(mix(uint32(t.changed), t.end(src, f.Src)), t.end(dst, f.Dst))
	isDNS := f.Port == dnsPort || f.Request.IsDNS()
	if isDNS && dst != nil {
		t.servesDNS[dst.Ref.Namespace] = true
	}
	// A pod reaches itself whatever the policy says, and each pod learns its own addresses.
	if src != nil {
		learns := src.Node == t.node && (dst == nil || isDNS)
		if f.Src == f.Dst || learns {
			context = mix(context, src.ID)
		}
	}
	if f.Src == f.Dst {
		context = ^context
	}
	if src != nil && dst == nil {
		context = mix(context, uint32(t.changedDNS))
		f.DstNames = openNames(t.learnedBy(src.Ref)[f.Dst], f.FirstNS)
	}
	f.Context = max(1, context)
}

// follow notes what has changed up to a View.
func (t *ContextTracker) follow(view fsm.View) {
	if view.Revision() == t.view.Revision() {
		return
	}
	old := t.view
	t.view = view
	changes, known := view.ChangesSince(old)
	if !known || view.IsMeshed() != old.IsMeshed() || len(t.changedIn) > maxKept {
		t.changeRules("")
		t.nodes = nil
		clear(t.learned)
		return
	}
	for _, c := range changes {
		switch c.Kind {
		case fsm.ChangePolicy:
			t.changeRules(c.Policy().Namespace)
		case fsm.ChangeService: // toServices means the pods that it selects
			was, had := old.Service(c.Service())
			is, has := view.Service(c.Service())
			if had != has || (has && !proto.Equal(was.Set, is.Set)) {
				t.changeRules(c.Service().Namespace)
			}
		case fsm.ChangeNode:
			t.nodes = nil
			clear(t.pods)
		case fsm.ChangeName, fsm.ChangeEndpoint:
			delete(t.learned, c.Endpoint())
		default: // the rest shows in the endpoints and addresses of a flow
		}
	}
}

// changeRules gives new contexts to the flows of a namespace; "": to all.
func (t *ContextTracker) changeRules(namespace string) {
	clear(t.pods)
	if namespace == "" {
		t.changed = t.view.Revision()
		clear(t.changedIn)
		return
	}
	t.changedIn[namespace] = t.view.Revision()
	if t.servesDNS[namespace] {
		t.changedDNS = t.view.Revision()
	}
}

// end returns the part of a context for an endpoint, or for an address without one.
func (t *ContextTracker) end(e *fsm.Endpoint, addr netip.Addr) uint32 {
	if e == nil {
		return t.address(addr)
	}
	sum, ok := t.pods[e]
	if ok {
		return sum
	}
	// The number of an identity may be used again for other labels.
	id, _ := t.view.Identity(e.Identity)
	sum = hash(cmp.Or(id, new(fsm.Identity)).Labels, ContextTraits(t.view, e), e.Node == t.node, t.changedIn[path.Base(e.Ref.Namespace)])
	if len(t.pods) == maxKept {
		clear(t.pods)
	}
	t.pods[e] = sum
	return sum
}

// ContextTraits returns a hash of what verdicts and their groups depend on in an endpoint, beside its identity and its address.
func ContextTraits(view fsm.View, e *fsm.Endpoint) uint32 {
	n, _ := view.Node(e.Node)
	n = cmp.Or(n, new(fsm.Node))
	traits := []any{e.NamedPorts, e.AuditMode || n.AuditMode, n.Enforcement, e.Private()}
	for _, key := range WorkloadLabels {
		traits = append(traits, e.Labels[key])
	}
	return hash(traits...)
}

// address returns 0, unless an address belongs to a node or a service.
func (t *ContextTracker) address(addr netip.Addr) uint32 {
	if t.nodes == nil {
		t.nodes = map[netip.Addr]uint32{}
		for n := range t.view.Nodes() {
			if n.Left {
				continue
			}
			sum := hash(n.Name, n.Revision, n.OrchestratorLabels)
			for _, a := range slices.Concat(n.Addresses, n.LocalAddresses) {
				t.nodes[a] = mix(t.nodes[a], sum)
			}
		}
	}
	sum := t.nodes[addr]
	for list, backend := range t.view.BackendsAt(addr) {
		service := list.ServiceRef()
		sum = hash(sum, service, backend.Addr, t.changedIn[service.Namespace])
	}
	return sum
}

// hash is the same in each process, so a restart does not make two contexts equal.
func hash(values ...any) uint32 {
	h := fnv.New32a()
	fmt.Fprintln(h, values...)
	return h.Sum32()
}

// mix adds a value to a hash. The factor is 2^64 divided by the golden ratio, as in Fibonacci hashing.
func mix(sum, value uint32) uint32 {
	const factor = 0x9e3779b97f4a7c15
	x := (uint64(sum)<<32 | uint64(value)) * factor
	return uint32((x ^ x>>32) * factor >> 32)
}
