//go:build apiserver

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testkube"
)

// patchNode applies a merge patch to "NAME" or "NAME/status".
func (k *kubeCluster) patchNode(path, patch string) {
	k.Helper()
	_, err := k.api.NS.Output(k.Context(), "curl", "-sS", "--fail-with-body", "--noproxy", "*", "--cacert", k.plane.Certificate(),
		"-X", http.MethodPatch, "-H", "Authorization: Bearer "+testkube.Token, "-H", "Content-Type: application/merge-patch+json",
		"-d", patch, k.plane.URL()+"/api/v1/nodes/"+path)
	k.Must(err)
}

// wantNodes waits until the log describes each node with some of the words "zone=Z", "address=A", "api-server=BOOL" and "role=R".
func (k *kubeCluster) wantNodes(at *testcluster.Machine, want map[string]string) {
	k.Helper()
	k.Eventually(fmt.Sprint("the nodes ", want), func(ctx context.Context) error {
		members, err := at.Client.Cluster.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
		if err != nil {
			return err
		}
		nodes, err := at.Client.Nodes.List(ctx, connect.NewRequest(&varvev1.ListNodesRequest{}))
		if err != nil {
			return err
		}
		got := map[string][]string{}
		for _, n := range members.Msg.Nodes {
			host, _, _ := strings.Cut(n.Address, ":")
			got[n.Name] = []string{"zone=" + n.Zone, "address=" + host, "role=" + n.Role}
		}
		for _, n := range nodes.Msg.Nodes {
			got[n.Name] = append(got[n.Name], fmt.Sprint("api-server=", n.KubeApiserver))
		}
		for name, words := range want {
			for word := range strings.FieldsSeq(words) {
				if !slices.Contains(got[name], word) {
					err = errors.Join(err, fmt.Errorf("%s lacks %s: %v", name, word, got[name]))
				}
			}
		}
		return err
	})
}

func TestAgentsFollowTheLabelsAndAddressesOfTheirNodes(t *testing.T) {
	t.Parallel()
	k := newKubeCluster(t)
	k.Settings += "k8s-voter-label: pool=system\n"
	n1, n2, n3 := k.addNode("n1", `{"pool": "system"}`), k.addNode("n2", `{"pool": "system"}`), k.addNode("n3", `{"pool": "other"}`)
	k.wantNodes(n1, map[string]string{"n1": "api-server=false", "n3": "zone="})
	if status := k.Varve(n2, "status", "-o", "json"); strings.Contains(status, "never votes") {
		t.Fatalf("n2 has the voter label, but may not vote: %s", status)
	}

	octets := n3.Addr.As4()
	octets[3] += 100
	second := netip.AddrFrom4(octets).String()
	_, err := n3.NS.Output(k.Context(), "ip", "address", "add", second+"/32", "dev", "lo")
	k.Must(err)
	k.patchNode("n3/status", fmt.Sprintf(`{"status": {"addresses": [{"type": "InternalIP", "address": %q}]}}`, second))
	k.patchNode("n3", `{"metadata": {"labels": {"topology.kubernetes.io/zone": "west"}}}`)
	k.patchNode("n2", `{"metadata": {"labels": {"pool": "other"}}}`)
	k.patchNode("n1", `{"metadata": {"labels": {"topology.kubernetes.io/zone": "east", "node-role.kubernetes.io/control-plane": ""}}}`)
	k.wantNodes(n1, map[string]string{"n1": "zone=east api-server=true", "n3": "zone=west address=" + second})
	k.checkSays(n2, "role", true, "never votes")

	// Only the address changes on n3. The voter loses all its labels, and keeps its vote.
	k.patchNode("n3/status", fmt.Sprintf(`{"status": {"addresses": [{"type": "InternalIP", "address": "%s"}]}}`, n3.Addr))
	k.patchNode("n1", `{"metadata": {"labels": null}}`)
	k.wantNodes(n1, map[string]string{"n1": "zone= api-server=false role=leader", "n3": "address=" + n3.Addr.String()})
	k.equal()
}

func TestAgentsSayAgainThatTheNetworkIsReady(t *testing.T) {
	t.Parallel()
	k := newKubeCluster(t)
	k.addNode("n1", `{"node-role.kubernetes.io/control-plane": ""}`)
	k.addNode("n2", "{}")
	wantReady := func(after string) {
		k.Eventually("a ready Node after "+after, func(ctx context.Context) error {
			text, err := k.request(ctx, http.MethodGet, "/api/v1/nodes/n2", "")
			if strings.Contains(text, "agent-not-ready") || !strings.Contains(text, "VarveIsUp") {
				return fmt.Errorf("%s, %w", text, err)
			}
			return nil
		})
	}
	wantReady("the start")
	k.equal()
	for range 2 {
		k.patchNode("n2", `{"spec": {"taints": [{"key": "node.cilium.io/agent-not-ready", "effect": "NoSchedule"}]}}`)
		wantReady("a taint")
	}
	k.patchNode("n2/status", `{"status": {"conditions": [{"type": "NetworkUnavailable", "status": "True", "reason": "NoRouteCreated"}]}}`)
	wantReady("a condition")
}

func TestNodeGetsASecondIPFamily(t *testing.T) {
	t.Parallel()
	k := newKubeCluster(t)
	k.Settings += "ipam: kubernetes\n"
	voter := k.addNode("n1", `{"node-role.kubernetes.io/control-plane": ""}}, "spec": {"podCIDRs": ["10.42.1.0/24"]`)
	worker := k.addNode("n2", `{}}, "spec": {"podCIDRs": ["10.42.2.0/24"]`)
	var pods []*container
	for i, m := range []*testcluster.Machine{worker, voter} {
		if old := k.runPod(m, "old-"+m.Name); len(old.addrs) != 1 {
			t.Fatalf("a pod has the addresses %v, want only IPv4", old.addrs)
		}
		k.registerAgain(m, 2-i)
		k.PrintsMatch(m, fmt.Sprintf("fd00:10:42:%d::/64", 2-i), "node", "list", "-o", "wide")
		k.Ready(m)
		pods = append(pods, k.runPod(m, "new-"+m.Name))
	}
	if len(pods[0].addrs) != 2 || len(pods[1].addrs) != 2 {
		t.Fatalf("new pods have the addresses %v and %v, want both families", pods[0].addrs, pods[1].addrs)
	}
	k.speaks("with both families", pods[0].NS, pods[1].addrs...)
}
