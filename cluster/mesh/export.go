package mesh

import (
	"cmp"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/cluster/clusterset"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// pieceObjects is how many endpoints or backends a piece of an export may have, so that it fits into an event.
const pieceObjects = 1000

// labelBytes is how many bytes of labels count as one more endpoint.
const labelBytes = 512

// export collects what another cluster may know of a View. It has only objects of this cluster, since other
// clusters send their own.
type export struct {
	view    fsm.View
	was     *fsm.View    // what the receiving cluster knows already; nil: nothing
	to      *fsm.Cluster // the receiving cluster; nil: no restrictions
	pieces  []*eventpb.ClusterChanged
	objects int            // in the last piece
	labels  map[uint32]int // indexes of identities in the last piece
	// remains says whether a part of a list still has backends, for the parts that have lost one.
	remains map[fsm.BackendsRef]bool
}

func newExport(v fsm.View, to *fsm.Cluster) *export {
	x := &export{view: v, to: to, remains: map[fsm.BackendsRef]bool{}}
	x.next()
	return x
}

// visible reports whether the receiving cluster may see a namespace. If not, it must not even get the names of
// removed objects there.
func (x *export) visible(namespace string) bool { return x.to == nil || x.to.MaySee(namespace) }

// next starts a new piece.
func (x *export) next() {
	chain := x.view.Chain()
	x.pieces = append(x.pieces, &eventpb.ClusterChanged{Revision: uint64(x.view.Revision()), Chain: chain[:]})
	x.objects, x.labels = 0, map[uint32]int{}
}

// piece returns a piece that has room.
func (x *export) piece() *eventpb.ClusterChanged {
	if x.objects >= pieceObjects {
		x.next()
	}
	x.objects++
	return x.pieces[len(x.pieces)-1]
}

// ExportAll returns everything that another cluster may know of a View, in pieces. Nodes come before their
// endpoints, and labels are in the same piece as their endpoints.
func ExportAll(v fsm.View, to *fsm.Cluster) []*eventpb.ClusterChanged {
	x := newExport(v, to)
	for n := range v.Nodes() {
		x.node(n.Name)
	}
	for e := range v.Endpoints() {
		x.endpoint(e.Ref)
	}
	for l := range v.BackendLists() {
		x.list(l.Ref)
	}
	for e := range v.Exports() {
		if x.described(v, e.Ref) != nil {
			x.service(e.Ref)
		}
	}
	return x.pieces
}

// ExportChanges returns what changed between two Views, for a cluster that knows the first. It returns no pieces if no change
// concerns that cluster. ok is false if the changes are no longer known: then use ExportAll.
func ExportChanges(was, is fsm.View, to *fsm.Cluster) (pieces []*eventpb.ClusterChanged, ok bool) {
	changes, ok := is.ChangesSince(was)
	if !ok {
		return nil, false
	}
	x := newExport(is, to)
	x.was = &was
	// Nodes come before their endpoints, as in ExportAll.
	changes = slices.SortedStableFunc(slices.Values(changes), func(a, b fsm.Change) int { return cmp.Compare(a.Kind, b.Kind) })
	type row struct {
		kind fsm.ChangeKind
		name string
	}
	seen := map[row]bool{}
	first := func(kind fsm.ChangeKind, name string) bool {
		before := seen[row{kind, name}]
		seen[row{kind, name}] = true
		return !before
	}
	// Removed endpoints come first, because later pieces may use their addresses.
	left := map[fsm.EndpointRef]bool{}
	for _, c := range changes {
		if c.Kind != fsm.ChangeEndpoint || left[c.Endpoint()] {
			continue
		}
		old, had := was.Endpoint(c.Endpoint())
		now, has := is.Endpoint(c.Endpoint())
		if had && old.Cluster() == "" && x.visible(old.Ref.Namespace) && (!has || old.IPv4 != now.IPv4 || old.IPv6 != now.IPv6) {
			left[old.Ref] = true
			p := x.piece()
			p.EndpointsRemoved = append(p.EndpointsRemoved, &eventpb.EndpointRef{Namespace: old.Ref.Namespace, Name: old.Ref.Name})
		}
	}
	for _, c := range changes {
		switch c.Kind {
		case fsm.ChangeNode:
			if first(c.Kind, c.Name()) && !sameNode(was, is, c.Name()) {
				x.node(c.Name())
			}
		case fsm.ChangeEndpoint:
			if ref := c.Endpoint(); first(c.Kind, ref.String()) && (&fsm.Endpoint{Ref: ref}).Cluster() == "" {
				x.endpoint(ref)
			}
		case fsm.ChangeService:
			ref := c.Service()
			if !first(c.Kind, ref.String()) {
				continue
			}
			if !proto.Equal(x.described(was, ref), x.described(is, ref)) {
				x.service(ref)
			}
			if shared(was, ref) == shared(is, ref) {
				continue
			}
			for _, v := range []fsm.View{was, is} {
				for l := range v.BackendListsOf(ref) {
					if first(fsm.ChangeBackend, l.Ref.String()) {
						x.list(l.Ref)
					}
				}
			}
		case fsm.ChangeBackend:
			ref, addr := c.Backend()
			if ref.Cluster() != "" || seen[row{c.Kind, ref.String()}] || !first(c.Kind, ref.String()+" "+addr.String()) {
				continue
			}
			if _, known := was.BackendList(ref); !known {
				seen[row{c.Kind, ref.String()}] = true
				x.list(ref)
			} else {
				x.backend(ref, addr)
			}
		}
	}
	return slices.DeleteFunc(x.pieces, isEmpty), true
}

func isEmpty(c *eventpb.ClusterChanged) bool {
	return len(c.Nodes)+len(c.NodesRemoved)+len(c.Endpoints)+len(c.EndpointsRemoved)+len(c.Backends)+len(c.BackendsRemoved)+len(c.Exports)+len(c.ExportsRemoved) == 0
}

// sameNode returns whether a node is unchanged in the fields that other clusters get.
func sameNode(was, is fsm.View, name string) bool {
	a, knownA := was.Node(name)
	b, knownB := is.Node(name)
	return knownA && knownB && a.Left == b.Left && a.Zone == b.Zone && slices.Equal(a.TunnelAddresses, b.TunnelAddresses) && slices.Equal(a.EndpointCIDRs, b.EndpointCIDRs) &&
		a.Encryption == b.Encryption
}

func shared(v fsm.View, ref fsm.ServiceRef) bool {
	s, ok := v.Service(ref)
	return ok && s.Shared()
}

func (x *export) node(name string) {
	n, ok := x.view.Node(name)
	switch {
	case ok && n.Cluster() != "":
	case !ok || n.Left || len(n.TunnelAddresses) == 0:
		p := x.piece()
		p.NodesRemoved = append(p.NodesRemoved, name)
	default:
		pb := &eventpb.RemoteNode{Name: name, Zone: n.Zone, Encryption: x.encryption(n)}
		for _, a := range n.TunnelAddresses {
			pb.TunnelAddresses = append(pb.TunnelAddresses, a.AsSlice())
		}
		for _, r := range n.EndpointCIDRs {
			pb.EndpointCidrs = append(pb.EndpointCidrs, r.String())
		}
		p := x.piece()
		p.Nodes = append(p.Nodes, pb)
	}
}

// encryption returns what the other cluster's nodes need to exchange encrypted packets with a node.
func (x *export) encryption(n *fsm.Node) *eventpb.Encryption {
	e := n.Encryption
	if e == nil {
		return nil
	}
	pb := &eventpb.Encryption{Keys: e.PB().Keys, Since: uint64(e.Since)}
	if s := e.Scope; s != nil { // without the names of nodes, which are others there
		pb.Scope = &eventpb.EncryptionScope{Nodes: s.Nodes, Strict: s.Strict, Exempt: s.Exempt}
	}
	if x.to != nil {
		pb.Ready = uint64(e.ReadyFor(x.to.Name))
	}
	return pb
}

func (x *export) endpoint(ref fsm.EndpointRef) {
	if !x.visible(ref.Namespace) {
		return
	}
	p := x.piece()
	e, ok := x.view.Endpoint(ref)
	if !ok {
		p.EndpointsRemoved = append(p.EndpointsRemoved, &eventpb.EndpointRef{Namespace: ref.Namespace, Name: ref.Name})
		return
	}
	identity, ok := x.view.Identity(e.Identity)
	if !ok {
		return
	}
	at, ok := x.labels[e.Identity]
	if !ok {
		at = len(p.Identities)
		x.labels[e.Identity] = at
		set := new(eventpb.LabelSet)
		for _, l := range identity.Labels {
			set.Labels = append(set.Labels, l.String())
		}
		x.objects += set.SizeVT() / labelBytes
		p.Identities = append(p.Identities, set)
	}
	pb := &eventpb.RemoteEndpoint{
		Ref: &eventpb.EndpointRef{Namespace: ref.Namespace, Name: ref.Name}, Node: e.Node, Identity: uint32(at), Revision: uint64(e.Revision),
	}
	for _, a := range []netip.Addr{e.IPv4, e.IPv6} {
		if a.IsValid() {
			pb.Addresses = append(pb.Addresses, a.AsSlice())
		}
	}
	for _, n := range e.NamedPorts {
		pb.NamedPorts = append(pb.NamedPorts, &eventpb.NamedPort{Name: n.Name, Protocol: uint32(n.Protocol), Port: uint32(n.Port)})
	}
	p.Endpoints = append(p.Endpoints, pb)
}

// described returns the description of a service that this cluster exports, or nil.
func (x *export) described(v fsm.View, ref fsm.ServiceRef) *eventpb.ServiceExport {
	e, ok := v.Export(ref)
	if !ok || !x.visible(ref.Namespace) {
		return nil
	}
	said, _, _ := clusterset.Describe(v, e)
	return said
}

func (x *export) service(ref fsm.ServiceRef) {
	p := x.piece()
	if said := x.described(x.view, ref); said != nil {
		p.Exports = append(p.Exports, said)
	} else {
		p.ExportsRemoved = append(p.ExportsRemoved, &eventpb.ServiceRef{Namespace: ref.Namespace, Name: ref.Name})
	}
}

// exported returns a list of backends, if the other cluster may use them.
func (x *export) exported(v fsm.View, ref fsm.BackendsRef) (*fsm.BackendList, bool) {
	l, ok := v.BackendList(ref)
	return l, ok && ref.Cluster() == "" && shared(v, l.ServiceRef()) && x.visible(ref.Namespace)
}

// backendOf converts a backend for other clusters. If it failed its health check, it is not ready.
func backendOf(b *fsm.Backend) *eventpb.Backend {
	return &eventpb.Backend{
		Address: b.Addr.AsSlice(), Ready: b.Usable(), Serving: b.Serving && b.FailedBy == "" && !b.Dead, Terminating: b.Terminating,
		Node: b.Node, Zone: b.Zone, Name: b.Name, Hostname: b.Hostname,
	}
}
