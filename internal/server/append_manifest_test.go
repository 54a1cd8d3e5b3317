package server

import (
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/log/eventpb"
)

func TestLargeManifestSaysHowFarItGot(t *testing.T) {
	k := newKit(t)
	var text strings.Builder
	for i := range changes.MaxGroupEvents + 1 { // the last one has a name that the state rejects
		name := fmt.Sprint("s", i)
		if i == changes.MaxGroupEvents {
			name = "Not_A_Name"
		}
		fmt.Fprintf(&text, `{"apiVersion": "v1", "kind": "Service", "metadata": {"name": %q}, "spec": {"clusterIP": "None"}}`, name)
	}
	_, err := k.Services.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: text.String()}))
	if err == nil || !strings.Contains(err.Error(), "its first 4096 of 4097 changes are applied") {
		t.Error(err)
	}
}

func TestValidateKnowsTheSizeOfMaps(t *testing.T) {
	k := newKit(t)
	k.endpoint(t, "web", "web", "10.244.0.9", 9)
	text := "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a}, spec: {podSelector: {}, ingress: [{ports: ["
	for port := range 200 {
		text += fmt.Sprintf("{port: %d}, ", 2*port+1)
	}
	text += "]}]}}"
	_, refused := k.Policies.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: text}))
	codeIs(t, refused, connect.CodeFailedPrecondition)
	resp, err := k.Policies.Validate(t.Context(), connect.NewRequest(&varvev1.ValidatePolicyRequest{Manifest: text}))
	onlyOneError := err == nil && len(resp.Msg.Valid) == 0 && len(resp.Msg.Errors) == 1
	if !onlyOneError || resp.Msg.Errors[0].Problem != apierr.As(refused).Message() {
		t.Errorf("%v, %v; apply said %v", resp, err, refused)
	}
}

// The answer to an append has no warnings, so it cannot pass over an object.
func TestEventWithOtherObjectsIsRefused(t *testing.T) {
	k := newKit(t)
	_, err := k.Log.Append(t.Context(),
		connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{Payload: &eventpb.Event_PolicySet{PolicySet: &eventpb.PolicySet{
			Manifest: "{apiVersion: v1, kind: Secret}\n---\n" +
				"{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a}, spec: {podSelector: {}}}",
		}}}}}))
	codeIs(t, err, connect.CodeInvalidArgument)
}
