package fsm

import (
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

var clusterTable = withRows(Table{
	Name:     "connected clusters",
	Kind:     "cluster",
	Owner:    OwnerApplied,
	Events:   []log.Kind{log.KindClusterConnected, log.KindClusterDisconnected},
	objects:  clusterObjects(),
	Undoable: []log.Kind{log.KindClusterConnected},
	signedAs: "clusters",
}, manyRows[string, Cluster]{
	in:         func(t *tables) *table[string, Cluster] { return &t.clusters },
	writer:     func(w *writers) *tableWriter[string, Cluster] { return &w.cluster },
	digestName: "cluster",
	canon:      canonCluster,
	record: func(_ *tables, x *Cluster) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Cluster{Cluster: clusterPB(x)}}
	},
	row: func(x *Cluster) Row {
		return Row{Name: x.Name, Stream: "clustermesh/" + x.Name, Revision: x.Revision}
	},
	text:    clusterText,
	message: connectionMessage,
	same:    sameConnection,
})

// These are fields of the connected clusters, which change with each report.
var clusterReportTable = withRows(Table{
	Name:   "reports of clusters",
	Kind:   "cluster-report",
	Owner:  OwnerReported,
	Events: []log.Kind{log.KindClusterChanged, log.KindClusterChecked},
}, manyRows[string, Cluster]{
	in: func(t *tables) *table[string, Cluster] { return &t.clusters },
	row: func(x *Cluster) Row {
		return Row{Name: x.Name, Stream: "clustermesh/" + x.Name, Revision: x.Revision}
	},
	text:    reportText,
	message: reportMessage,
	same:    sameReport,
})

var exportTable = withRows(Table{
	Name:     "exports",
	Kind:     "export",
	Owner:    OwnerApplied,
	Events:   []log.Kind{log.KindServiceExported, log.KindServiceUnexported},
	objects:  exportObjects(),
	signedAs: "exports",
}, manyRows[string, Export]{
	in:         func(t *tables) *table[string, Export] { return &t.exports },
	writer:     func(w *writers) *tableWriter[string, Export] { return &w.export },
	digestName: "export",
	canon:      canonExport,
	record: func(_ *tables, x *Export) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Export{Export: exportPB(x)}}
	},
	row: func(x *Export) Row {
		return Row{
			Name:     strings.TrimPrefix(x.Cluster+clusterSep+x.Ref.String(), clusterSep),
			Stream:   rowStream(x.Cluster, "export/"+x.Ref.String()),
			Revision: x.Revision,
		}
	},
	text:   exportText,
	remote: func(x *Export) bool { return x.Cluster != "" },
})
