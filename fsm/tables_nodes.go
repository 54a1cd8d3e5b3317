package fsm

import (
	"fmt"
	"hash"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

var nodeTable = withRows(Table{
	Name:  "nodes",
	Kind:  "node",
	Owner: OwnerReported,
	Events: []log.Kind{
		log.KindNodeJoined, log.KindNodeUpdated, log.KindNodeLeft, log.KindNodeLabelled,
		log.KindNodeRangeAdded, log.KindNodeEncrypted, log.KindKeysRotated,
	},
	objects:  nodeObjects(),
	Undoable: []log.Kind{log.KindNodeLabelled},
	signedAs: "nodes",
}, manyRows[string, Node]{
	in:         func(t *tables) *table[string, Node] { return &t.nodes },
	writer:     func(w *writers) *tableWriter[string, Node] { return &w.node },
	cached:     true,
	digestName: "node",
	canon:      canonNode,
	record: func(_ *tables, x *Node) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Node{Node: nodePB(x)}}
	},
	row: func(x *Node) Row {
		return Row{Name: x.Name, Stream: rowStream(x.Cluster(), "node/"+x.Name), Revision: x.lastChange()}
	},
	text:    nodeText,
	remote:  func(x *Node) bool { return x.Cluster() != "" },
	message: nodeMessage,
	same:    sameButForCounters,
})

// The counters are fields of the nodes. Each fact of a node changes them.
var counterTable = withRows(Table{
	Name:  "counters of nodes",
	Kind:  "counter",
	Owner: OwnerBookkeeping,
}, manyRows[string, Node]{
	in: func(t *tables) *table[string, Node] { return &t.nodes },
	row: func(x *Node) Row {
		return Row{Name: x.Name}
	},
	text:    countersText,
	remote:  func(x *Node) bool { return x.Cluster() != "" },
	message: countersMessage,
	same:    sameCounters,
})

var conditionTable = withRows(Table{
	Name:     "conditions of nodes",
	Kind:     "condition",
	Owner:    OwnerReported,
	Events:   []log.Kind{log.KindNodeAssessed},
	signedAs: "services",
	hash: func(t *tables, h hash.Hash) {
		if tree(t.conditions).Len() > 0 { // so that older signatures stay valid
			h.Write(hashRows(t.conditions).Sum([]byte{1}))
		}
	},
}, manyRows[string, Condition]{
	in:         func(t *tables) *table[string, Condition] { return &t.conditions },
	writer:     func(w *writers) *tableWriter[string, Condition] { return &w.condition },
	digestName: "condition",
	canon:      canonCondition,
	record: func(_ *tables, x *Condition) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{
			Record: &eventpb.SnapshotRecord_Condition{Condition: &eventpb.SnapshotCondition{Assessed: x.PB(), Revision: uint64(x.Revision)}},
		}
	},
	row: func(x *Condition) Row {
		return Row{Name: x.Node, Stream: "condition/" + x.Node, Revision: x.Revision}
	},
	text: conditionText,
})

var rewindTable = withRows(Table{
	Name:     "rewinds",
	Kind:     "rewind",
	Owner:    OwnerReported,
	Events:   []log.Kind{log.KindBackupRestored},
	signedAs: "rewinds",
}, manyRows[log.Revision, Rewind]{
	in:         func(t *tables) *table[log.Revision, Rewind] { return &t.rewinds },
	writer:     func(w *writers) *tableWriter[log.Revision, Rewind] { return &w.rewind },
	digestName: "rewind",
	canon:      canonRewind,
	record: func(_ *tables, x *Rewind) *eventpb.SnapshotRecord {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Rewind{Rewind: rewindPB(x)}}
	},
	row: func(x *Rewind) Row {
		return Row{Name: fmt.Sprint(x.Revision), Revision: x.Revision}
	},
	text: rewindText,
})
