package timeline

import (
	"encoding/binary"
	"iter"
	"maps"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// side has the pods of one end.
type side struct {
	direction policy.Direction // whose rules apply to them
	end       End
	services  []fsm.ServiceRef           // whose backends the end has, or leaves out
	excepted  []map[fsm.EndpointRef]bool // the pods of each exception of the end

	pods        map[fsm.EndpointRef]place
	workloads   map[string]*workloadState // also those without pods
	all         []*workloadState          // the same, in the order in which they came
	inNamespace map[string][]*workloadState
	dirty       []*workloadState
	private     int // the number of groups whose addresses have a meaning only on their node

	// These describe the pod that put looks at.
	key    []byte
	labels policy.Labels
}

// place is where a side keeps a pod.
type place struct {
	workload *workloadState
	group    *group
	node     string
}

// dirt says which links of a workload may have changed.
type dirt uint8

const (
	dirtyPods dirt = 1 << iota
	dirtyOutside
	dirtyNodes
	dirtyAll = dirtyPods | dirtyOutside | dirtyNodes
)

// workloadState is a workload at one end. Its presence says when it had no pod there.
type workloadState struct {
	presence
	name   string
	remote bool // it belongs to another cluster
	groups []*group

	dirt  dirt
	cause log.Revision // of the last change that has made it dirty

	clients        map[*workloadState]*link // only of a server
	outside, nodes links
	services       []fsm.ServiceRef // only of a server: those in Timeline.exposed that have had it as a backend
}

// group has pods of a workload that no rule can tell apart, unless it asks on which node they are.
type group struct {
	key     string
	labels  policy.Labels // only those that some policy looks at
	private bool
	// hasHostPorts says that the group has one pod, which asks for ports of its node.
	hasHostPorts bool
	// ports, if set, are the only ones that belong to the end.
	ports verdict.Openings
	// sites has the pods by their node.
	sites map[string]map[fsm.EndpointRef]bool
	// sample is one of the pods, as a View has it; nil until it is needed.
	sample *fsm.Endpoint
}

func newSide(d policy.Direction, end End) *side {
	s := &side{
		direction:   d,
		end:         end,
		pods:        map[fsm.EndpointRef]place{},
		workloads:   map[string]*workloadState{},
		inNamespace: map[string][]*workloadState{},
	}
	for range end.except {
		s.excepted = append(s.excepted, map[fsm.EndpointRef]bool{})
	}
	for _, one := range append([]End{end}, end.except...) {
		if ref, ok := one.Service(); ok {
			s.services = append(s.services, ref)
		}
	}
	return s
}

// mayHaveIn is false if the end can have no pod of a namespace, whatever the state says.
func (s *side) mayHaveIn(namespace string) bool {
	switch s.end.Kind {
	case OfWorkload, OfSelector:
		return s.end.ref.Namespace == "" || s.end.ref.Namespace == namespace
	case OfWorld, OfName, OfNode, OfAllNodes:
		return false
	default: // a Service may have backends in any namespace
		return true
	}
}

// mark notes that a change may concern some links of a workload.
func (s *side) mark(w *workloadState, d dirt, cause log.Revision) {
	if w.dirt == 0 {
		s.dirty = append(s.dirty, w)
	}
	w.dirt, w.cause = w.dirt|d, max(w.cause, cause)
}

func (s *side) markAll(d dirt, cause log.Revision) {
	for _, w := range s.all {
		if len(w.groups) > 0 {
			s.mark(w, d, cause)
		}
	}
}

// settle notes which workloads have lost their last pod, or have one again. The links of those without pods stay as they are.
func (s *side) settle(now Stamp) {
	s.dirty = slices.DeleteFunc(s.dirty, func(w *workloadState) bool {
		w.setAbsent(len(w.groups) == 0, now.causedBy(w.cause))
		if w.absent {
			w.dirt, w.cause = 0, 0
		}
		return w.absent
	})
}

func (s *side) clean() {
	for _, w := range s.dirty {
		w.dirt, w.cause = 0, 0
	}
	s.dirty = s.dirty[:0]
}

// placement has what [side.put] needs beside the pod.
type placement struct {
	view   fsm.View // valid only during the call
	traits *traits
	cause  log.Revision
	// ofSite is what a new or empty site concerns.
	ofSite dirt
}

// put stores, moves or removes a pod. e is nil if the pod is gone. It reports whether anything has changed.
func (s *side) put(ref fsm.EndpointRef, e *fsm.Endpoint, p placement) bool {
	var ports verdict.Openings
	has := !s.putExcepted(p.view, ref, e) && e != nil
	if has {
		ports, has = s.end.hasPod(p.view, e)
	}
	old, had := s.pods[ref]
	if had && old.group.sample != nil && old.group.sample.Ref == ref {
		old.group.sample = nil
	}
	if !has {
		if had {
			s.remove(ref, old, p)
		}
		return had
	}
	if s.direction == policy.Egress {
		ports = nil
	}
	s.labels = p.traits.appendLabels(s.labels[:0], p.view, e)
	s.key = s.appendKey(s.key[:0], e, ports, p)
	if had && old.group.key == string(s.key) && old.node == e.Node {
		return false
	}
	if had {
		s.remove(ref, old, p)
	}
	s.add(e, ports, p)
	return true
}

// appendKey appends all that the verdicts of a pod depend on, beside the name of its node.
func (s *side) appendKey(key []byte, e *fsm.Endpoint, ports verdict.Openings, p placement) []byte {
	audited, enforcement := e.AuditMode, fsm.EnforceDefault
	if n, ok := p.view.Node(e.Node); ok {
		audited, enforcement = audited || n.AuditMode, n.Enforcement
	}
	for _, l := range s.labels {
		key = append(append(append(append(key, l.Key...), '='), l.Value...), ',')
	}
	key = append(key, enforcement...)
	key = appendFlags(key, audited, s.end.hasAddress(e.IPv4), s.end.hasAddress(e.IPv6))
	for _, network := range p.traits.networks {
		if network.Contains(e.IPv4) || network.Contains(e.IPv6) {
			key = append(network.AppendTo(key), ',')
		}
	}
	for _, port := range e.NamedPorts {
		key = binary.BigEndian.AppendUint16(append(append(key, port.Name...), 0, port.Protocol), port.Port)
	}
	for _, port := range ports {
		key = binary.BigEndian.AppendUint16(append(key, 1, port.Protocol), port.First)
	}
	if e.Private() || len(e.HostPorts) > 0 { // such a pod is like no other
		key = binary.AppendUvarint(append(append(key, 2), e.Ref.Name...), uint64(e.Created))
	}
	return key
}

func appendFlags(key []byte, flags ...bool) []byte {
	var bits byte
	for i, set := range flags {
		if set {
			bits |= 1 << i
		}
	}
	return append(key, bits)
}

// add stores a pod that s.key and s.labels describe.
func (s *side) add(e *fsm.Endpoint, ports verdict.Openings, p placement) {
	w := s.workloadOf(e)
	i := slices.IndexFunc(w.groups, func(g *group) bool { return g.key == string(s.key) })
	if i < 0 {
		g := &group{key: string(s.key), private: e.Private(), ports: ports, sites: map[string]map[fsm.EndpointRef]bool{}}
		g.labels, g.hasHostPorts = slices.Clone(s.labels), len(e.HostPorts) > 0
		if g.private {
			s.private++
		}
		i, w.groups = len(w.groups), append(w.groups, g)
		s.mark(w, dirtyAll, p.cause)
	}
	g := w.groups[i]
	if g.sites[e.Node] == nil {
		g.sites[e.Node] = map[fsm.EndpointRef]bool{}
		s.markSite(w, p)
	}
	g.sites[e.Node][e.Ref] = true
	s.pods[e.Ref] = place{w, g, e.Node}
}

func (s *side) remove(ref fsm.EndpointRef, at place, p placement) {
	w, g := at.workload, at.group
	delete(s.pods, ref)
	delete(g.sites[at.node], ref)
	if len(g.sites[at.node]) > 0 {
		return
	}
	delete(g.sites, at.node)
	s.markSite(w, p)
	if len(g.sites) > 0 {
		return
	}
	if g.private {
		s.private--
	}
	w.groups = slices.DeleteFunc(w.groups, func(other *group) bool { return other == g })
	s.mark(w, dirtyAll, p.cause)
}

func (s *side) markSite(w *workloadState, p placement) {
	if p.ofSite != 0 {
		s.mark(w, p.ofSite, p.cause)
	}
}

func (s *side) workloadOf(e *fsm.Endpoint) *workloadState {
	name := s.end.nameOf(e.Ref)
	w := s.workloads[name]
	if w == nil {
		w = &workloadState{name: name, remote: e.Cluster() != "", outside: links{}, nodes: links{}}
		s.workloads[name], s.all = w, append(s.all, w)
		s.inNamespace[e.Ref.Namespace] = append(s.inNamespace[e.Ref.Namespace], w)
	}
	return w
}

// nodeNames returns the nodes of the workload's pods.
func (w *workloadState) nodeNames() (all []string) {
	for _, g := range w.groups {
		all = slices.AppendSeq(all, maps.Keys(g.sites))
	}
	return all
}

// pod returns any pod of the group.
func (g *group) pod(view fsm.View) *fsm.Endpoint {
	if g.sample != nil {
		return g.sample
	}
	for node := range g.sites {
		g.sample = g.podOn(view, node)
		break
	}
	return g.sample
}

// podOn returns any pod of the group on one of its nodes.
func (g *group) podOn(view fsm.View, node string) (e *fsm.Endpoint) {
	for ref := range g.sites[node] {
		e, _ = view.Endpoint(ref)
		break
	}
	return e
}

// samples returns one pod of the group, or with bySite one on each of its nodes.
func (g *group) samples(view fsm.View, bySite bool) iter.Seq[*fsm.Endpoint] {
	return func(yield func(*fsm.Endpoint) bool) {
		if !bySite {
			yield(g.pod(view))
			return
		}
		for node := range g.sites {
			if !yield(g.podOn(view, node)) {
				return
			}
		}
	}
}

// party returns a pod with its address of one family. That is not valid if the pod has none, or if the end does not have it.
func (s *side) party(e *fsm.Endpoint, ipv6 bool) verdict.Party {
	addr := e.IPv4
	if ipv6 {
		addr = e.IPv6
	}
	if !s.end.hasAddress(addr) {
		return verdict.Party{}
	}
	return verdict.Party{Endpoint: e, Addr: addr}
}

// inOrder returns something of this side and something of the other one as source and destination.
func inOrder[T any](s *side, own, other T) (from, to T) {
	if s.direction == policy.Egress {
		return own, other
	}
	return other, own
}
