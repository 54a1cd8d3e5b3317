package gencluster

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// Dimension is one way in which a cluster grows. Its items are numbered from 0.
type Dimension struct {
	Name string
	// Manifest returns the policies that change when the items from first to end-1 are added to those before them. It is
	// nil if the items are no part of policies.
	Manifest func(first, end int) string
	// Add adds these items, if Manifest is nil.
	Add func(g *Cluster, first, end int) error
}

// Base returns the cluster that a [Dimension] starts from: one pod on [Node], and three elsewhere.
func Base() (*Cluster, error) { return New(Config{Namespaces: 1, Pods: 4, LocalPods: 1, Nodes: 2}) }

// Grow adds the items from first to end-1.
func (d Dimension) Grow(g *Cluster, first, end int) error {
	if d.Manifest != nil {
		return g.SetPolicies(d.Manifest(first, end))
	}
	return d.Add(g, first, end)
}

// Dimensions returns all of them. Every policy selects the pod on [Node].
func Dimensions() []Dimension {
	const api = "[{matchLabels: {tier: api}}]"
	port := func(i int) string { return fmt.Sprintf(`{ports: [{port: "%d", protocol: TCP}]}`, 1000+2*i) }
	rule := func(i int) string { return fmt.Sprintf("{fromEndpoints: %s, toPorts: [%s]}", api, port(i)) }
	return []Dimension{
		{Name: "policies", Manifest: manifest(1, "ingress: [%s]", rule)},
		{Name: "rules", Manifest: manifest(perPolicy, "ingress: [%s]", rule)},
		{Name: "ports", Manifest: manifest(perPolicy, "ingress: [{fromEndpoints: "+api+", toPorts: [%s]}]", port)},
		{Name: "ranges", Manifest: manifest(perPolicy, "egress: [{toCIDR: [%s], toPorts: ["+port(0)+"]}]", func(i int) string {
			return fmt.Sprintf("100.%d.%d.0/24", i>>8, i&255)
		})},
		{Name: "ranges of a group", Manifest: groupManifest},
		{Name: "names", Manifest: manifest(perPolicy,
			`egress: [{toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchPattern: "*"}]}}]}, %s]`, func(i int) string {
				return fmt.Sprintf("{toFQDNs: [{matchName: n%d.example.com}], toPorts: [%s]}", i, port(0))
			})},
		{Name: "identities", Add: each(func(g *Cluster, i int) error { return g.AddPod(0, 100+i, nodeName(1)) })},
		{Name: "services", Add: each(func(g *Cluster, i int) error { return g.AddService(i, 1, false) })},
		{Name: "backends", Add: addBackends},
		{Name: "nodes", Add: each(addNode)},
	}
}

// perPolicy is how many items share a policy. It is below all limits of a policy.
const perPolicy = 2500

// manifest returns a [Dimension.Manifest] that puts size items into each policy. spec has a %s for their list.
func manifest(size int, spec string, item func(i int) string) func(first, end int) string {
	return func(first, end int) string {
		var b strings.Builder
		for from := first / size * size; from < end; from += size {
			var items []string
			for i := from; i < min(from+size, end); i++ {
				items = append(items, item(i))
			}
			fmt.Fprintf(&b,
				"--- {apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p%d, namespace: %s}, spec: {endpointSelector: {}, %s}}\n",
				from/size, namespace(0), fmt.Sprintf(spec, strings.Join(items, ", ")))
		}
		return b.String()
	}
}

// groupManifest returns a CiliumCIDRGroup with all ranges before end, and at first a policy that uses it.
func groupManifest(first, end int) string {
	var b strings.Builder
	b.WriteString("{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: many}, spec: {externalCIDRs: [")
	for i := range end {
		fmt.Fprintf(&b, "100.%d.%d.0/24, ", i>>8, i&255)
	}
	b.WriteString("]}}\n")
	if first == 0 {
		b.WriteString(manifest(1, "egress: [{toCIDRSet: [%s]}]", func(int) string { return "{cidrGroupRef: many}" })(0, 1))
	}
	return b.String()
}

func each(add func(g *Cluster, i int) error) func(*Cluster, int, int) error {
	return func(g *Cluster, first, end int) error {
		for i := first; i < end; i++ {
			if err := add(g, i); err != nil {
				return err
			}
		}
		return nil
	}
}

// addBackends adds backends to one service.
func addBackends(g *Cluster, first, end int) (err error) {
	if first == 0 {
		err = g.AddService(0, 0, false)
	}
	for list := first / listed; list*listed < end && err == nil; list++ {
		err = g.Backends(0, list, min(listed, end-list*listed))
	}
	return err
}

// addNode adds a node with a range, which the tunnel reaches.
func addNode(g *Cluster, i int) error {
	name, addresses := fmt.Sprint("more", i), [][]byte{{100, 64, byte(i >> 8), byte(i)}}
	return g.fact(name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{
		Name: name, Addresses: addresses, TunnelAddresses: addresses, EndpointCidrs: []string{fmt.Sprintf("10.%d.%d.0/24", 128+i>>8, i&255)},
	}}})
}
