package plan

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// shared is a service at the external address of s1, with a port of its own.
func shared(n int, spec string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: s%d},
 spec: {type: LoadBalancer, clusterIP: 10.96.0.%[1]d, externalIPs: [10.98.0.1], ports: [{port: 8%[1]d}], %s}}`, n, spec)
}

// backends gives a service one backend for each "NODE" or "NODE ending".
func backends(n int, all ...string) string {
	var endpoints []string
	for i, text := range all {
		node, ending := strings.CutSuffix(text, " ending")
		endpoints = append(endpoints, fmt.Sprintf("{addresses: [10.7.%s.%d], nodeName: %s, "+
			"conditions: {ready: %t, serving: true, terminating: %t}}", node[1:], i+1, node, !ending, ending))
	}
	return fmt.Sprintf(
		`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: s%d, labels: {kubernetes.io/service-name: s%[1]d}},
 addressType: IPv4, ports: [{port: 80}], endpoints: [%s]}`, n, strings.Join(endpoints, ", "))
}

func (c cluster) assess(found *eventpb.NodeAssessed) {
	c.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeAssessed{NodeAssessed: found}})
}

func (c cluster) cordon(node string) {
	c.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeLabelled{
		NodeLabelled: &eventpb.NodeLabelled{Name: node, Labels: map[string]string{"node.kubernetes.io/unschedulable": ""}},
	}})
}

func announcing(t *testing.T, manifests ...string) cluster {
	two := config("two", "nodeSelector: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1, n2]}]}, "+instance)
	return newCluster(t, append([]string{two, onlyIPv4, advertise(addresses("ExternalIP"))}, manifests...)...)
}

func TestWhoAnnounces(t *testing.T) {
	const of1 = " of default/s1"
	leaves := func(node string) func(cluster) {
		return func(c cluster) { c.assess(&eventpb.NodeAssessed{Name: node, Leaving: true}) }
	}
	cordonsN1 := func(c cluster) { c.cordon("n1") }
	for name, c := range map[string]struct {
		manifests []string
		events    []func(cluster)
		want      string
	}{
		"Cluster":               {[]string{balancer(1, "")}, nil, "n1 n2"},
		"Local":                 {[]string{balancer(1, local), backends(1, "n2")}, nil, "n2"},
		"the last backend ends": {[]string{balancer(1, local), backends(1, "n1 ending")}, nil, "n1"},
		"another backend is ready": {
			[]string{balancer(1, local), backends(1, "n1 ending", "n2")}, nil, "n2; node n1 has only terminating backends" + of1,
		},
		"ready on a node without it": {[]string{balancer(1, local), backends(1, "n1 ending", "n3")}, nil, "n1"},
		"shared":                     {[]string{balancer(1, local), backends(1, "n1", "n2"), shared(2, local), backends(2, "n2")}, nil, "n2"},
		"shared with an idle one":    {[]string{balancer(1, local), backends(1, "n1"), shared(2, local)}, nil, "n1"},
		"shared, and nobody has all": {[]string{balancer(1, local), backends(1, "n1"), shared(2, local), backends(2, "n2")}, nil, "n1"},
		"shared with Cluster":        {[]string{balancer(1, ""), shared(2, local), backends(2, "n2")}, nil, "n2"},
		"cordoned":                   {[]string{balancer(1, "")}, []func(cluster){cordonsN1}, "n2; node n1 is cordoned"},
		"cordoned with a backend":    {[]string{balancer(1, local), backends(1, "n1", "n2")}, []func(cluster){cordonsN1}, "n1 n2"},
		"cordoned, and one leaves": {
			[]string{balancer(1, "")}, []func(cluster){cordonsN1, leaves("n2")}, "n1; node n2 hands its addresses over",
		},
		"excluded, and the other is dead": {[]string{balancer(1, "")}, []func(cluster){func(c cluster) {
			c.exclude("n1", true)
			c.assess(&eventpb.NodeAssessed{Name: "n2", Dead: true})
		}}, "n1; node n2 does not answer"},
		"all leave": {[]string{balancer(1, "")}, []func(cluster){leaves("n1"), leaves("n2")}, "n1 n2"},
		"the other has no session": {[]string{balancer(1, "")}, []func(cluster){cordonsN1, func(c cluster) {
			c.assess(&eventpb.NodeAssessed{Name: "n2", NoSession: true})
		}}, "n1; node n2 has no known BGP session"},
		"dead": {[]string{balancer(1, "")}, []func(cluster){func(c cluster) { c.assess(&eventpb.NodeAssessed{Name: "n1", Dead: true}) }},
			"n2; node n1 does not answer"},
		"stale": {[]string{balancer(1, "")}, []func(cluster){func(c cluster) {
			c.assess(&eventpb.NodeAssessed{Name: "n1", Stale: []string{"10.98.0.0/24"}, StaleReason: "is wrong"})
		}}, "n2; node n1 does not follow the log, and is wrong"},
	} {
		w := announcing(t, c.manifests...)
		for _, event := range c.events {
			event(w)
		}
		view, addr := w.state.View(), netip.MustParseAddr("10.98.0.1")
		x, _ := view.Service(fsm.ServiceRef{Namespace: "default", Name: "s1"})
		nodes, withheld := Advertisers(view, x, addr)
		var names []string
		for _, n := range nodes {
			names = append(names, n.Name)
		}
		if got := strings.Join(append([]string{strings.Join(names, " ")}, slices.Sorted(maps.Values(withheld))...), "; "); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
		for _, node := range []string{"n1", "n2"} {
			has := Of(view, node).servicePrefixes()[netip.PrefixFrom(addr, 32)]
			if has != (slices.Contains(names, node) || view.Condition(node).NoSession) {
				t.Errorf("%s: the plan of %s has the route: %t", name, node, has)
			}
		}
	}
}

func TestStale(t *testing.T) {
	const first = "[10.98.0.1/32] "
	for name, c := range map[string]struct {
		policy string
		then   []string
		change string
		others []string
		want   string
	}{
		"a further backend": {"", []string{"n2"}, backends(1, "n2", "n3"), []string{"n2"}, "[] "},
		"a replaced backend": {"", []string{"n2"}, backends(1, "n3"), []string{"n2"},
			first + "sends clients of default/s1 to 10.7.2.1:80, which gets none any more"},
		"a backend ends": {"", []string{"n2", "n3"}, backends(1, "n2 ending", "n3"),
			[]string{"n2"}, first + "sends clients of default/s1 to 10.7.2.1:80, which gets none any more"},
		"the last backend ends": {"", []string{"n2"}, backends(1, "n2 ending"), []string{"n2"}, "[] "},
		"the first backend":     {"", nil, backends(1, "n2"), []string{"n2"}, first + "knows no backend of default/s1"},
		"no other node is well": {
			"", []string{"n2"}, backends(1, "n3"), []string{"n3"}, "[] sends clients of default/s1 to 10.7.2.1:80, which gets none any more",
		},
		"Local, on another node":  {local, []string{"n1", "n2"}, backends(1, "n1", "n3"), []string{"n2"}, "[] "},
		"Local, its backend goes": {local, []string{"n1"}, backends(1, "n2"), []string{"n2"}, first + "should no longer announce 10.98.0.1/32"},
		"fewer clients": {"", []string{"n2"}, balancer(1, "loadBalancerSourceRanges: [192.0.2.0/24]"),
			[]string{"n2"}, first + "has an old version of default/s1"},
		"the address is shared": {"", []string{"n2"}, shared(2, ""), []string{"n2"}, first + "does not know default/s2"},
		"another service":       {"", []string{"n2"}, balancer(2, ""), []string{"n2"}, "[10.98.0.2/32] does not know default/s2"},
		"no advertisement": {
			"", []string{"n2"}, advertise("advertisementType: PodCIDR"), nil, first + "should no longer announce 10.98.0.1/32",
		},
	} {
		w := announcing(t, balancer(1, c.policy), backends(1, c.then...))
		then := w.state.View()
		w.apply(c.change)
		for range 2 { // the second time, the log has the result
			prefixes, reason, wrong := Stale(then, w.state.View(), "n1", c.others)
			if got := fmt.Sprint(prefixes, " ", reason, wrong); got != c.want {
				t.Errorf("%s: %q, want %q", name, got, c.want)
			}
			w.assess(fsm.Condition{Node: "n1", Stale: prefixes}.PB())
		}
	}
}
