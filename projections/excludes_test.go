package projections

import (
	"fmt"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
)

// The endpoint's row says whether its ingress rules keep out a range. That changes no digest.
func TestExcludedRanges(t *testing.T) {
	for rules, want := range map[string]uint32{
		`ingressDeny: [{fromCIDR: [198.51.100.0/24]}]`:                          abi.PolicyExcludesIPv4,
		`ingressDeny: [{fromCIDR: ["2001:db8::/32"]}]`:                          abi.PolicyExcludesIPv6,
		`ingress: [{fromCIDRSet: [{cidr: 0.0.0.0/0, except: [10.0.0.0/8]}]}]`:   abi.PolicyExcludesIPv4,
		`ingress: [{fromCIDRSet: [{cidr: 10.0.0.0/8, except: [10.1.0.0/16]}]}]`: 0,
		`ingressDeny: [{fromCIDR: [0.0.0.0/0]}]`:                                0,
		`ingressDeny: [{fromEndpoints: [{matchLabels: {app: db}}]}]`:            0,
		`egressDeny: [{toCIDR: [198.51.100.0/24]}]`:                             0,
	} {
		c := newCluster(t)
		c.addNode("one", false)
		e := c.addPod("one", "web", "10.0.0.1")
		c.apply(fmt.Sprintf("{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: web}, spec: {endpointSelector: {}, %s}}",
			rules))
		row, _ := c.build().Endpoints.Get(EndpointKey{e.ID})
		if got := (row.Value.Ingress.Flags | row.Value.Egress.Flags) & excludesFlags; got != want {
			t.Errorf("%s: flags %#x, want %#x", rules, got, want)
		}
		released := row.Value
		released.Ingress.Flags &^= want
		if EndpointMap.hash(new([]byte), row.Key, row.Value) != EndpointMap.hash(new([]byte), row.Key, released) {
			t.Errorf("%s: the flags change the digest", rules)
		}
	}
}
