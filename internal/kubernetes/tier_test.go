package kubernetes

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/varve-net/varve/policy"
)

func clusterPolicy(t *testing.T, name, spec string) *unstructured.Unstructured {
	t.Helper()
	o := manifestOf(t, tierGroup+"/v1beta1", "ClusterNetworkPolicy", name, "spec: {tier: Admin, priority: 1, "+spec+"}")
	o.SetNamespace("")
	return o
}

func TestTiersSelectSinglePods(t *testing.T) {
	t.Parallel()
	s := newStation(t)
	var members []any
	for _, name := range []string{"db-0", "db-1", "db-2"} {
		members = append(members, pod(name, name, map[string]string{podName: name}))
	}
	s.list(podsName, members...)
	selecting := func(labels string) string { return "{pods: {podSelector: {matchLabels: {" + labels + "}}}}" }
	s.list(clusterPolicies.Resource, clusterPolicy(t, "p", "subject: "+selecting(podName+": db-0")+
		", egress: [{action: Deny, to: ["+selecting(podName+": db-1")+", "+
		selecting("kubernetes.io/hostname: n1")+", {nodes: {matchLabels: {kubernetes.io/os: linux}}}]}]"))
	for name, want := range map[string]string{"db-0": "db-0", "db-1": "db-1", "db-2": ""} {
		if got := s.workload(name).Labels[podName]; got != want {
			t.Errorf("pod %s has the label %q, want %q", name, got, want)
		}
	}
	doubts := s.sources[clusterPolicies.Resource].wanted("p").object.doubts
	if len(doubts) != 1 || doubts[0].unless != "kubernetes.io/hostname" {
		t.Errorf("the doubts are %v, want one about the pods' label kubernetes.io/hostname", doubts)
	}
}

func TestNodePeersFollowTheStatusOfNodes(t *testing.T) {
	t.Parallel()
	s := newStation(t)
	setNode := func(role, address string) {
		s.outerAt = time.Time{}
		s.list(nodesName, &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "far", Labels: map[string]string{"role": role}},
			Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeExternalIP, Address: address}}},
		})
	}
	want := func(ranges string) {
		t.Helper()
		p, _ := s.log.View().Policy(policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: "shop", Name: "p"})
		var got []string
		for _, peer := range p.Set.Specs[0].IngressDeny[0].Peers[1:] {
			got = append(got, peer.GetCidr().GetPrefix())
		}
		if strings.Join(got, " ") != ranges {
			t.Errorf("the rule has the ranges %q, want %q", got, ranges)
		}
	}
	object := ciliumPolicy(t, "p", `endpointSelector: {}, ingressDeny: [{fromNodes: [{matchLabels: {role: edge}}]}]`)
	s.list("ciliumnetworkpolicies", object)
	setNode("edge", "2001:db8::1")
	want("2001:db8::1/128")

	// A new follower lists the policies before the Nodes.
	head := s.log.View().Revision()
	s.outer, s.sources[nodesName].listed = nil, false
	s.list("ciliumnetworkpolicies", object)
	setNode("edge", "2001:db8::1")
	if now := s.log.View().Revision(); now != head {
		t.Errorf("%d events were appended, although nothing has changed", now-head)
	}
	setNode("inner", "2001:db8::1")
	want("")
}
