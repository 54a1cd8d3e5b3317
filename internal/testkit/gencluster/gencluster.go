// Package gencluster makes the State of a cluster of a given size, for benchmarks. The same size always gives
// the same events.
package gencluster

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Node is the node whose tables benchmarks use.
const Node = "node00"

// Config is the size of a cluster.
type Config struct {
	Namespaces int
	Pods       int // in each namespace; each pod has its own identity
	LocalPods  int // pods on Node, spread over the first namespaces
	Nodes      int
}

// Typical returns a cluster with 10,000 pods, each with its own identity, and 1,000 policies. 110 of the pods
// are on Node.
func Typical() Config { return Config{Namespaces: 500, Pods: 20, LocalPods: 110, Nodes: 100} }

// Cluster is a State to which more can be added.
type Cluster struct {
	State *fsm.State
	pods  int
}

var tiers = []string{"web", "api", "db", "job"}

// New makes a cluster. Each namespace has pods of four tiers, and policies: only namespaces of the same team
// can connect to it, each tier can connect to the next one, and all can connect to DNS, to a team's databases
// and to an address range outside.
func New(c Config) (*Cluster, error) {
	g := &Cluster{State: fsm.New("default")}
	for n := range c.Nodes {
		err := g.fact(nodeName(n), &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{
			Name: nodeName(n), Addresses: [][]byte{{192, 168, byte(n >> 8), byte(n)}},
		}}})
		if err != nil {
			return nil, err
		}
	}
	local := 0
	for pod := range c.Pods {
		for ns := range c.Namespaces {
			if pod == 0 {
				if err := g.Relabel(ns, map[string]string{"team": team(ns)}); err != nil {
					return nil, err
				}
			}
			node := nodeName(1 + (ns*c.Pods+pod)%(c.Nodes-1))
			if local < c.LocalPods {
				node, local = Node, local+1
			}
			if err := g.AddPod(ns, pod, node); err != nil {
				return nil, err
			}
		}
	}
	for ns := range c.Namespaces {
		if err := g.SetPolicies(policies(ns)); err != nil {
			return nil, err
		}
	}
	return g, nil
}

func nodeName(n int) string  { return fmt.Sprintf("node%02d", n) }
func namespace(n int) string { return fmt.Sprintf("ns%03d", n) }
func team(ns int) string     { return fmt.Sprintf("team%d", ns%7) }

func (g *Cluster) apply(role eventpb.Role, node string, e *eventpb.Event) error {
	e.Actor = &eventpb.Actor{Role: role, Name: "gen"}
	e.Origin = &eventpb.Origin{Cluster: "default", Node: node}
	var err error
	if e.Stream, err = log.StreamOf(e); err != nil {
		return err
	}
	b, err := log.Marshal(e)
	if err != nil {
		return err
	}
	_, r, err := g.State.Apply(b)
	if err == nil && r.Outcome != log.OutcomeApplied {
		err = fmt.Errorf("%s: outcome %d: %s", e.Stream, r.Outcome, r.Reason)
	}
	return err
}

func (g *Cluster) admin(e *eventpb.Event) error {
	return g.apply(eventpb.Role_ROLE_ADMIN, Node, e)
}

func (g *Cluster) fact(node string, e *eventpb.Event) error {
	return g.apply(eventpb.Role_ROLE_NODE, node, e)
}

// Relabel sets the labels of a namespace.
func (g *Cluster) Relabel(ns int, labels map[string]string) error {
	return g.admin(&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: namespace(ns), Labels: labels}}})
}

