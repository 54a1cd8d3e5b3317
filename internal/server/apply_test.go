package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/restore/restoreplan"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func folderOf(manifests ...string) *varvev1.ApplyObjectsRequest {
	req := &varvev1.ApplyObjectsRequest{Set: "default", Prune: true}
	for i, text := range manifests {
		req.Files = append(req.Files, &varvev1.ManifestFile{Name: fmt.Sprintf("%d.yaml", i), Text: text})
	}
	return req
}

// manyGuards returns policies that need several staged parts.
func manyGuards(namespace string) (manifests []string) {
	for i := range 6 {
		metadata := fmt.Sprintf("name: guard-%d, annotations: {a: %s}", i, strings.Repeat("x", 100_000))
		manifests = append(manifests, strings.Replace(guardIn(namespace), "name: guard", metadata, 1))
	}
	return manifests
}

func applyWith(t *testing.T, c *api.Client, req *varvev1.ApplyObjectsRequest) *varvev1.ApplyObjectsResponse {
	t.Helper()
	resp, err := c.Objects.Apply(t.Context(), connect.NewRequest(req))
	if err != nil {
		t.Fatal(err)
	}
	return resp.Msg
}

func TestADelegateAppliesOnlyItsScope(t *testing.T) {
	t.Parallel()
	k := newRemoteKit(t, newAuthority(t))
	_, bundle := k.scoped(t, "ci", eventpb.Role_ROLE_DELEGATE, shopScope())
	c := k.as(t, bundle)
	const labelled = "{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {trust: %s}}}"
	admins := folderOf(guardIn("bank"), fmt.Sprintf(labelled, "low"))
	applyWith(t, k.Client, admins)

	teams := func(manifests ...string) *varvev1.ApplyObjectsRequest {
		req := folderOf(manifests...)
		req.Set, req.Prune = "", false
		return req
	}
	own := applyWith(t, c,
		teams(append(manyGuards("shop"), fmt.Sprintf(labelled, "low"), "{apiVersion: v1, kind: Namespace, metadata: {name: default}}")...))
	if own.Set != "team/ci" || own.Revision < own.BaseRevision+3 {
		t.Errorf("set %s, revisions %d to %d; want the team's set, and several parts", own.Set, own.BaseRevision, own.Revision)
	}
	if again := applyWith(t, k.Client, admins); again.Revision != 0 {
		t.Errorf("the admin's prune changes the team's objects: %v", again)
	}
	before := k.newest()
	takeOver := teams(guardIn("bank"))
	takeOver.TakeOver = true
	applyWith(t, c, takeOver) // it is unchanged, and stays the admin's
	for _, req := range []*varvev1.ApplyObjectsRequest{
		folderOf(guardIn("shop")), teams(guardIn("shop"), guardIn("other")), // the first would prune the admin's set
		teams(fmt.Sprintf(labelled, "high")), teams(balancer("shop", "web")), teams(lanPool),
	} {
		_, err := c.Objects.Apply(t.Context(), connect.NewRequest(req))
		codeIs(t, err, connect.CodePermissionDenied)
		_, err = c.Objects.Plan(t.Context(), connect.NewRequest(req))
		codeIs(t, err, connect.CodePermissionDenied)
	}
	raw := &eventpb.Event{Payload: &eventpb.Event_SnapshotStaged{SnapshotStaged: &eventpb.SnapshotStaged{Restore: "x", Set: "x"}}}
	_, err := c.Log.Append(t.Context(), appendRequest(raw))
	codeIs(t, err, connect.CodePermissionDenied)
	if k.newest() != before {
		t.Errorf("the log has grown from %d to %d", before, k.newest())
	}
	fewer := folderOf(guardIn("shop"))
	fewer.Set = own.Set
	if pruned := applyWith(t, c, fewer); len(pruned.Objects) != 7 || pruned.Objects[1].Action != "deleted" {
		t.Errorf("the team's prune: %v", pruned.Objects)
	}
}

func TestAReaderPlansAndAnAdminReverts(t *testing.T) {
	t.Parallel()
	k := newRemoteKit(t, newAuthority(t))
	_, readers := k.scoped(t, "review", eventpb.Role_ROLE_READER, nil)
	_, admins := k.scoped(t, "anna", eventpb.Role_ROLE_ADMIN, nil)
	reader, admin := k.as(t, readers), k.as(t, admins)
	req := folderOf(guardIn("shop"))
	if plan, err := reader.Objects.Plan(t.Context(), connect.NewRequest(req)); err != nil || plan.Msg.Objects[0].Action != "created" {
		t.Fatal(plan, err)
	}
	_, err := reader.Objects.Apply(t.Context(), connect.NewRequest(req))
	codeIs(t, err, connect.CodePermissionDenied)
	revision := applyWith(t, admin, req).Revision
	restoredIs(t, restoredText(admin.Snapshots.Revert(t.Context(), connect.NewRequest(&varvev1.RevertRequest{Revision: revision}))),
		"deleted policy/cnp/shop/guard")
}

func TestARepeatedApplyLandsOnce(t *testing.T) {
	t.Parallel()
	k := newKit(t)
	req := folderOf(manyGuards("shop")...)
	req.RequestId = "job-7"
	first := applyWith(t, k.Client, req)
	later := applyWith(t, k.Client, folderOf(guardIn("shop"))).Revision
	again := applyWith(t, k.Client, req)
	if again.Revision != first.Revision || !proto.Equal(again.Objects[0], first.Objects[0]) || k.newest() != later {
		t.Errorf("the repeat gives revision %d and %v, and the log is at %d; want %d, %v and %d",
			again.Revision, again.Objects[0], k.newest(), first.Revision, first.Objects[0], later)
	}
	req.Files = req.Files[1:]
	_, err := k.Objects.Apply(t.Context(), connect.NewRequest(req))
	codeIs(t, err, connect.CodeAborted)
}

