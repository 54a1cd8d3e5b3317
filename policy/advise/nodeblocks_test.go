package advise

import (
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

func TestOnlyEvidentBlocksAreFound(t *testing.T) {
	state := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	for _, n := range []byte{1, 2} {
		name := string('a' + n)
		w.Node(name, testevent.Node(name, func(j *eventpb.NodeJoined) {
			j.Addresses = [][]byte{{10, 0, 0, n}, {10, 244, n, 1}, {0xfd, 15: n}}
			j.EndpointCidrs = []string{"10.244." + string('0'+n) + ".0/24"}
		}))
	}
	off := NewNodeBlockFinder(state.View())
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: &eventpb.PolicyConfigured{CidrsMatchNodes: true}}})
	on := NewNodeBlockFinder(state.View())
	for rules, evident := range map[string]bool{
		"egress: [{toCIDR: [10.0.0.2/32]}]":                                       true,
		"egress: [{toCIDR: ['fd00::/64']}]":                                       true,
		"ingress: [{fromCIDR: [10.0.0.0/24]}]":                                    true,
		"egressDeny: [{toCIDR: [10.0.0.0/24]}]":                                   true,
		"egress: [{toCIDR: [0.0.0.0/0], toPorts: [{ports: [{port: '6443'}]}]}]":   true,
		"egress: [{toCIDR: [0.0.0.0/0], toPorts: [{ports: [{port: '443'}]}]}]":    false,
		"egress: [{toCIDR: [0.0.0.0/0]}]":                                         false,
		"egress: [{toCIDR: [10.0.1.0/24]}]":                                       false,
		"egress: [{toCIDR: [10.244.0.0/16]}]":                                     false,
		"egress: [{toCIDRSet: [{cidr: 10.0.0.0/24, except: [10.0.0.0/30]}]}]":     false,
		"egress: [{toCIDR: [10.0.0.0/24]}, {toEntities: [kube-apiserver]}]":       false,
		"egress: [{toCIDR: [10.0.0.0/24]}], ingress: [{fromEntities: [cluster]}]": true,
	} {
		manifest := "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: a}, spec: {endpointSelector: {}, " + rules + "}}"
		policies, _, err := policy.Parse("test", []byte(manifest), policy.Options{Cluster: "default"})
		if err != nil {
			t.Fatal(err)
		}
		if found := off.In(policies[0]); (len(found) > 0) != evident {
			t.Errorf("%s: found %v, want some: %t", rules, found, evident)
		}
		if found := on.In(policies[0]); len(found) > 0 {
			t.Errorf("%s: found %v, although CIDRs match nodes", rules, found)
		}
	}
}
