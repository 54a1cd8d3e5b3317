//go:build apiserver

package kubernetes

import (
	"fmt"
	"testing"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/fsm"
)

func TestAddressesOfAnAPIServer(t *testing.T) {
	s := newAPIServer(t)
	c, ctx := s.client(), t.Context()
	s.await("the family of the ServiceCIDR", func() bool {
		addrs, _ := c.ServiceFamilies(ctx, "n1")
		return fmt.Sprint(addrs) == "[10.96.0.0]"
	})
	s.apply(c, schema.GroupVersionResource{Version: "v1", Resource: "nodes"},
		`{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}, `+
			`"status": {"addresses": [{"type": "InternalIP", "address": "fd00::1"}]}}`)
	s.await("the families of the Node and the Service", func() bool {
		addrs, _ := c.familiesWithoutServiceCIDR(ctx, "n1")
		return fmt.Sprint(addrs) == "[fd00::1 10.96.0.1]"
	})

	var refs []fsm.EndpointRef
	for _, name := range []string{"pending", "running"} {
		refs = append(refs, fsm.EndpointRef{Namespace: defaultNS, Name: name})
		s.apply(c, pods, fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "default", "name": %q},
			"spec": {"nodeName": "n1", "containers": [{"name": "main", "image": "main"}]}}`, name))
	}
	status := []byte(`{"status": {"podIP": "10.9.0.2", "podIPs": [{"ip": "10.9.0.2"}, {"ip": "fd00:9::2"}]}}`)
	err := c.core.Patch(types.MergePatchType).Namespace(defaultNS).Resource("pods").
		Name("running").SubResource("status").Body(status).Do(ctx).Error()
	if err != nil {
		t.Fatal(err)
	}
	for _, refs := range [][]fsm.EndpointRef{nil, append(refs, fsm.EndpointRef{Namespace: defaultNS, Name: "gone"})} {
		found, err := c.LocatePods(ctx, refs, refs == nil)
		if err != nil || len(found) != 1 || fmt.Sprint(found[0].Node, found[0].Addresses) != "n1[10.9.0.2 fd00:9::2]" {
			t.Errorf("%v: found %v, error %v", refs, found, err)
		}
	}
}
