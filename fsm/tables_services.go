package fsm

import (
	"hash"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

var serviceTable = withRows(Table{
	Name:     "services",
	Kind:     "service",
	Owner:    OwnerApplied,
	Events:   []log.Kind{log.KindServiceSet, log.KindServiceDeleted},
	objects:  serviceObjects(),
	signedAs: "services",
}, manyRows[string, Service]{
	in:         func(t *tables) *table[string, Service] { return &t.services },
	writer:     func(w *writers) *tableWriter[string, Service] { return &w.service },
	digestName: "service",
	canon:      canonService,
	record: func(_ *tables, x *Service) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Service{Service: servicePB(x)}}
	},
	row: func(x *Service) Row {
		return Row{Name: x.Ref.String(), Stream: "service/" + x.Ref.String(), Revision: x.Revision}
	},
	text: serviceText,
})

var backendListTable = withRows(Table{
	Name:     "lists of backends",
	Kind:     "backend-list",
	Owner:    OwnerReported,
	Events:   []log.Kind{log.KindBackendsChanged, log.KindBackendsDeleted},
	objects:  backendListObjects(),
	signedAs: "backend lists",
}, manyRows[string, BackendList]{
	in:         func(t *tables) *table[string, BackendList] { return &t.lists },
	writer:     func(w *writers) *tableWriter[string, BackendList] { return &w.list },
	digestName: "backends",
	canon:      canonBackendList,
	record: func(_ *tables, x *BackendList) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Backends{Backends: backendListPB(x)}}
	},
	row: func(x *BackendList) Row {
		return Row{Name: x.Ref.String(), Stream: x.Ref.stream(), Revision: x.Revision}
	},
	text:   backendListText,
	remote: func(x *BackendList) bool { return x.Cluster() != "" },
})

var backendTable = withRows(Table{
	Name:     "backends",
	Kind:     "backend",
	Owner:    OwnerReported,
	Events:   []log.Kind{log.KindBackendsChecked},
	signedAs: "backends",
}, manyRows[string, Backend]{
	in:         func(t *tables) *table[string, Backend] { return &t.backends },
	degree:     endpointDegree,
	writer:     func(w *writers) *tableWriter[string, Backend] { return &w.backends },
	digestName: "backend",
	canon:      canonBackend,
	record: func(_ *tables, x *Backend) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Backend{Backend: backendPB(x)}}
	},
	row: func(x *Backend) Row {
		return Row{Name: x.List.String() + " " + x.Addr.String(), Stream: x.List.stream(), Revision: x.Revision}
	},
	text:   backendText,
	remote: func(x *Backend) bool { return x.List.Cluster() != "" },
})

var edgeTable = withRows(Table{
	Name:     "pools, L2 and BGP objects",
	Kind:     "edge",
	Owner:    OwnerApplied,
	Events:   []log.Kind{log.KindEdgeSet, log.KindEdgeDeleted},
	objects:  edgeObjects(),
	signedAs: "services",
	hash:     func(t *tables, h hash.Hash) { t.hashWithServices(h, hashRows(t.edge).Sum([]byte{0})) },
}, manyRows[string, VIPConfig]{
	in:         func(t *tables) *table[string, VIPConfig] { return &t.edge },
	writer:     func(w *writers) *tableWriter[string, VIPConfig] { return &w.edge },
	digestName: "edge",
	canon:      canonEdge,
	record: func(_ *tables, x *VIPConfig) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Edge{Edge: edgePB(x)}}
	},
	row: func(x *VIPConfig) Row {
		return Row{Name: x.String(), Stream: "edge/" + x.String(), Revision: x.Revision}
	},
	text: edgeText,
})

var l2OwnerTable = withRows(Table{
	Name:     "L2 owners",
	Kind:     "l2-owner",
	Owner:    OwnerReported,
	Events:   []log.Kind{log.KindAddressesMoved},
	signedAs: "services",
	hash:     func(t *tables, h hash.Hash) { t.hashWithServices(h, hashRows(t.announcers).Sum(nil)) },
}, manyRows[string, Announcer]{
	in:         func(t *tables) *table[string, Announcer] { return &t.announcers },
	writer:     func(w *writers) *tableWriter[string, Announcer] { return &w.announcer },
	digestName: "announcer",
	canon:      canonAnnouncer,
	record: func(_ *tables, x *Announcer) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Announcer{Announcer: x.PB()}}
	},
	row: func(x *Announcer) Row {
		return Row{Name: x.Addr.String(), Stream: "cluster/addresses", Revision: x.Revision}
	},
	text: announcerText,
})
