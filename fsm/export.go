package fsm

import (
	"errors"
	"fmt"
	"iter"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Export says that all connected clusters may reach a service by one name (KEP-1645).
// Package cluster/clusterset computes what follows from all exports of a service.
type Export struct {
	Ref     ServiceRef
	Cluster string // the cluster that exports it; "" means this one
	SinceNS int64  // when the user asked for it
	// Set is the service as the other cluster describes it. For an export of this cluster
	// it has only the name: the service has its own row, or does not exist.
	Set      *eventpb.ServiceSet
	Revision log.Revision
}

// key makes the exports of one service neighbours in the table.
func (x *Export) key() string { return x.Ref.key() + keySep + x.Cluster }

// Exports yields every export, sorted by service and cluster; this cluster's comes first.
func (v View) Exports() iter.Seq[*Export] { return all(v.tables().exports) }

// ExportsOf yields every export of a service; this cluster's comes first.
func (v View) ExportsOf(ref ServiceRef) iter.Seq[*Export] {
	return func(yield func(*Export) bool) {
		tree(v.tables().exports).Ascend((&Export{Ref: ref}).key(), func(_ string, c *cell[string, Export]) bool {
			return c.row.Ref == ref && yield(&c.row)
		})
	}
}

// Export finds this cluster's export of a service.
func (v View) Export(ref ServiceRef) (*Export, bool) {
	return lookup(v.tables().exports, (&Export{Ref: ref}).key())
}

// ExportOf finds another cluster's export of a service.
func (v View) ExportOf(cluster string, ref ServiceRef) (*Export, bool) {
	return lookup(v.tables().exports, (&Export{Ref: ref, Cluster: cluster}).key())
}

func (s *State) serviceExported(c *change, p *eventpb.ServiceExported) error {
	x, err := exportRow("", &eventpb.ServiceExport{Service: &eventpb.ServiceSet{Ref: p.GetRef()}, SinceUnixNs: p.GetSinceUnixNs()}, maxLabels)
	if err != nil {
		return err
	}
	x.Revision = c.rev
	s.putExport(x)
	return nil
}

func (s *State) serviceUnexported(p *eventpb.ServiceUnexported) error {
	x := Export{Ref: ServiceRef{p.GetRef().GetNamespace(), p.GetRef().GetName()}}
	if _, ok := lookup(s.exports, x.key()); !ok {
		return fmt.Errorf("service %.300s: is not exported", x.Ref)
	}
	s.removeExport(&x)
	return nil
}

// putExport marks the service as changed, too: other clusters get service and export
// together.
func (s *State) putExport(x Export) {
	s.noteService(x.Ref)
	put(s, s.exports, &s.write.export, x.key(), x)
}

func (s *State) removeExport(x *Export) {
	s.noteService(x.Ref)
	remove(s, s.exports, &s.write.export, x.key())
}

// exportRow checks what a cluster says about a service that it exports. cluster is "" for
// this one.
func exportRow(cluster string, pb *eventpb.ServiceExport, labelLimit int) (Export, error) {
	x := Export{Cluster: cluster, SinceNS: pb.GetSinceUnixNs(), Set: pb.GetService()}
	x.Ref = ServiceRef{x.Set.GetRef().GetNamespace(), x.Set.GetRef().GetName()}
	if err := checkRef(EndpointRef(x.Ref)); err != nil {
		return x, err
	}
	if x.SinceNS <= 0 {
		return x, errors.New("since_unix_ns: missing")
	}
	if cluster == "" {
		return x, nil
	}
	set, err := serviceRow(x.Set, labelLimit)
	if err != nil {
		return x, err
	}
	if len(set.ClusterIPs)+len(set.ExternalIPs)+len(set.LoadBalancerIPs)+len(x.Set.Selector) > 0 || x.Set.HealthCheck != nil {
		return x, errors.New("must have no addresses, selector or health check, which only its own cluster can use")
	}
	return x, policy.CheckName(cluster)
}

func canonExport(b []byte, x *Export) []byte {
	b = appendUint(appendUint(appendString(b, x.Cluster), uint64(x.SinceNS)), uint64(x.Revision))
	// The message was decoded before, so encoding cannot fail.
	set, err := log.MarshalMessage(x.Set)
	if err != nil {
		return b
	}
	return append(b, set...)
}

func exportPB(x *Export) *eventpb.SnapshotExport {
	return &eventpb.SnapshotExport{Export: &eventpb.ServiceExport{Service: x.Set, SinceUnixNs: x.SinceNS}, Cluster: x.Cluster, Revision: uint64(x.Revision)}
}

func (l *loader) export(pb *eventpb.SnapshotExport) error {
	x, err := exportRow(pb.Cluster, pb.Export, maxManyLabels)
	if err != nil {
		return err
	}
	if _, ok := lookup(l.s.clusters, x.Cluster); !ok && x.Cluster != "" {
		return notConnected(x.Cluster)
	}
	if err := l.next(sectionExports, x.key()); err != nil {
		return err
	}
	x.Revision = log.Revision(pb.Revision)
	l.s.putExport(x)
	return l.revisions(pb.Revision)
}
