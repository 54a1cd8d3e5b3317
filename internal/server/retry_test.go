package server

import (
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// manifestOf returns a manifest with one object for each word, such as "a1": its name, and a version.
func manifestOf(format, objects string) string {
	var documents []string
	for o := range strings.FieldsSeq(objects) {
		documents = append(documents, strings.NewReplacer("NAME", o[:1], "VERSION", o[1:]).Replace(format))
	}
	return strings.Join(documents, "\n---\n")
}

func (k *kit) tryPolicies(t *testing.T, id, objects string) (proto.Message, error) {
	const format = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: NAME}, ` +
		`spec: {endpointSelector: {matchLabels: {v: "VERSION"}}, ingress: [{}]}}`
	return messageOf(k.Policies.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{
		RequestId: id, Manifest: manifestOf(format, objects),
	})))
}

func (k *kit) tryServices(t *testing.T, id, objects string) (proto.Message, error) {
	const format = `{apiVersion: v1, kind: Service, metadata: {name: NAME}, spec: {clusterIP: None, ports: [{port: 8VERSION}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: NAME, labels: {kubernetes.io/service-name: NAME}},
 addressType: IPv4,
 ports: [{port: 80}], endpoints: [{addresses: [10.2.0.VERSION]}]}`
	return messageOf(k.Services.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyServicesRequest{
		RequestId: id, Manifest: manifestOf(format, objects),
	})))
}

func messageOf[T any](r *connect.Response[T], err error) (proto.Message, error) {
	if err != nil {
		return nil, err
	}
	m, _ := r.Any().(proto.Message)
	return m, nil
}

// repeats checks that a call gives an earlier answer, and appends nothing. A nil answer stands for a conflict.
func (k *kit) repeats(t *testing.T, what string, want proto.Message, call func() (proto.Message, error)) {
	t.Helper()
	before, _ := k.log.Head()
	got, err := call()
	lacksConflict := want == nil && connect.CodeOf(err) != connect.CodeAborted
	wrongAnswer := want != nil && !proto.Equal(got, want)
	if lacksConflict || wrongAnswer {
		t.Errorf("%s: %v, %v; want %v", what, got, err, want)
	}
	if after, _ := k.log.Head(); after != before {
		t.Errorf("%s: has appended revisions %d to %d", what, before+1, after)
	}
}

func succeeds(t *testing.T) func(proto.Message, error) proto.Message {
	return func(m proto.Message, err error) proto.Message {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
}

func TestARetryOfAManifestGetsTheFirstAnswer(t *testing.T) {
	for name, apply := range map[string]func(*kit, *testing.T, string, string) (proto.Message, error){
		"policies": (*kit).tryPolicies, "services": (*kit).tryServices,
	} {
		for _, id := range []string{"job", strings.Repeat("x", changes.MaxRequestIDBytes)} {
			t.Run(fmt.Sprint(name, len(id)), func(t *testing.T) {
				k, ok := newKit(t), succeeds(t)
				ok(apply(k, t, "", "a1 b1"))
				first := ok(apply(k, t, id, "a1 b2 c1")) // unchanged, configured, created
				for _, meanwhile := range []string{"d1", "a3 b3 c3", "a1 b1"} {
					ok(apply(k, t, "", meanwhile))
					k.repeats(t, "after "+meanwhile, first, func() (proto.Message, error) { return apply(k, t, id, "a1 b2 c1") })
					for _, other := range []string{"a2 b2 c1", "a1 b2 c2", "a1 b2", "a1 b2 c1 e1", "a1", "d1", meanwhile} {
						k.repeats(t, other+" after "+meanwhile, nil, func() (proto.Message, error) { return apply(k, t, id, other) })
					}
				}
			})
		}
	}
}

func TestARetryAfterRetentionChangesNothing(t *testing.T) {
	k, ok := newKit(t), succeeds(t)
	ok(k.tryPolicies(t, "job", "a1 b1"))
	for range 3 { // more than the newest records, which are also in memory
		var group []*eventpb.Event
		for range 2500 {
			group = append(group, namespaceSet("shop", "x"))
		}
		k.append(t, group...)
	}
	if err := k.log.History().DropBefore(2600); err != nil {
		t.Fatal(err)
	}
	ok(k.tryPolicies(t, "job", "a1 b1"))
	ok(k.tryPolicies(t, "", "b2"))
	before, _ := k.log.Head()
	_, err := k.tryPolicies(t, "job", "a1 b1")
	after, _ := k.log.Head()
	if after != before || connect.CodeOf(err) != connect.CodeFailedPrecondition || !strings.Contains(err.Error(), "cannot compare") {
		t.Errorf("%v, with %d new revisions", err, after-before)
	}
}

func TestARetryAfterTheObjectHasChanged(t *testing.T) {
	k, ok := newKit(t), succeeds(t)
	deleteService := func() (proto.Message, error) {
		return messageOf(k.Services.Delete(t.Context(), connect.NewRequest(&varvev1.DeleteServiceRequest{
			RequestId: "delete", Ref: &eventpb.ServiceRef{Namespace: "default", Name: "a"},
		})))
	}
	ok(k.tryServices(t, "", "a1"))
	first := ok(deleteService())
	k.repeats(t, "a deleted service", first, deleteService)
	ok(k.tryServices(t, "", "a2"))
	k.repeats(t, "a new service of that name", first, deleteService)

	applyNamespace := func() (proto.Message, error) {
		return messageOf(k.Namespaces.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyNamespaceRequest{RequestId: "shop", Name: "shop"})))
	}
	first = ok(applyNamespace())
	k.append(t, namespaceSet("shop", "other"))
	k.repeats(t, "a changed namespace", first, applyNamespace)
}

func TestANumberOfASessionIsUsedAgain(t *testing.T) {
	k := newKit(t)
	k.append(t, &eventpb.Event{Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: "test"}}})
	session, _ := k.log.Head()
	unary := func(group *varvev1.AppendRequest) (*varvev1.AppendResult, connect.Code) {
		r, err := k.Log.Append(t.Context(), connect.NewRequest(group))
		if err != nil {
			return nil, connect.CodeOf(err)
		}
		return r.Msg.Results[0], 0
	}
	streamed := func(group *varvev1.AppendRequest) (*varvev1.AppendResult, connect.Code) {
		stream := k.Log.AppendStream(t.Context())
		defer func() { _, _ = stream.CloseRequest(), stream.CloseResponse() }()
		_ = stream.Send(&varvev1.AppendStreamRequest{Groups: []*varvev1.AppendRequest{group}}) // Receive has the error
		r, err := stream.Receive()
		if err != nil {
			t.Fatal(err)
		}
		if e := r.Answers[0].Error; e != nil {
			return nil, connect.Code(e.Code)
		}
		return r.Answers[0].Results[0], 0
	}
	numbered := func(seq uint64, events ...*eventpb.Event) *varvev1.AppendRequest {
		return &varvev1.AppendRequest{Session: uint64(session), SessionSeq: seq, Events: events}
	}
	a, b, bad := namespaceSet("a", "x"), namespaceSet("b", "x"), namespaceSet("No Name", "x")
	rejected, _ := unary(numbered(1, bad))
	applied, _ := unary(numbered(2, a, b))
	head, _ := k.log.Head()
	for name, send := range map[string]func(*varvev1.AppendRequest) (*varvev1.AppendResult, connect.Code){"unary": unary, "stream": streamed} {
		r, _ := send(numbered(1, bad))
		if r.GetOutcome() != varvev1.Outcome_OUTCOME_REPEAT || r.Revision != rejected.Revision || r.Reason != rejected.Reason {
			t.Errorf("%s: a rejected event again: %v; the first answer was %v", name, r, rejected)
		}
		if r, _ := send(numbered(2, a, b)); r.GetOutcome() != varvev1.Outcome_OUTCOME_REPEAT || r.Revision != applied.Revision {
			t.Errorf("%s: a group again: %v; the first answer was %v", name, r, applied)
		}
		if r, _ := send(numbered(2, b)); r.GetOutcome() != varvev1.Outcome_OUTCOME_CONFLICT {
			t.Errorf("%s: another event: %v", name, r)
		}
		if r, code := send(numbered(3, a, b)); code != connect.CodeAborted {
			t.Errorf("%s: a group of which only the first number was used: %v, %v", name, r, code)
		}
	}
	if now, _ := k.log.Head(); now != head || log.Outcome(rejected.Outcome) != log.OutcomeRejected {
		t.Errorf("%d new revisions; the first event: %v", now-head, rejected)
	}
}