// A node dies between two parts. The repeat at another node does not wait until these expire.
func TestARepeatedApplyEndsItsOwnParts(t *testing.T) {
	t.Parallel()
	dead, k := newKit(t), newKit(t)
	req := folderOf(manyGuards("shop")...)
	req.RequestId = "job-7"
	record, err := past.New(past.Config{Log: dead.log, Cluster: testCluster}).
		Record(t.Context(), log.Revision(applyWith(t, dead.Client, req).BaseRevision+1))
	if err != nil {
		t.Fatal(err)
	}
	part, err := log.Unmarshal(record.Event)
	if err != nil {
		t.Fatal(err)
	}
	part.TimeUnixNs = 0
	if _, err := k.log.Append(t.Context(), part); err != nil {
		t.Fatal(err)
	}
	if _, busy := k.log.View().Staging(); !busy {
		t.Fatal("nothing is staged")
	}
	if _, err := k.Objects.Plan(t.Context(), connect.NewRequest(folderOf(guardIn("shop")))); err != nil {
		t.Errorf("a plan meanwhile: %v", err)
	}
	applyWith(t, k.Client, req)
	if got := len(restoreplan.Changes(fsm.View{}, k.log.View())); got != len(req.Files) {
		t.Errorf("%d objects, want %d", got, len(req.Files))
	}
}

func TestApplyLeavesKubernetesItsObjects(t *testing.T) {
	t.Parallel()
	k := newKit(t)
	applyWith(t, k.Client, folderOf(guardIn("shop"), guardIn("bank")))
	copied := rulesOf(t, guardIn("shop"), func(set *eventpb.PolicySet) { set.Uid = "u1" })
	copied.Epoch = 1
	copied.Actor, copied.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "kubernetes"}, &eventpb.Origin{Cluster: testCluster}
	copied.Stream = "policy/cnp/shop/guard"
	if _, err := k.log.Append(t.Context(), copied); err != nil {
		t.Fatal(err)
	}
	_, err := k.Objects.Apply(t.Context(), connect.NewRequest(folderOf(guardIn("shop"))))
	if err == nil || !strings.Contains(err.Error(), "0.yaml:1: policy/cnp/shop/guard: Kubernetes manages it") {
		t.Errorf("overwriting it: %v", err)
	}
	if got := applyWith(t, k.Client, folderOf(guardIn("bank"))).Objects[1]; got.Action != "kept" {
		t.Errorf("pruning it: %v", got)
	}
	listed, err := k.Objects.List(t.Context(), connect.NewRequest(new(varvev1.ListObjectsRequest)))
	if err != nil || len(listed.Msg.Objects) != 1 || listed.Msg.OfKubernetes != 1 {
		t.Error(listed, err)
	}
}

func TestAnUnfinishedApplyBlocksNoRevert(t *testing.T) {
	t.Parallel()
	k := newKit(t)
	revision := applyWith(t, k.Client, folderOf(guardIn("shop"))).Revision
	part := fsm.ObjectEvents(&eventpb.ObjectsRestored{Restore: "dead", Objects: slices.Collect(k.log.View().Objects())}, 1)[0]
	part.Stream, part.Actor = "restore/dead", &eventpb.Actor{Role: eventpb.Role_ROLE_RESTORER, Name: "n2"}
	part.Origin = &eventpb.Origin{Cluster: testCluster, Node: "n2"}
	if _, err := log.AppendOne(t.Context(), k.log, part); err != nil {
		t.Fatal(err)
	}
	req := &varvev1.RevertRequest{Revision: revision, RequestId: "job-8"}
	for range 2 {
		restoredIs(t, restoredText(k.Snapshots.Revert(t.Context(), connect.NewRequest(req))), "deleted policy/cnp/shop/guard")
		if k.newest() != revision+3 {
			t.Errorf("the log is at %d, want the part, its end and one revert after %d", k.newest(), revision)
		}
	}
	req.Alone = true
	_, err := k.Snapshots.Revert(t.Context(), connect.NewRequest(req))
	codeIs(t, err, connect.CodeAborted)
}

func TestARepeatOfARestoreWithoutChangesKeepsLaterOnes(t *testing.T) {
	t.Parallel()
	k := newKit(t)
	req := &varvev1.RestoreAtRequest{At: fmt.Sprint(applyWith(t, k.Client, folderOf(guardIn("shop"))).Revision), RequestId: "job-9"}
	for _, namespace := range []string{"bank", "later"} {
		restoredIs(t, restoredText(k.Snapshots.RestoreAt(t.Context(), connect.NewRequest(req))), "")
		applyWith(t, k.Client, folderOf(guardIn("shop"), guardIn(namespace)))
	}
}

func TestARepeatedRestoreKeepsLaterChanges(t *testing.T) {
	t.Parallel()
	k := newKit(t)
	req := &varvev1.RestoreAtRequest{At: fmt.Sprint(applyWith(t, k.Client, folderOf(guardIn("shop"))).Revision), RequestId: "job-9"}
	for _, namespace := range []string{"bank", "later"} {
		applyWith(t, k.Client, folderOf(guardIn("shop"), guardIn(namespace)))
		restoredIs(t, restoredText(k.Snapshots.RestoreAt(t.Context(), connect.NewRequest(req))), "deleted policy/cnp/bank/guard")
	}
	if restoreplan.ObjectOf(k.log.View(), "policy/cnp/later/guard") == nil {
		t.Error("the repeat has restored again")
	}
}
