package mesh

import (
	"errors"
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// mirror has everything that another cluster has sent, in the form of this cluster's log. The leader appends
// the difference between mirror and log.
type mirror struct {
	nodes     map[string]*eventpb.RemoteNode
	endpoints map[fsm.EndpointRef]*endpoint
	lists     map[fsm.BackendsRef]*list
	exports   map[fsm.ServiceRef]*eventpb.ServiceExport
	weight    Weight
}

type endpoint struct {
	*eventpb.RemoteEndpoint
	labelSet
}

// labelSet has labels that several endpoints may share.
type labelSet struct {
	labels     []string
	labelBytes int // of all labels, with one byte between two
}

// SizeVT returns the size with labels, although several endpoints may share them.
func (e *endpoint) SizeVT() int { return e.RemoteEndpoint.SizeVT() + e.labelBytes }

type list struct {
	service  string
	ports    *eventpb.BackendPorts
	backends map[string]*eventpb.Backend // by address
}

// rows returns how many rows the list needs in the maps of a node.
func (l *list) rows() int { return len(l.backends) * max(1, len(l.ports.GetPorts())) }

// SizeVT returns the size without the backends.
func (l *list) SizeVT() int { return len(l.service) + l.ports.SizeVT() }

func (l *list) addresses() map[string]bool {
	all := make(map[string]bool, len(l.backends))
	for a := range l.backends {
		all[a] = true
	}
	return all
}

func newMirror() *mirror {
	return &mirror{
		nodes: map[string]*eventpb.RemoteNode{}, endpoints: map[fsm.EndpointRef]*endpoint{}, lists: map[fsm.BackendsRef]*list{}, exports: map[fsm.ServiceRef]*eventpb.ServiceExport{},
	}
}

// Limits for another cluster. If it sends more, the leader ends the connection.
const (
	maxNodes     = 10_000
	maxEndpoints = 500_000
	maxExports   = 10_000
)

// objectOverhead is the approximate memory for one object in addition to its message, in bytes.
const objectOverhead = 500

// setObject replaces an object, or removes it if the new one is nil, and updates the total size.
func setObject[K comparable, V interface {
	comparable
	SizeVT() int
}](m *mirror, in map[K]V, at K, object V) {
	if old, ok := in[at]; ok {
		m.weight.Bytes -= objectOverhead + old.SizeVT()
	}
	var none V
	if object == none {
		delete(in, at)
		return
	}
	in[at] = object
	m.weight.Bytes += objectOverhead + object.SizeVT()
}

// count returns the number of objects.
func (m *mirror) count() int {
	return len(m.nodes) + len(m.endpoints) + len(m.lists) + len(m.exports) + m.weight.Backends
}

// touched has the names of the objects in a message.
type touched struct {
	nodes     map[string]bool
	endpoints map[fsm.EndpointRef]bool
	backends  map[fsm.BackendsRef]map[string]bool // by list and address; nil: all backends of the list
	exports   map[fsm.ServiceRef]bool
}

func newTouched() touched {
	return touched{map[string]bool{}, map[fsm.EndpointRef]bool{}, map[fsm.BackendsRef]map[string]bool{}, map[fsm.ServiceRef]bool{}}
}

// apply stores the objects of a message. own is the other cluster's own name, which is in its workloads'
// labels, and name its name here.
func (m *mirror) apply(c *eventpb.ClusterChanged, own, name string) (touched, error) {
	t := newTouched()
	for _, ref := range c.BackendsRemoved {
		at := fsm.BackendsRef{Namespace: ref.GetNamespace(), Name: ref.GetName()}
		m.dropList(at)
		t.backends[at] = nil
	}
	for _, ref := range c.EndpointsRemoved {
		at := fsm.EndpointRef{Namespace: ref.GetNamespace(), Name: ref.GetName()}
		m.putEndpoint(at, nil)
		t.endpoints[at] = true
	}
	for _, n := range c.NodesRemoved {
		setObject(m, m.nodes, n, nil)
		t.nodes[n] = true
	}
	for _, n := range c.Nodes {
		setObject(m, m.nodes, n.GetName(), n)
		t.nodes[n.GetName()] = true
	}
	labels := make([]labelSet, len(c.Identities))
	for i, set := range c.Identities {
		texts, err := renamed(set.GetLabels(), own, name)
		if err != nil {
			return t, err
		}
		labels[i] = labelSet{texts, len(strings.Join(texts, " "))}
	}
	for _, e := range c.Endpoints {
		if int(e.GetIdentity()) >= len(labels) {
			return t, errors.New("an endpoint without labels")
		}
		at := fsm.EndpointRef{Namespace: e.GetRef().GetNamespace(), Name: e.GetRef().GetName()}
		m.putEndpoint(at, &endpoint{e, labels[e.GetIdentity()]})
		t.endpoints[at] = true
	}
	for _, b := range c.Backends {
		m.applyBackends(b, t)
	}
	for _, ref := range c.ExportsRemoved {
		setObject(m, m.exports, serviceOf(ref), nil)
		t.exports[serviceOf(ref)] = true
	}
	for _, e := range c.Exports {
		setObject(m, m.exports, serviceOf(e.GetService().GetRef()), e)
		t.exports[serviceOf(e.GetService().GetRef())] = true
	}
	m.weight.Exports = len(m.exports)
	if len(m.nodes) > maxNodes || len(m.endpoints) > maxEndpoints || len(m.exports) > maxExports {
		return t, fmt.Errorf("it has sent %d nodes, %d endpoints and %d exported services, which is above the limit for one cluster: %d, %d and %d",
			len(m.nodes), len(m.endpoints), len(m.exports), maxNodes, maxEndpoints, maxExports)
	}
	return t, nil
}

func (m *mirror) putEndpoint(at fsm.EndpointRef, e *endpoint) {
	if old := m.endpoints[at]; old != nil {
		m.weight.Addresses -= len(old.Addresses)
	}
	if e != nil {
		m.weight.Addresses += len(e.Addresses)
	}
	setObject(m, m.endpoints, at, e)
}

func (m *mirror) dropList(at fsm.BackendsRef) {
	l := m.lists[at]
	if l == nil {
		return
	}
	m.weight.Backends -= l.rows()
	for a := range l.backends {
		setObject(m, l.backends, a, nil)
	}
	setObject(m, m.lists, at, nil)
}

func serviceOf(ref *eventpb.ServiceRef) fsm.ServiceRef {
	return fsm.ServiceRef{Namespace: ref.GetNamespace(), Name: ref.GetName()}
}

func (m *mirror) applyBackends(b *eventpb.BackendsChanged, t touched) {
	at := fsm.BackendsRef{Namespace: b.GetRef().GetNamespace(), Name: b.GetRef().GetName()}
	if b.Replace {
		m.dropList(at)
	}
	l := &list{service: b.Service, ports: b.Ports}
	if old := m.lists[at]; old != nil {
		m.weight.Backends -= old.rows()
		l.backends = old.backends
	} else {
		l.backends, t.backends[at] = map[string]*eventpb.Backend{}, nil
	}
	setObject(m, m.lists, at, l)
	some, all := t.backends[at], false
	if some == nil {
		if _, all = t.backends[at]; !all {
			some = map[string]bool{}
			t.backends[at] = some
		}
	}
	for _, a := range b.Removed {
		setObject(m, l.backends, string(a), nil)
		if !all {
			some[string(a)] = true
		}
	}
	for _, x := range b.Changed {
		setObject(m, l.backends, string(x.GetAddress()), x)
		if !all {
			some[string(x.GetAddress())] = true
		}
	}
	m.weight.Backends += l.rows()
}

// renamed replaces the cluster's own name in a workload's labels by its name here.
func renamed(labels []string, own, name string) ([]string, error) {
	var out policy.Labels
	for _, text := range labels {
		l, err := policy.ParseLabel(text)
		if err != nil {
			return nil, err
		}
		if l.Key == policy.KeyCluster && l.Value == own {
			l.Value = name
		}
		out = append(out, l)
	}
	texts := make([]string, len(out))
	for i, l := range policy.NewLabels(out...) {
		texts[i] = l.String()
	}
	return texts, nil
}

// everything returns the names of all objects of the cluster, in m and in the log.
func (m *mirror) everything(v fsm.View, cluster string) touched {
	t := newTouched()
	prefix := cluster + "/"
	for n := range m.nodes {
		t.nodes[n] = true
	}
	for e := range m.endpoints {
		t.endpoints[e] = true
	}
	for l := range m.lists {
		t.backends[l] = nil
	}
	for n := range v.AllNodes() {
		if n.Cluster() == cluster {
			t.nodes[strings.TrimPrefix(n.Name, prefix)] = true
		}
	}
	for e := range v.AllEndpoints() {
		if e.Cluster() == cluster {
			t.endpoints[fsm.EndpointRef{Namespace: strings.TrimPrefix(e.Ref.Namespace, prefix), Name: e.Ref.Name}] = true
		}
	}
	for l := range v.BackendLists() {
		if l.Cluster() == cluster {
			t.backends[fsm.BackendsRef{Namespace: l.Ref.Namespace, Name: strings.TrimPrefix(l.Ref.Name, prefix)}] = nil
		}
	}
	for e := range m.exports {
		t.exports[e] = true
	}
	for e := range v.Exports() {
		if e.Cluster == cluster {
			t.exports[e.Ref] = true
		}
	}
	return t
}
