package kubernetes

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log/eventpb"
)

func TestAStoredPolicyKeepsItsOwnServicesUntilItChanges(t *testing.T) {
	t.Parallel()
	read := func(rest string) *eventpb.PolicySet {
		const spec = "endpointSelector: {}, egress: [{toServices: [{k8sService: {serviceName: db}}]}]"
		parsed, err := policyOf(ciliumPolicy(t, "web", spec+rest), "")
		if err != nil {
			t.Fatal(err)
		}
		return parsed.Policy.Set
	}
	wanted := read("")
	stored := proto.CloneOf(wanted)
	stored.Specs[0].Egress[0].Peers[0].GetService().Namespace = wanted.Ref.Namespace
	if !new(Follower).keepsVersion(stored, wanted) {
		t.Error("an upgrade opens the Services of other namespaces")
	}
	if new(Follower).keepsVersion(stored, read(", description: changed")) {
		t.Error("a changed policy keeps its old version")
	}
	if recorder := (&Follower{sight: new(sight)}); recorder.keepsVersion(stored, wanted) {
		t.Error("a recorder keeps a meaning that Cilium does not have")
	}
}
