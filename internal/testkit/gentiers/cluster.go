// Package gentiers generates small clusters with manifests of all kinds, and random changes of them. For each
// connection it gives the verdict of package reference, so that tests can compare tables and packets with it.
package gentiers

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Nodes are the names of the nodes. The first one never leaves.
var Nodes = []string{"n1", "n2", "n3"}

var (
	namespaces = []string{"default", "other"}
	// localAddress is the address of a DNS cache on each node.
	localAddress = netip.MustParseAddr("169.254.20.10")
)

const namespaceNameLabel = "kubernetes.io/metadata.name"

// Cluster is a state, and the manifests of its policies.
type Cluster struct {
	State *fsm.State

	t         *rapid.T
	writer    testevent.Writer
	audit     bool // policies and pods may be in audit mode
	manifests map[policy.Ref][]byte
	created   uint64 // number of pods so far
}

// Draw returns a cluster with nodes, pods and policies.
func Draw(t *rapid.T) *Cluster {
	c := &Cluster{State: fsm.New("default"), t: t, audit: rapid.Bool().Draw(t, "audit mode"), manifests: map[policy.Ref][]byte{}}
	c.writer = testevent.Writer{T: t, Cluster: "default", State: c.State}
	for _, name := range namespaces {
		c.setNamespace(name)
	}
	for i := range Nodes {
		c.join(i)
	}
	for _, node := range []int{0, 0, 1, 1, 2} {
		c.setPod(node)
	}
	for range 2 + rapid.IntRange(0, 6).Draw(t, "policies") {
		c.SetPolicy()
	}
	return c
}

// Change applies one random event, or a few that belong together.
func (c *Cluster) Change() {
	t, view := c.t, c.State.View()
	node := rapid.IntRange(0, len(Nodes)-1).Draw(t, "node")
	n, ok := view.Node(Nodes[node])
	switch change := oneOf(t, "change", "policy", "pod", "delete policy",
		"node labels", "policy", "namespace", "delete pod", "node", "leave"); {
	case change == "policy":
		c.SetPolicy()
	case change == "delete policy" && len(c.manifests) > 0:
		ref := oneOf(t, "deleted", slices.SortedFunc(maps.Keys(c.manifests), policy.Ref.Compare)...)
		delete(c.manifests, ref)
		c.writer.Admin(deleted(ref))
	case change == "namespace":
		c.setNamespace(oneOf(t, "namespace", namespaces...))
	case change == "node" || !ok || n.Left:
		c.join(node)
	case change == "node labels":
		c.writer.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: n.Name, Labels: labels(t)}}})
	case change == "leave" && node > 0:
		c.writer.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: n.Name}}})
	case change == "delete pod":
		if e, ok := view.Endpoint(c.podRef(node, 2)); ok {
			c.writer.Node(e.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{
				Ref: &eventpb.EndpointRef{Namespace: e.Ref.Namespace, Name: e.Ref.Name}, Incarnation: e.Incarnation,
			}}})
		}
	default:
		c.setPod(node)
	}
}

func (c *Cluster) setNamespace(name string) {
	c.writer.Admin(&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: name, Labels: labels(c.t)}}})
}

func addresses(texts ...string) (out [][]byte) {
	for _, s := range texts {
		out = append(out, netip.MustParseAddr(s).AsSlice())
	}
	return out
}

// join lets a node join, perhaps again and with other settings.
func (c *Cluster) join(node int) {
	t, i := c.t, node+1
	c.writer.Node(Nodes[node], testevent.Node(Nodes[node], func(n *eventpb.NodeJoined) {
		n.Addresses = addresses(fmt.Sprint("192.0.2.", i), fmt.Sprint("2001:db8::", i))
		n.TunnelAddresses, n.LocalAddresses = n.Addresses, addresses(localAddress.String())
		n.EndpointCidrs = []string{fmt.Sprintf("10.0.%d.0/24", i), fmt.Sprintf("fd00:%d::/64", i)}
		n.Labels, n.KubeApiserver = labels(t), sometimes(t, "API server", 3)
		n.EnablePolicy = oneOf(t, "enable-policy", "", "", "", "", "always", "", "never", "", "", "")
	}))
}

