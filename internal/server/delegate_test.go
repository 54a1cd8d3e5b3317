package server

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

func shopScope() *eventpb.Scope {
	return &eventpb.Scope{Namespaces: []string{"shop", "default"}, Streams: []string{"deploy/shop"}}
}

func noteTo(stream, json string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: json}}}
}

func appendRequest(events ...*eventpb.Event) *connect.Request[varvev1.AppendRequest] {
	return connect.NewRequest(&varvev1.AppendRequest{Events: events})
}

func setEvent(set *eventpb.PolicySet) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: set}}
}

func guardIn(namespace string) string {
	return "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: guard, namespace: " + namespace +
		"}, spec: {endpointSelector: {}, ingress: [{fromEntities: [cluster]}]}}"
}

// rulesOf returns a policy without its manifest, as a program may send it.
func rulesOf(t *testing.T, manifest string, change func(*eventpb.PolicySet)) *eventpb.Event {
	t.Helper()
	policies, _, err := policy.Parse("test", []byte(manifest), policy.Options{Cluster: testCluster})
	if err != nil {
		t.Fatal(err)
	}
	set := proto.CloneOf(policies[0].Set)
	set.Manifest = ""
	change(set)
	return setEvent(set)
}

func TestDelegateWritesOnlyItsScope(t *testing.T) {
	t.Parallel()
	k := newRemoteKit(t, newAuthority(t))
	k.endpoint(t, "w", "web", "10.1.0.2", 2)
	id, bundle := k.scoped(t, "ci", eventpb.Role_ROLE_DELEGATE, shopScope())
	c := k.as(t, bundle)
	if _, err := k.apply(t, guardIn("bank")); err != nil {
		t.Fatal(err)
	}
	apply := func(manifest string) error {
		_, err := c.Policies.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: manifest}))
		return err
	}
	remove := func(namespace string) error {
		ref := &eventpb.PolicyRef{Kind: policy.KindCiliumNetworkPolicy, Namespace: namespace, Name: "guard"}
		_, err := c.Policies.Delete(t.Context(), connect.NewRequest(&varvev1.DeletePolicyRequest{Ref: ref}))
		return err
	}
	raw := func(events ...*eventpb.Event) error {
		resp, err := c.Log.Append(t.Context(), appendRequest(events...))
		if err == nil && resp.Msg.Results[0].Outcome != varvev1.Outcome_OUTCOME_APPLIED {
			t.Errorf("recorded, but not applied: %v", resp.Msg)
		}
		return err
	}
	streamed := func(e *eventpb.Event) error {
		stream := c.Log.AppendStream(t.Context())
		defer stream.CloseResponse()
		defer stream.CloseRequest()
		if err := stream.Send(&varvev1.AppendStreamRequest{Groups: []*varvev1.AppendRequest{appendRequest(e).Msg}}); err != nil {
			return err
		}
		resp, err := stream.Receive()
		if err != nil {
			return err
		}
		if e := resp.Answers[0].Error; e != nil {
			return connect.NewError(connect.Code(e.Code), fmt.Errorf("%s", e.Message))
		}
		return nil
	}
	posing := noteTo("deploy/shop/web", "1")
	posing.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "anna"}
	for i, err := range []error{
		list(c), apply(guardIn("shop")), remove("shop"),
		raw(setEvent(&eventpb.PolicySet{Manifest: guardIn("shop")})), streamed(noteTo("deploy/shop", "1")),
		raw(&eventpb.Event{Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: "ci"}}}), raw(posing),
	} {
		if err != nil {
			t.Errorf("allowed call %d: %v", i, err)
		}
	}
	before := k.log.View().Revision()
	err := k.log.Read(t.Context(), before, before, func(r log.Record) error {
		e, err := log.Unmarshal(r.Event)
		want := (&eventpb.Actor{Role: eventpb.Role_ROLE_DELEGATE, Name: "tls:name=ci,id=" + id, Scope: shopScope()})
		if !proto.Equal(e.GetActor(), want) {
			t.Errorf("the actor is %v, want %v", e.GetActor(), want)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	wider := noteTo("deploy/bank", "1")
	wider.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_DELEGATE, Scope: &eventpb.Scope{Streams: []string{"deploy"}}}
	_, reverted := c.Snapshots.Revert(t.Context(), connect.NewRequest(&varvev1.RevertRequest{Revision: uint64(before)}))
	for name, err := range map[string]error{
		"another namespace": apply(guardIn("shop-2")),
		"one of two":        apply(guardIn("default") + "\n---\n" + guardIn("shop-2")),
		"delete":            remove("bank"),
		"cluster-wide": apply(
			"{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: all}, spec: {endpointSelector: {}, ingress: [{}]}}",
		),
		"CIDR group": apply("{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: g}, spec: {externalCIDRs: [192.0.2.0/24]}}"),

		"namespace labels":     label(c, "sales"),
		"revert":               reverted,
		"a longer stream name": raw(noteTo("deploy/shop-2", "1")),
		"a validation": func() error {
			_, err := c.Policies.Validate(t.Context(), connect.NewRequest(&varvev1.ValidatePolicyRequest{Manifest: guardIn("elsewhere")}))
			return err
		}(),
		"a stream with dots": raw(noteTo("deploy/shop/../bank", "1")),
		"the stream above":   streamed(noteTo("deploy", "1")),
		"half of a group":    raw(noteTo("deploy/shop", "1"), noteTo("deploy/bank", "1")),
		"its own scope":      raw(wider),
	} {
		if connect.CodeOf(err) != connect.CodePermissionDenied ||
			!strings.Contains(err.Error(), "only policies in shop, default and notes in deploy/shop") {
			t.Errorf("%s: %v", name, err)
		}
	}
	many := manifest("many", "1000")
	for i := range 120 {
		many += fmt.Sprintf("  - toPorts: [{ports: [{port: \"%d\", protocol: TCP}]}]\n", 1002+2*i)
	}
	for want, e := range map[string]*eventpb.Event{
		"must require":     rulesOf(t, guardIn("bank"), func(s *eventpb.PolicySet) { s.Ref.Namespace = "shop" }),
		"selects_nodes":    rulesOf(t, guardIn("shop"), func(s *eventpb.PolicySet) { s.Specs[0].SelectsNodes = true }),
		"tier":             rulesOf(t, guardIn("shop"), func(s *eventpb.PolicySet) { s.Specs[0].Tier = eventpb.Tier_TIER_ADMIN }),
		"policy_set.uid":   rulesOf(t, guardIn("shop"), func(s *eventpb.PolicySet) { s.Uid = "1" }),
		"map policy: no r": setEvent(&eventpb.PolicySet{Manifest: many}),
	} {
		if err := raw(e); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	if now := k.log.View().Revision(); now != before {
		t.Errorf("refused calls made the log grow from revision %d to %d", before, now)
	}
}

func TestScopeIsInTheState(t *testing.T) {
	t.Parallel()
	k := newRemoteKit(t, newAuthority(t))
	for want, req := range map[string]*varvev1.CreateCertificateRequest{
		"at least one":    {Role: eventpb.Role_ROLE_DELEGATE},
		"only a delegate": {Role: eventpb.Role_ROLE_ADMIN, Scope: shopScope()},
		`"*"`:             {Role: eventpb.Role_ROLE_DELEGATE, Scope: &eventpb.Scope{Namespaces: []string{"*"}}},
		`"deploy/"`:       {Role: eventpb.Role_ROLE_DELEGATE, Scope: &eventpb.Scope{Streams: []string{"deploy/"}}},
		"at most 64":      {Role: eventpb.Role_ROLE_DELEGATE, Scope: &eventpb.Scope{Streams: slices.Repeat([]string{"a"}, 65)}},
	} {
		req.Name, req.PublicKey = "ci", newKey(t).Public()
		_, err := k.Certificates.Create(t.Context(), connect.NewRequest(req))
		if connect.CodeOf(err) != connect.CodeInvalidArgument || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %s", err, want)
		}
	}
	id, _ := k.scoped(t, "ci", eventpb.Role_ROLE_DELEGATE, shopScope())
	listed, err := k.Certificates.List(t.Context(), connect.NewRequest(&varvev1.ListCertificatesRequest{}))
	if err != nil || !proto.Equal(listed.Msg.Certificates[0].Scope, shopScope()) {
		t.Errorf("the list: %v, %v", listed, err)
	}
	var snapshot bytes.Buffer
	if err := k.log.View().WriteSnapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	restored, err := fsm.ReadSnapshot(&snapshot)
	if err != nil {
		t.Fatal(err)
	}
	if c, ok := restored.View().Credential(id); !ok || !proto.Equal(c.Scope, shopScope()) {
		t.Errorf("after a snapshot: %+v", c)
	}
}

// A node numbers the events of all its callers in its own session. If a delegate takes a number there, the event that
// gets it next counts as a repeat, and is lost.
func TestDelegateUsesOnlyItsOwnSessions(t *testing.T) {
	t.Parallel()
	k := newRemoteKit(t, newAuthority(t))
	_, bundle := k.scoped(t, "ci", eventpb.Role_ROLE_DELEGATE, shopScope())
	c := k.as(t, bundle)
	opening := func() *eventpb.Event {
		return &eventpb.Event{Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: "test"}}}
	}
	opened, err := k.server.wired().api.Writer.AppendAs(t.Context(), Actor{Role: eventpb.Role_ROLE_NODE, Name: "agent"}, opening())
	if err != nil {
		t.Fatal(err)
	}
	resp, err := c.Log.Append(t.Context(), appendRequest(opening()))
	if err != nil {
		t.Fatal(err)
	}
	ofNode, own := uint64(opened[0].Revision), resp.Msg.Results[0].Revision
	for _, tt := range []struct {
		session uint64
		want    varvev1.Outcome
	}{
		{own, varvev1.Outcome_OUTCOME_APPLIED},
		{own, varvev1.Outcome_OUTCOME_REPEAT},
		{ofNode, varvev1.Outcome_OUTCOME_EXPIRED},
		{own + 100, varvev1.Outcome_OUTCOME_EXPIRED},
	} {
		req := appendRequest(noteTo("deploy/shop", "1"))
		req.Msg.Session, req.Msg.SessionSeq = tt.session, 1
		resp, err := c.Log.Append(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		if got := resp.Msg.Results[0].Outcome; got != tt.want {
			t.Errorf("session %d: %v, want %v", tt.session, got, tt.want)
		}
	}
	forwarded := noteTo("deploy/bank", "1")
	forwarded.Session, forwarded.SessionSeq = ofNode, 1
	r, err := k.server.wired().api.Writer.AppendAs(t.Context(), Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "anna"}, forwarded)
	if err != nil || r[0].Outcome != log.OutcomeApplied {
		t.Errorf("an admin's event in the node's session: %+v, %v", r, err)
	}
}
