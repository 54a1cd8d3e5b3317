package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/timing"
)

// The inner header names TCP at these bits behind the start of the outer UDP header.
const (
	tunnelledTCP4 = "udp dport 8472 @th,312,8 6"
	tunnelledTCP6 = "udp dport 8472 @th,288,8 6"
)

func TestStatusFindsAPathThatLosesOnlyTCP(t *testing.T) {
	t.Parallel()
	const lost = "TCP to containers of node n2 gets lost, and pings of "
	for _, c := range []struct {
		name, flag, drop string
		says             []string
	}{
		{"tunnel", "--enable-ipv6=false", tunnelledTCP4, []string{lost + "1450 bytes pass", "--tunnel-port other than 8472", "ethtool -K"}},
		{"IPv6", "--enable-ipv4=false", tunnelledTCP6, []string{lost}},
		{"native", native, "ip daddr != 192.0.2.0/24 ip protocol tcp", []string{lost, "between the pod CIDRs"}},
		{"tunnel of native nodes", native, tunnelledTCP4, []string{"the tunnel to node n2 carries pings but no TCP", "--tunnel-port"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := found(t, c.flag)
			n1, n2 := w.nodes[0], w.machine("n2")
			w.Exec(w.Switch(), "nft",
				fmt.Sprintf("table netdev fault { chain c { type filter hook egress device %s priority 0; %s drop; }; }", n2.Port(), c.drop))
			w.Start(n2, append(w.invitation("--worker"), c.flag)...)
			w.checkSays(n1, "nodes", false, c.says...)
			w.Exec(w.Switch(), "nft", "delete table netdev fault")
			w.checkSays(n1, "nodes", true, "1 of 1 other nodes answer")
			w.awaitProbes(n1, "TCP passes", func(n *varvev1.ReachedNode) bool { return n.GetTcp().GetReached() })
		})
	}
}

// A firewall that passes only what the manual asks for, a policy that denies all, and a stopped agent are no fault of the path.
func TestTCPProbesPassTheRulesOfHosts(t *testing.T) {
	t.Parallel()
	const firewall = `table inet host { chain input { type filter hook input priority 0; policy drop;
		ct state established,related accept; meta l4proto { icmp, icmpv6 } accept; iif lo accept
		udp dport 8472 accept; ip saddr 192.0.2.0/24 tcp dport { 4747, 4748 } accept; }; }`
	for _, c := range []struct{ name, mode, clusterPort, selector string }{
		{"tunnel", "--routing-mode=tunnel", "4747", "{}"},
		{"native", native, "4747", "{}"},
		{"port 0, as for a connected cluster", "--routing-mode=tunnel", "4748", `{"matchLabels": {"role": "edge"}}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := found(t, c.mode)
			n1, n2 := w.nodes[0], w.machine("n2")
			w.Exec(n2.NS, "nft", firewall)
			w.policyForNodes("closed", `{"nodeSelector": `+c.selector+`, "ingress": [{}], "egress": [{}]}`)
			w.Start(n2, append(w.invitation("--worker"), c.mode, "--node-labels=role=edge", "--cluster-address=:"+c.clusterPort)...)
			w.awaitTCPAnswers(n1)
			for _, m := range w.nodes {
				if flows := w.Varve(m, "observe", "--protocol", "tcp", "--to-ip", "10.0.0.0/8"); strings.Contains(flows, "TCP") {
					t.Errorf("%s has recorded probes:\n%s", m.Name, flows)
				}
			}
			n2.Agent.Kill()
			w.awaitTCPAnswers(n1)

			untested := func(n *varvev1.ReachedNode) bool { return n.Tcp == nil && n.GetHost().GetReached() }
			w.Exec(n1.NS, "nft", "table inet own { chain output { type filter hook output priority 0; "+
				"ip daddr != 192.0.2.0/24 tcp flags syn drop; }; }")
			w.awaitProbes(n1, "its own firewall keeps TCP from being probed", untested)
			w.Exec(n1.NS, "nft", "delete table inet own")
			w.awaitTCPAnswers(n1)

			w.Exec(n2.NS, "nft", "flush ruleset; "+firewall)
			w.awaitProbes(n1, "a node without varve's rules is not probed by TCP", untested)
			w.checkSays(n1, "nodes", true, "1 of 1 other nodes answer")
		})
	}
}

// awaitTCPAnswers waits for one more answer to a TCP probe. No probe may have been lost since the first answer.
func (w *testCluster) awaitTCPAnswers(m *testcluster.Machine) {
	w.Helper()
	before := w.awaitProbes(m, "TCP passes", func(n *varvev1.ReachedNode) bool { return n.GetTcp().GetReached() }).Tcp
	after := w.awaitProbes(m, "another TCP probe", func(n *varvev1.ReachedNode) bool { return n.GetTcp().GetSent() > before.Sent }).Tcp
	if after.Lost > before.Lost {
		w.Errorf("a TCP probe was lost: %v", after)
	}
}

// awaitProbes waits until the results of a machine's probes to the only other node are as wanted.
func (w *testCluster) awaitProbes(m *testcluster.Machine, what string, want func(*varvev1.ReachedNode) bool) (got *varvev1.ReachedNode) {
	w.Helper()
	w.Eventually(what, func(ctx context.Context) error {
		reach, err := m.Client.Agent.Reach(ctx, connect.NewRequest(&varvev1.ReachRequest{}))
		if err != nil {
			return err
		}
		for _, from := range reach.Msg.Nodes {
			if from.Node == m.Name && len(from.To) == 1 && want(from.To[0]) {
				got = from.To[0]
				return nil
			}
		}
		timing.Sleep(ctx, time.Second/2)
		return fmt.Errorf("the probes say %v", reach.Msg)
	})
	return got
}
