package fsm

import (
	"fmt"
	"hash"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// tableList describes each table of the state. Snapshots and signed hashes have the tables in this order, so add a new
// one at the end.
var tableList = []*Table{
	withRows(Table{
		Name:     "namespaces",
		Kind:     "namespace",
		Owner:    OwnerApplied,
		Events:   []log.Kind{log.KindNamespaceSet, log.KindNamespaceDeleted},
		objects:  namespaceObjects(),
		signedAs: "namespaces",
	}, manyRows[string, Namespace]{
		in:         func(t *tables) *table[string, Namespace] { return &t.namespaces },
		writer:     func(w *writers) *tableWriter[string, Namespace] { return &w.namespace },
		digestName: "namespace",
		canon:      canonNamespace,
		record: func(_ *tables, x *Namespace) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Namespace{Namespace: namespacePB(x)}}
		},
		row: func(x *Namespace) Row {
			return Row{Name: x.Name, Stream: "namespace/" + x.Name, Revision: x.Revision}
		},
		text: namespaceText,
	}),
	withRows(Table{
		Name:     "nodes",
		Kind:     "node",
		Owner:    OwnerReported,
		Events:   []log.Kind{log.KindNodeJoined, log.KindNodeUpdated, log.KindNodeLeft, log.KindNodeLabelled, log.KindNodeRangeAdded, log.KindNodeEncrypted, log.KindKeysRotated},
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
	}),
	// The counters are fields of the nodes. Each fact of a node changes them.
	withRows(Table{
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
	}),
	withRows(Table{
		Name:     "identities",
		Kind:     "identity",
		Owner:    OwnerDerived,
		signedAs: "identities",
	}, manyRows[uint32, Identity]{
		in:         func(t *tables) *table[uint32, Identity] { return &t.identities },
		writer:     func(w *writers) *tableWriter[uint32, Identity] { return &w.identity },
		cached:     true,
		digestName: "identity",
		canon:      canonIdentity,
		record: func(_ *tables, x *Identity) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Identity{Identity: identityPB(x)}}
		},
		row: func(x *Identity) Row {
			return Row{Name: fmt.Sprint(x.ID), Revision: max(x.Revision, x.ReleasedRevision)}
		},
		text: identityText,
	}),
	withOneRow(Table{
		Name:     "next identities",
		Kind:     "next-identity",
		Owner:    OwnerBookkeeping,
		signedAs: "identities",
	}, oneRow{
		digestName: "next-identity",
		canon:      func(t *tables) []byte { return appendUint(nil, uint64(t.nextIdentity)) },
		row: func(*tables) Row {
			return Row{Name: "cluster"}
		},
		text:    func(t *tables) string { return fmt.Sprint(t.nextIdentity) },
		message: func(t *tables) proto.Message { return &eventpb.SnapshotHeader{NextIdentity: t.nextIdentity} },
	}),
	withRows(Table{
		Name:     "endpoints",
		Kind:     "endpoint",
		Owner:    OwnerReported,
		Events:   []log.Kind{log.KindEndpointCreated, log.KindEndpointUpdated, log.KindEndpointDeleted},
		signedAs: "endpoints",
	}, manyRows[string, Endpoint]{
		in:         func(t *tables) *table[string, Endpoint] { return &t.endpoints },
		degree:     endpointDegree,
		writer:     func(w *writers) *tableWriter[string, Endpoint] { return &w.endpoint },
		cached:     true,
		digestName: "endpoint",
		canon:      canonEndpoint,
		record:     endpointRecord,
		row: func(x *Endpoint) Row {
			return Row{Name: x.Ref.String(), Stream: rowStream(x.Cluster(), "endpoint/"+x.Ref.String()), Revision: x.Revision}
		},
		text:   endpointText,
		remote: func(x *Endpoint) bool { return x.Cluster() != "" },
	}),
	withRows(Table{
		Name:     "policies",
		Kind:     "policy",
		Owner:    OwnerApplied,
		Events:   []log.Kind{log.KindPolicySet, log.KindPolicyDeleted},
		objects:  policyObjects(),
		signedAs: "policies",
	}, manyRows[string, Policy]{
		in:         func(t *tables) *table[string, Policy] { return &t.policies },
		writer:     func(w *writers) *tableWriter[string, Policy] { return &w.policy },
		digestName: "policy",
		canon:      canonPolicy,
		record: func(_ *tables, x *Policy) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Policy{Policy: policyPB(x)}}
		},
		row: func(x *Policy) Row {
			return Row{Name: x.Policy.Ref.String(), Stream: x.Policy.Ref.Stream(), Revision: x.Revision}
		},
		text: policyText,
	}),
	{
		Name:        "requests",
		Kind:        "request",
		Owner:       OwnerBookkeeping,
		signedAs:    "requests",
		hashPending: (*State).hashPendingRequests,
		hash:        hashRequests,
		records:     requestRecords,
		count:       func(t *tables) (own, remote int) { return t.requests.len(), 0 },
		diff:        diffRequests,
	},
	withRows(Table{
		Name:     "names",
		Kind:     "name",
		Owner:    OwnerReported,
		Events:   []log.Kind{log.KindDNSChanged, log.KindDNSObserved, log.KindDNSCollected},
		signedAs: "names",
	}, manyRows[string, Name]{
		in:         func(t *tables) *table[string, Name] { return &t.names },
		writer:     func(w *writers) *tableWriter[string, Name] { return &w.name },
		digestName: "name",
		canon:      canonName,
		record: func(_ *tables, x *Name) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Name{Name: namePB(x)}}
		},
		row: func(x *Name) Row {
			return Row{Name: x.Endpoint.String() + " " + x.Name, Revision: x.Revision}
		},
		text: nameText,
	}),
	// People see the parts of a restore as one row.
	withRows(*withOneRow(Table{
		Name:     "restores",
		Kind:     "restore",
		Owner:    OwnerApplied,
		Events:   []log.Kind{log.KindSnapshotStaged, log.KindSnapshotRestored, log.KindSnapshotAbandoned, log.KindObjectsRestored},
		Undoable: []log.Kind{log.KindSnapshotRestored, log.KindObjectsRestored},
		signedAs: "restore",
	}, oneRow{
		canon:   canonRestore,
		row:     restoreRow,
		text:    restoreText,
		message: restoreMessage,
	}), manyRows[uint32, part]{
		in:         func(t *tables) *table[uint32, part] { return &t.parts },
		writer:     func(w *writers) *tableWriter[uint32, part] { return &w.part },
		digestName: "part",
		canon:      canonPart,
		record: func(_ *tables, x *part) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Part{Part: partPB(x)}}
		},
	}),
	withRows(Table{
		Name:     "sessions",
		Kind:     "session",
		Owner:    OwnerBookkeeping,
		Events:   []log.Kind{log.KindSessionOpened},
		signedAs: "sessions",
	}, manyRows[log.Revision, session]{
		in:         func(t *tables) *table[log.Revision, session] { return &t.sessions },
		writer:     func(w *writers) *tableWriter[log.Revision, session] { return &w.session },
		cached:     true,
		digestName: "session",
		canon:      canonSession,
		record: func(t *tables, x *session) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Session{Session: t.sessionPB(x)}}
		},
		row: func(x *session) Row {
			return Row{Name: fmt.Sprint(x.id), Revision: x.id}
		},
		text: sessionText,
	}),
	withRows(Table{
		Name:     "answers of sessions",
		Kind:     "answers",
		Owner:    OwnerBookkeeping,
		signedAs: "answers",
	}, manyRows[string, answers]{
		in:         func(t *tables) *table[string, answers] { return &t.answers },
		writer:     func(w *writers) *tableWriter[string, answers] { return &w.answers },
		cached:     true,
		digestName: "answers",
		canon:      canonAnswers,
		row: func(x *answers) Row {
			return Row{Name: fmt.Sprintf("%d %d", x.session, x.block*blockAnswers), Revision: slices.Max(x.revisions[:])}
		},
		text:    answersText,
		message: answersMessage,
	}),
	withRows(Table{
		Name:     "streams of notes",
		Kind:     "note-stream",
		Owner:    OwnerNote,
		Events:   []log.Kind{log.KindNote},
		signedAs: "notes",
	}, manyRows[string, Note]{
		in:         func(t *tables) *table[string, Note] { return &t.notes },
		writer:     func(w *writers) *tableWriter[string, Note] { return &w.note },
		digestName: "note",
		canon:      canonNote,
		record: func(_ *tables, x *Note) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Note{Note: notePB(x)}}
		},
		row: func(x *Note) Row {
			return Row{Name: x.Stream, Stream: "note/" + x.Stream, Revision: x.Revision}
		},
		text: noteText,
	}),
	withRows(Table{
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
	}),
	withRows(Table{
		Name:     "credentials",
		Kind:     "credential",
		Owner:    OwnerCredential,
		Events:   []log.Kind{log.KindCredentialIssued, log.KindCredentialRevoked},
		signedAs: "credentials",
	}, manyRows[string, Credential]{
		in:         func(t *tables) *table[string, Credential] { return &t.credentials },
		writer:     func(w *writers) *tableWriter[string, Credential] { return &w.credential },
		digestName: "credential",
		canon:      canonCredential,
		record: func(_ *tables, x *Credential) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Credential{Credential: credentialPB(x)}}
		},
		row: func(x *Credential) Row {
			return Row{Name: x.ID, Stream: "credential/" + x.ID, Revision: x.Revision}
		},
		text:    credentialText,
		message: credentialMessage,
	}),
	withOneRow(Table{
		Name:     "settings",
		Kind:     "settings",
		Owner:    OwnerApplied,
		Events:   []log.Kind{log.KindClusterConfigured},
		objects:  settingsObjects(),
		signedAs: "settings",
		records:  settingsRecords,
	}, oneRow{
		digestName: "settings",
		canon:      (*tables).canonSettings,
		row: func(t *tables) Row {
			return Row{Name: "cluster", Stream: "cluster/settings", Revision: t.settings.Revision}
		},
		text:    settingsText,
		message: func(t *tables) proto.Message { return settingsPB(t.settings) },
	}),
	withOneRow(Table{
		Name:     "corrections",
		Kind:     "corrections",
		Owner:    OwnerReported,
		Events:   []log.Kind{log.KindCorrectionsEnabled},
		signedAs: "settings",
	}, oneRow{
		digestName: "corrections",
		canon:      func(t *tables) []byte { return t.correctedAt.canon() },
		row: func(t *tables) Row {
			return Row{Name: "cluster", Stream: "cluster/corrections", Revision: slices.Max(t.correctedAt[:])}
		},
		text:    correctionsText,
		message: func(t *tables) proto.Message { return &eventpb.SnapshotHeader{Corrections: t.correctedAt.pb()} },
	}),
	withOneRow(Table{
		Name:     "recoveries",
		Kind:     "recovery",
		Owner:    OwnerReported,
		Events:   []log.Kind{log.KindClusterRecovered},
		signedAs: "settings",
	}, oneRow{
		digestName: "recovery",
		canon:      func(t *tables) []byte { return t.recovery.canon() },
		row: func(t *tables) Row {
			return Row{Name: "cluster", Stream: "cluster/recovery", Revision: t.recovery.Revision}
		},
		text:    func(t *tables) string { return fmt.Sprint("epoch ", t.recovery.Epoch) },
		message: func(t *tables) proto.Message { return t.recovery.pb() },
	}),
	withRows(Table{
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
	}),
	withRows(Table{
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
	}),
	withRows(Table{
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
	}),
	withRows(Table{
		Name:     "workloads",
		Kind:     "workload",
		Owner:    OwnerReported,
		Events:   []log.Kind{log.KindWorkloadSet, log.KindWorkloadDeleted},
		signedAs: "workloads",
	}, manyRows[string, Workload]{
		in:         func(t *tables) *table[string, Workload] { return &t.workloads },
		degree:     endpointDegree,
		writer:     func(w *writers) *tableWriter[string, Workload] { return &w.workload },
		cached:     true,
		digestName: "workload",
		canon:      canonWorkload,
		record: func(_ *tables, x *Workload) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Workload{Workload: workloadPB(x)}}
		},
		row: func(x *Workload) Row {
			return Row{Name: x.Ref.String(), Stream: "endpoint/" + x.Ref.String(), Revision: x.Revision}
		},
		text: workloadText,
	}),
	withOneRow(Table{
		Name:     "epochs of the orchestrator",
		Kind:     "epoch",
		Owner:    OwnerBookkeeping,
		signedAs: "workloads",
	}, oneRow{
		digestName: "epoch",
		canon:      (*tables).canonEpoch,
		row: func(*tables) Row {
			return Row{Name: "orchestrator"}
		},
		text:    func(t *tables) string { return fmt.Sprint(t.followerEpoch) },
		message: func(t *tables) proto.Message { return &eventpb.SnapshotHeader{Epoch: t.followerEpoch} },
	}),
	withRows(Table{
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
	}),
	// These are fields of the connected clusters, which change with each report.
	withRows(Table{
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
	}),
	withRows(Table{
		Name:     "groups",
		Kind:     "group",
		Owner:    OwnerReported,
		Events:   []log.Kind{log.KindGroupChanged, log.KindGroupForgotten},
		signedAs: "groups",
	}, manyRows[string, Group]{
		in:         func(t *tables) *table[string, Group] { return &t.groups },
		writer:     func(w *writers) *tableWriter[string, Group] { return &w.group },
		digestName: "group",
		canon:      canonGroup,
		record: func(_ *tables, x *Group) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Group{Group: groupPB(x)}}
		},
		row: func(x *Group) Row {
			return Row{Name: x.Group.String(), Stream: "group/" + x.ID, Revision: x.Revision}
		},
		text: groupText,
	}),
	withRows(Table{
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
			return Row{Name: strings.TrimPrefix(x.Cluster+clusterSep+x.Ref.String(), clusterSep), Stream: rowStream(x.Cluster, "export/"+x.Ref.String()), Revision: x.Revision}
		},
		text:   exportText,
		remote: func(x *Export) bool { return x.Cluster != "" },
	}),
	withRows(Table{
		Name:     "pools, L2 and BGP objects",
		Kind:     "edge",
		Owner:    OwnerApplied,
		Events:   []log.Kind{log.KindEdgeSet, log.KindEdgeDeleted},
		objects:  edgeObjects(),
		signedAs: "services",
		hash:     func(t *tables, h hash.Hash) { t.hashWithServices(h, hashRows(t.edge).Sum([]byte{0})) },
	}, manyRows[string, EdgeObject]{
		in:         func(t *tables) *table[string, EdgeObject] { return &t.edge },
		writer:     func(w *writers) *tableWriter[string, EdgeObject] { return &w.edge },
		digestName: "edge",
		canon:      canonEdge,
		record: func(_ *tables, x *EdgeObject) *eventpb.SnapshotRecord {
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Edge{Edge: edgePB(x)}}
		},
		row: func(x *EdgeObject) Row {
			return Row{Name: x.String(), Stream: "edge/" + x.String(), Revision: x.Revision}
		},
		text: edgeText,
	}),
	withRows(Table{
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
	}),
	withRows(Table{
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
			return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Condition{Condition: &eventpb.SnapshotCondition{Assessed: x.PB(), Revision: uint64(x.Revision)}}}
		},
		row: func(x *Condition) Row {
			return Row{Name: x.Node, Stream: "condition/" + x.Node, Revision: x.Revision}
		},
		text: conditionText,
	}),
	withOneRow(Table{
		Name:     "set-backs of the time",
		Kind:     "time",
		Owner:    OwnerReported,
		Events:   []log.Kind{log.KindTimeSetBack},
		signedAs: "settings",
	}, oneRow{
		digestName: "set-backs",
		canon:      (*tables).canonSetBacks,
		row: func(t *tables) Row {
			return Row{Name: "cluster", Stream: "cluster/time", Revision: t.lastSetBack()}
		},
		text:    func(t *tables) string { return fmt.Sprint("last set back at revision ", t.lastSetBack()) },
		message: func(t *tables) proto.Message { return &eventpb.SnapshotHeader{SetBacks: t.setBacksPB()} },
	}),
	withOneRow(Table{
		Name:     "rotations of the CA",
		Kind:     "ca",
		Owner:    OwnerCredential,
		Events:   []log.Kind{log.KindCARotated, log.KindCARetired},
		signedAs: "settings",
	}, oneRow{
		digestName: "rotation",
		canon:      func(t *tables) []byte { return t.rotation.canon() },
		row: func(t *tables) Row {
			return Row{Name: "cluster", Stream: "cluster/ca", Revision: t.rotation.revision()}
		},
		text:    func(t *tables) string { return t.rotation.text() },
		message: func(t *tables) proto.Message { return t.rotation.pb() },
	}),
	withOneRow(Table{
		Name:     "forgotten streams of notes",
		Kind:     "forgotten-streams",
		Owner:    OwnerNote,
		signedAs: "notes",
	}, oneRow{
		digestName: "forgotten-streams",
		canon:      func(t *tables) []byte { return t.forgotten.canon() },
		row: func(t *tables) Row {
			return Row{Name: "cluster", Revision: t.forgotten.revision}
		},
		text: func(t *tables) string { return fmt.Sprint("last forgotten at revision ", t.forgotten.revision) },
		message: func(t *tables) proto.Message {
			return &eventpb.SnapshotForgotten{Revision: uint64(t.forgotten.revision)}
		},
	}),
	withOneRow(Table{
		Name:     "finished upgrades",
		Kind:     "upgrade",
		Owner:    OwnerReported,
		Events:   []log.Kind{log.KindUpgradeFinished},
		signedAs: "settings",
	}, oneRow{
		digestName: "upgrade",
		canon:      func(t *tables) []byte { return t.upgrade.canon() },
		row: func(t *tables) Row {
			return Row{Name: "cluster", Stream: "cluster/upgrade", Revision: t.upgrade.Revision}
		},
		text:    func(t *tables) string { return "all features of version " + t.upgrade.Version },
		message: func(t *tables) proto.Message { return t.upgrade.pb() },
	}),
}

// indexList has the indexes of the state.
var indexList = []index{
	indexAt(defaultDegree, func(t *tables) *sorted[string, string] { return &t.listsOf }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, string] { return &t.listsByAddr }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, string] { return &t.claims }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, hintCounts] { return &t.hints }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, struct{}] { return &t.waiting }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, string] { return &t.servers }),
	indexAt(endpointDegree, func(t *tables) *sorted[string, owner] { return &t.owners }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, string] { return &t.private }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, uint32] { return &t.byLabels }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, uint32] { return &t.released }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, struct{}] { return &t.selectorServices }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, struct{}] { return &t.policiesWithRefs }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, int] { return &t.dnsAddrCount }),
	indexAt(defaultDegree, func(t *tables) *sorted[string, string] { return &t.poolBlocks }),
}
