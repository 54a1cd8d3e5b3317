package fsm

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

var namespaceTable = withRows(Table{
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
})

var identityTable = withRows(Table{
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
})

var nextIdentityTable = withOneRow(Table{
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
})

var endpointTable = withRows(Table{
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
})

var workloadTable = withRows(Table{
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
})

var epochTable = withOneRow(Table{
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
})

var policyTable = withRows(Table{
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
})

var nameTable = withRows(Table{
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
})

var groupTable = withRows(Table{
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
})
