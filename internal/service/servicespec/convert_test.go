package servicespec

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestALoopbackIngressIsLeftOut(t *testing.T) {
	t.Parallel()
	const text = `{"spec": {"type": "LoadBalancer"}, "status": {"loadBalancer": {"ingress": [{"ip": "127.0.0.1"}, {"ip": "192.0.2.1"}]}}}`
	var s Service
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		t.Fatal(err)
	}
	set, err := FromKubernetes(&s)
	if diff := cmp.Diff([][]byte{{192, 0, 2, 1}}, set.GetLoadBalancerIps()); err != nil || diff != "" {
		t.Errorf("error %v; the addresses (-want +got):\n%s", err, diff)
	}
}

func TestASliceOfAnImpossibleServiceIsNotNeeded(t *testing.T) {
	t.Parallel()
	slice := &EndpointSlice{AddressType: "IPv4", Metadata: Metadata{Labels: map[string]string{labelServiceName: "My_Service"}}}
	if list, err := SliceFromKubernetes(slice); list != nil || err != nil {
		t.Errorf("got %v, %v", list, err)
	}
}
