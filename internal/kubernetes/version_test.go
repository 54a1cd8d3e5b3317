package kubernetes

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The log has these objects without their manifests. A new pod must still wait for the newest version, and no longer.
func TestLargePolicies(t *testing.T) {
	list := func(n int, item func(i int) any) (out []any) {
		for i := range n {
			out = append(out, item(i))
		}
		return out
	}
	cidr := func(i, last int) string { return fmt.Sprintf("100.%d.%d.%d/32", 100+i>>8, i&255, last) }
	for resource, version := range map[string]func(last int) *unstructured.Unstructured{
		"ciliumcidrgroups": func(last int) *unstructured.Unstructured {
			return &unstructured.Unstructured{Object: map[string]any{
				"apiVersion": "cilium.io/v2", "kind": "CiliumCIDRGroup", "metadata": map[string]any{"name": "full", "uid": "uid"},
				"spec": map[string]any{"externalCIDRs": list(32768, func(i int) any { return cidr(i, last) })},
			}}
		},
		"networkpolicies": func(last int) *unstructured.Unstructured {
			return networkPolicy("full", map[string]any{"podSelector": map[string]any{}, "ingress": list(4096, func(i int) any {
				return map[string]any{"from": []any{map[string]any{"ipBlock": map[string]any{"cidr": cidr(i, last)}}}, "ports": []any{
					map[string]any{"port": "an-http-port", "protocol": "TCP"},
				}}
			})})
		},
	} {
		s := newStation(t)
		s.BlocksMatchPods = true
		s.list("namespaces", &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}})
		for _, o := range []*unstructured.Unstructured{version(200), version(201)} {
			parsed, err := policyOf(o, testlog.Cluster)
			if err != nil {
				t.Fatal(err)
			}
			now := current{policies: map[policy.Ref]*eventpb.PolicySet{parsed.Policy.Ref: parsed.Policy.Set}}
			if now.lacks(s.log.View(), "shop") == nil {
				t.Errorf("%s: a pod does not wait", resource)
			}
			s.list(resource, o)
			if err := now.lacks(s.log.View(), "shop"); err != nil {
				t.Fatal(err)
			}
			if p, _ := s.log.View().Policy(parsed.Policy.Ref); p.Set.Manifest != "" {
				t.Errorf("%s: the log has the manifest", resource)
			}
		}
	}
}