// AddPod adds a pod with its own labels, and so its own identity. The pod's number decides its tier.
func (g *Cluster) AddPod(ns, pod int, node string) error {
	g.pods++
	addr := binary.BigEndian.AppendUint32(nil, 10<<24|uint32(g.pods))
	return g.fact(node, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
		Ref:  &eventpb.EndpointRef{Namespace: namespace(ns), Name: fmt.Sprintf("pod%d", pod)},
		Node: node, Incarnation: uint64(g.pods), Addresses: [][]byte{addr}, Mac: []byte{2, 0, addr[0], addr[1], addr[2], addr[3]},
		Labels:     map[string]string{"tier": tiers[pod%len(tiers)], "version": fmt.Sprintf("v%d", pod%3), "pod": fmt.Sprintf("pod%d", pod)},
		NamedPorts: []*eventpb.NamedPort{{Name: "http", Protocol: 6, Port: 8080 + uint32(pod%2)}},
	}}})
}

// SetPolicies applies the policies of a YAML text.
func (g *Cluster) SetPolicies(yaml string) error {
	policies, _, err := policy.Parse("generated", []byte(yaml), policy.Options{})
	if err != nil {
		return err
	}
	return g.SetParsed(policies)
}

// SetParsed applies policies.
func (g *Cluster) SetParsed(policies []*policy.Policy) error {
	for _, p := range policies {
		if err := g.admin(&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: policy.StoredPolicy(p.Set)}}); err != nil {
			return err
		}
	}
	return nil
}

func policies(ns int) string {
	return fmt.Sprintf(`apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: tiers, namespace: %[1]s}
spec:
  endpointSelector: {matchExpressions: [{key: tier, operator: In, values: [api, db]}]}
  ingress:
  - fromEndpoints: [{matchLabels: {tier: web}}]
    toPorts: [{ports: [{port: http, protocol: TCP}]}]
  - fromEndpoints: [{matchLabels: {tier: api}}]
    toPorts: [{ports: [{port: "5432", protocol: TCP}]}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: team, namespace: %[1]s}
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
  ingress:
  - from: [{namespaceSelector: {matchLabels: {team: %[2]s}}}]
    ports: [{port: 9090}, {port: 30000, endPort: 32767}]
  egress:
  - to: [{podSelector: {}}]
  - to: [{namespaceSelector: {matchLabels: {team: team0}}, podSelector: {matchLabels: {tier: db}}}]
    ports: [{port: 53, protocol: UDP}, {port: 53}]
  - to: [{ipBlock: {cidr: 203.%[3]d.0.0/16, except: [203.%[3]d.7.0/24]}}]
`, namespace(ns), team(ns), ns%200)
}

// OnePolicy returns a policy of a namespace that allows two tiers on a port that no other policy uses.
func OnePolicy(ns, n int) string {
	return fmt.Sprintf(`apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: extra, namespace: %s}
spec:
  endpointSelector: {}
  ingress:
  - fromEndpoints: [{matchLabels: {tier: web}}, {matchLabels: {tier: job, version: v1}}]
    toPorts: [{ports: [{port: "%d", protocol: TCP}]}]
`, namespace(ns), 1000+n)
}

// Adversary returns expensive policies that select all pods: one for each of count selectors, and one that
// allows the whole cluster on 40 ports.
func Adversary(count int) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, `---
apiVersion: cilium.io/v2
kind: CiliumClusterwideNetworkPolicy
metadata: {name: adversary%d}
spec:
  endpointSelector: {}
  ingress:
  - fromEndpoints: [{matchLabels: {pod: pod%d, k8s:io.kubernetes.pod.namespace: %s}}]
    toPorts: [{ports: [{port: "%d", protocol: TCP}]}]
`, i, i/50%20, namespace(i%50), 2000+i)
	}
	b.WriteString(`---
apiVersion: cilium.io/v2
kind: CiliumClusterwideNetworkPolicy
metadata: {name: adversary-cluster}
spec:
  endpointSelector: {}
  ingress:
  - fromEntities: [cluster]
    toPorts:
`)
	for i := range 40 {
		fmt.Fprintf(&b, "    - {ports: [{port: \"%d\", protocol: TCP}]}\n", 5000+2*i)
	}
	return b.String()
}
