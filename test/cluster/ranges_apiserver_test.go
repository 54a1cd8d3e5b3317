//go:build apiserver

package cluster

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/netns"
)

// podCIDRs returns ranges outside varve's own pools.
func podCIDRs(number int) string {
	return fmt.Sprintf(`"spec": {"podCIDRs": ["10.42.%d.0/24", "fd00:10:42:%[1]d::/64"]`, number)
}

// registerAgain deletes a Node, and makes it again with other ranges.
func (k *kubeCluster) registerAgain(m *testcluster.Machine, number int) {
	k.Helper()
	k.call(http.MethodDelete, "/api/v1/nodes/"+m.Name, "")
	k.call(http.MethodPost, "/api/v1/nodes", fmt.Sprintf(
		`{"metadata": {"name": %q}, %s}, "status": {"addresses": [{"type": "InternalIP", "address": "%s"}]}}`, m.Name, podCIDRs(number), m.Addr))
}

// runPod makes a Pod and connects it. The agent has its own mounts, so it finds the namespace only by a process.
func (k *kubeCluster) runPod(m *testcluster.Machine, name string) *container {
	k.Helper()
	ns := k.NewNS("t-" + name)
	p, err := netns.Start(ns, "sleep", "infinity")
	k.Must(err)
	k.Cleanup(p.Kill)
	k.call(http.MethodPost, "/api/v1/namespaces/kube-system/pods", fmt.Sprintf(
		`{"metadata": {"name": %q}, "spec": {"nodeName": %q, "containers": [{"name": "a", "image": "a"}]}}`, name, m.Name))
	_, err = m.Client.Endpoints.Add(k.Context(), connect.NewRequest(&varvev1.AddEndpointRequest{
		Namespace: "kube-system", Name: name, Netns: fmt.Sprintf("/proc/%d/ns/net", p.PID()),
		Attachment: &varvev1.Attachment{Network: "varve", ContainerId: name, Interface: "eth0"},
	}))
	k.Must(err)
	var got struct {
		Endpoint struct{ IPv4, IPv6 netip.Addr }
	}
	k.VarveJSON(m, &got, "endpoint", "get", "kube-system/"+name)
	c := &container{NS: ns, node: m, name: name, addrs: []netip.Addr{got.Endpoint.IPv4, got.Endpoint.IPv6}}
	if !got.Endpoint.IPv6.IsValid() { // Kubernetes has only IPv4
		c.addrs = c.addrs[:1]
	}
	k.Echo(ns, 80, c.addrs...)
	return c
}

// runIn waits until a node has taken a range, and connects a container.
func (k *kubeCluster) runIn(m *testcluster.Machine, name string, number, moves int) *container {
	k.Helper()
	k.Eventually(m.Name+" has taken its range", func(context.Context) error {
		if got := strings.Count(m.Agent.Log(), "has given this node another range"); got != moves {
			return fmt.Errorf("it has moved %d times", got)
		}
		return nil
	})
	k.Ready(m)
	c := k.runPod(m, name)
	if want := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 42, byte(number), 0}), 24); !want.Contains(c.addrs[0]) {
		k.Fatalf("%s has the address %s, want one of %s", name, c.addrs[0], want)
	}
	return c
}

func TestNodeGetsAnotherRange(t *testing.T) {
	t.Parallel()
	k := newKubeCluster(t)
	k.Settings += "ipam: kubernetes\n"
	add := func(name, labels string, number int) *testcluster.Machine {
		return k.addNode(name, labels+"}, "+podCIDRs(number)) // the labels end the metadata
	}
	n1, n2, n3 := add("n1", `{"node-role.kubernetes.io/control-plane": ""}`, 1), add("n2", "{}", 2), add("n3", "{}", 3)
	client, old := k.runPod(n1, "client"), k.runPod(n2, "old")

	k.registerAgain(n2, 4)
	fresh := k.runIn(n2, "new", 4, 1)
	allSpeak := func() {
		for _, to := range []*container{old, fresh} {
			k.speaks("to "+to.name, client.NS, to.addrs...)
			k.speaks("from "+to.name, to.NS, client.addrs...)
		}
		k.speaks("on one node", old.NS, fresh.addrs...)
		k.speaks("from the host", n2.NS, old.addrs...)
	}
	allSpeak()
	k.checkSays(n2, "ranges", true, "10.42.2.0/24")
	n2.Agent.Stop()
	k.Restart(n2)
	allSpeak()
	k.checkSays(n2, "drift", true, "")

	// The old range goes to another node, which must wait for it, also after a restart.
	k.registerAgain(n3, 2)
	k.checkSays(n3, "ranges", false, "node n2 still has")
	n3.Agent.Stop()
	k.Must(n3.Restart())
	k.checkSays(n3, "ranges", false, "node n2 still has")
	allSpeak()
	k.Varve(n2, "endpoint", "delete", "kube-system/old")
	k.Eventually("n3 has the range", func(context.Context) error { return logged(n3, "has given this node another range") })
	k.checkSays(n3, "ranges", true, "")
	k.speaks("to the new owner", client.NS, k.runIn(n3, "heir", 2, 1).addrs...)
}

// Without labels, the second node may get a vote, but has only a worker's rights.
func TestNodeWithoutAVoteGetsAnotherRange(t *testing.T) {
	t.Parallel()
	k := newKubeCluster(t)
	k.Settings += "ipam: kubernetes\n"
	n1, n2 := k.addNode("n1", "{}}, "+podCIDRs(1)), k.addNode("n2", "{}}, "+podCIDRs(2))
	client := k.runPod(n1, "client")
	k.registerAgain(n2, 3)
	k.speaks("to the new range", client.NS, k.runIn(n2, "new", 3, 1).addrs...)
}