// podRef returns the name of the pod whose addresses end with host.
func (*Cluster) podRef(node, host int) fsm.EndpointRef {
	return fsm.EndpointRef{Namespace: namespaces[(node+host)%2], Name: fmt.Sprintf("%s-%d", Nodes[node], host)}
}

// setPod creates a pod, or changes its labels and named ports.
func (c *Cluster) setPod(node int) {
	t, host := c.t, rapid.IntRange(2, 5).Draw(c.t, "host")
	var ports []*eventpb.NamedPort
	for _, name := range portNames {
		if rapid.Bool().Draw(t, name) {
			ports = append(ports, &eventpb.NamedPort{Name: name, Protocol: oneOf[uint32](t, name, 6, 17), Port: oneOf[uint32](t, name, 80, 53, 81)})
		}
	}
	name := c.podRef(node, host)
	ref := &eventpb.EndpointRef{Namespace: name.Namespace, Name: name.Name}
	if e, ok := c.State.View().Endpoint(name); ok {
		c.writer.Node(e.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointUpdated{EndpointUpdated: &eventpb.EndpointUpdated{
			Ref: ref, Incarnation: e.Incarnation, Labels: labels(t), NamedPorts: ports,
		}}})
		return
	}
	c.created++
	c.writer.Node(Nodes[node], testevent.Endpoint(Nodes[node], name.Name, byte(host), func(e *eventpb.EndpointCreated) {
		e.Ref, e.Incarnation, e.Labels, e.NamedPorts = ref, c.created, labels(t), ports
		e.Addresses = addresses(fmt.Sprintf("10.0.%d.%d", node+1, host), fmt.Sprintf("fd00:%d::%d", node+1, host))
		e.PolicyAuditMode = c.audit && sometimes(t, "pod in audit mode", 8)
	}))
}

// SetPolicy adds or replaces a policy.
func (c *Cluster) SetPolicy() {
	text, err := json.Marshal(manifest(c.t, c.audit))
	if err != nil {
		c.t.Fatal(err)
	}
	parsed, _, err := policy.Parse("drawn", text, policy.Options{Cluster: "default"})
	if err != nil {
		c.t.Fatalf("%s: %v", text, err)
	}
	c.manifests[parsed[0].Ref] = text
	c.writer.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: parsed[0].Set}})
}

// WithoutTiers returns a copy of the state that has only the policies of the middle tier.
func (c *Cluster) WithoutTiers() fsm.View {
	var snapshot bytes.Buffer
	if err := c.State.View().WriteSnapshot(&snapshot); err != nil {
		c.t.Fatal(err)
	}
	state, err := fsm.ReadSnapshot(&snapshot)
	if err != nil {
		c.t.Fatal(err)
	}
	for p := range c.State.View().Policies() {
		if policy.KindTiered(p.Ref.Kind) {
			testevent.Writer{T: c.t, Cluster: "default", State: state}.Admin(deleted(p.Ref))
		}
	}
	return state.View()
}

func deleted(ref policy.Ref) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: ref.PB()}}}
}

// String describes the cluster, for the message of a failure.
func (c *Cluster) String() string {
	var b strings.Builder
	view := c.State.View()
	for n := range view.Nodes() {
		fmt.Fprintf(&b, "node %s %v %v %s, left %t\n", n.Name, n.Labels, n.OrchestratorLabels, n.Enforcement.Setting(), n.Left)
	}
	for n := range view.Namespaces() {
		fmt.Fprintf(&b, "namespace %s %v\n", n.Name, n.Labels)
	}
	for e := range view.Endpoints() {
		fmt.Fprintf(&b, "pod %s %v %v, audit mode %t\n", e.Ref, e.Labels, e.NamedPorts, e.AuditMode)
	}
	for _, ref := range slices.SortedFunc(maps.Keys(c.manifests), policy.Ref.Compare) {
		fmt.Fprintf(&b, "%s\n", c.manifests[ref])
	}
	return b.String()
}
