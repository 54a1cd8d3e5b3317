package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// maxEdgeObjects limits pools, L2 policies and objects of BGP together. Each node may have an override.
const maxEdgeObjects = 16384

var errTooManyEdgeObjects = fmt.Errorf("at most %d pools and objects of L2 and BGP are allowed; delete some", maxEdgeObjects)

// ErrPoolConflict is wrapped by the error of [View.CheckVIPConfig] if a pool has addresses that are in use for something else.
var ErrPoolConflict = errors.New("choose addresses that nothing else uses")

// VIPConfig is a pool of addresses for services, an L2 policy, or an object of BGP. Rows in a View are immutable.
type VIPConfig struct {
	Set               *eventpb.EdgeSet
	Created, Revision log.Revision

	ranges []vip.Range // of a pool, one for each block
}

// String is the kind and the name, such as "pool/lan".
func (o *VIPConfig) String() string { return vip.Name(o.Set.Ref) }

// VIPConfig finds an object.
func (v View) VIPConfig(kind eventpb.EdgeKind, name string) (*VIPConfig, bool) {
	return lookup(v.tables().edge, vip.Name(&eventpb.EdgeRef{Kind: kind, Name: name}))
}

// VIPConfigs yields the objects of a kind, sorted by name.
func (v View) VIPConfigs(kind eventpb.EdgeKind) iter.Seq[*VIPConfig] {
	return v.tables().edgeObjects(kind)
}

func (t *tables) edgeObjects(kind eventpb.EdgeKind) iter.Seq[*VIPConfig] {
	return func(yield func(*VIPConfig) bool) {
		from := log.EdgeKindName(kind) + "/"
		tree(t.edge).Ascend(from, func(key string, c *cell[string, VIPConfig]) bool {
			return strings.HasPrefix(key, from) && yield(&c.row)
		})
	}
}

// SameVIPConfig reports whether an EdgeSet would change nothing but revisions.
func (v View) SameVIPConfig(set *eventpb.EdgeSet) bool {
	o, ok := lookup(v.tables().edge, vip.Name(set.GetRef()))
	return ok && proto.Equal(o.Set, set)
}

// CheckVIPConfig returns the reason for which the log would reject an object now, or nil.
func (v View) CheckVIPConfig(set *eventpb.EdgeSet) error {
	_, err := v.tables().admitEdge(set)
	return v.tables().explainOldRule(set, err)
}

// CheckVIPConfigs is [View.CheckVIPConfig] for objects that are stored together, those that exist already first.
func (v View) CheckVIPConfigs(sets []*eventpb.EdgeSet) error {
	s := resume(v)
	exists := func(set *eventpb.EdgeSet) bool {
		_, ok := lookup(v.tables().edge, vip.Name(set.GetRef()))
		return ok
	}
	for _, set := range vip.ExistingFirst(sets, exists) {
		o, err := s.admitEdge(set)
		if err != nil {
			return s.explainOldRule(set, err)
		}
		s.putEdge(o)
	}
	return nil
}

// SelectsNode reports whether a node of this cluster matches the selector of a [VIPConfig]. A nil selector matches
// all. The labels are the [Node.PeerLabels]; kubernetes.io/hostname is the node's name unless it has that label.
func SelectsNode(s *eventpb.Selector, n *Node) bool {
	if n.Left || n.Cluster() != "" {
		return false
	}
	if s == nil {
		return true
	}
	labels := map[string]string{"kubernetes.io/hostname": n.Name}
	maps.Copy(labels, n.PeerLabels())
	return vip.Selects(s, labels)
}

func edgeRow(set *eventpb.EdgeSet) (o VIPConfig, err error) {
	if err := vip.Check(set); err != nil {
		return o, err
	}
	o.Set = set
	o.ranges, err = vip.Ranges(set.Pool)
	return o, err
}

func (t *tables) admitEdge(set *eventpb.EdgeSet) (VIPConfig, error) {
	o, err := edgeRow(set)
	if err == nil {
		err = t.poolConflict(&o)
	}
	if _, known := lookup(t.edge, vip.Name(set.GetRef())); err == nil && !known && tree(t.edge).Len() >= maxEdgeObjects {
		err = errTooManyEdgeObjects
	}
	if err != nil {
		err = fmt.Errorf("%.300s: %w", vip.Name(set.GetRef()), err)
	}
	return o, err
}

func (s *State) edgeSet(c *change, set *eventpb.EdgeSet) error {
	o, err := s.admitEdge(set)
	if err != nil {
		return err
	}
	s.setEdge(c, o)
	return nil
}

// setEdge stores an object. If its Created is 0, it gets that of the object which it replaces.
func (s *State) setEdge(c *change, o VIPConfig) {
	if old, ok := lookup(s.edge, o.String()); ok {
		o.Created = cmp.Or(o.Created, old.Created)
	}
	o.Created, o.Revision = cmp.Or(o.Created, c.rev), c.rev
	s.noteAdvertised(o.String())
	s.putEdge(o)
	s.noteAdvertised(o.String())
	if o.Set.Pool != nil {
		s.reallocateAll(c)
	}
}

func (s *State) putEdge(o VIPConfig) {
	s.note(Change{Kind: ChangeEdge, name: o.String()})
	s.unindexPool(o.String())
	s.indexPool(&o)
	put(s, s.edge, &s.write.edge, o.String(), o)
}

func (s *State) edgeDeleted(c *change, p *eventpb.EdgeDeleted) error {
	key := vip.Name(p.GetRef())
	if _, ok := lookup(s.edge, key); !ok {
		return fmt.Errorf("%.300s: does not exist", key)
	}
	s.note(Change{Kind: ChangeEdge, name: key})
	s.noteAdvertised(key)
	s.unindexPool(key)
	remove(s, s.edge, &s.write.edge, key)
	if p.Ref.Kind == eventpb.EdgeKind_ADDRESS_POOL {
		s.reallocateAll(c)
	}
	return nil
}

func canonEdge(b []byte, o *VIPConfig) []byte {
	b = appendUint(appendUint(b, uint64(o.Created)), uint64(o.Revision))
	set, _ := log.MarshalMessage(o.Set) // it was decoded before, so encoding cannot fail
	return append(b, set...)
}

func edgePB(o *VIPConfig) *eventpb.SnapshotEdge {
	return &eventpb.SnapshotEdge{Set: o.Set, CreatedRevision: uint64(o.Created), Revision: uint64(o.Revision)}
}

func (l *loader) edge(pb *eventpb.SnapshotEdge) error {
	o, err := edgeRow(pb.GetSet())
	if err != nil {
		return err
	}
	if err := l.next(sectionEdge, o.String()); err != nil {
		return err
	}
	o.Created, o.Revision = log.Revision(pb.CreatedRevision), log.Revision(pb.Revision)
	l.s.putEdge(o)
	return l.revisions(pb.CreatedRevision, pb.Revision)
}
