// Package bgp tests BGP with the real binaries, against FRR and BIRD, with real connections through both.
package bgp

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/netns"
)

// limit is how long to wait for something that must happen, on a busy machine. Hold times are much longer.
const limit = 2 * time.Minute

const password = "only-the-router-knows"

func TestMain(m *testing.M) { os.Exit(testns.Main(m, "bgp")) }

// routedCluster has a cluster and two routers at one switch.
type routedCluster struct {
	*testcluster.Kit
	nodes     []*testcluster.Machine
	frr, bird *router
}

// newRoutedCluster starts nodes n1, n2 and so on. Node N has the ranges 10.244.N.0/24 and fd00:10:244:N::/64.
func newRoutedCluster(t *testing.T, nodes int, args ...string) *routedCluster {
	w := newMachines(t, nodes)
	for i := range w.nodes {
		w.start(i, false, args...)
	}
	return w
}

// newMachines is newRoutedCluster without agents.
func newMachines(t *testing.T, nodes int) *routedCluster {
	w := &routedCluster{Kit: testcluster.NewKit(t)}
	w.TryPause = 100 * time.Millisecond // many attempts start a process
	w.Settings = testcluster.BusyMachine
	w.Env = []string{testleak.NoGC}
	for i := range nodes {
		w.nodes = append(w.nodes, w.machine(fmt.Sprint("n", i+1)))
	}
	w.frr, w.bird = w.newRouter("frr", 100), w.newRouter("bird", 101)
	return w
}

// start starts the agent of the node with an index. All but the first join.
func (w *routedCluster) start(i int, worker bool, args ...string) {
	all := append([]string{
		"--bpf-lb-sock=false", "--dns-proxy=off", "--bgp-passwords-dir", w.Dir,
		fmt.Sprintf("--ipv4-range=10.244.%d.0/24", i+1), fmt.Sprintf("--ipv6-range=fd00:10:244:%d::/64", i+1),
	}, args...)
	if i > 0 {
		all = append(all, strings.Fields(w.untilDone(w.nodes[0], "token", "create", fmt.Sprint("--voter=", !worker)))[2:]...)
	}
	w.Start(w.nodes[i], all...)
}

// wantOutput waits until the output of a command has some texts. The command may fail.
func (w *routedCluster) wantOutput(run func(context.Context) (string, error), texts ...string) {
	w.Helper()
	w.Eventually(fmt.Sprintf("the output has %q", texts), func(ctx context.Context) error {
		out, err := run(context.WithoutCancel(ctx))
		for _, text := range texts {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
				return fmt.Errorf("%q is missing in:\n%s(%v)", text, out, err)
			}
		}
		return nil
	})
}

// wantSays waits until a command of varve prints some texts.
func (w *routedCluster) wantSays(m *testcluster.Machine, command string, texts ...string) {
	w.Helper()
	w.wantOutput(func(ctx context.Context) (string, error) { return m.Change(ctx, strings.Fields(command)...) }, texts...)
}

func (w *routedCluster) sh(ns *netns.NS, format string, args ...any) {
	w.Helper()
	w.Sh(ns, fmt.Sprintf(format, args...))
}

func (w *routedCluster) machine(name string) *testcluster.Machine {
	m := w.AddMachine(name)
	w.sh(m.NS, "ip addr add %s/64 dev eth0 nodad", addr6(m))
	return m
}

func addr6(m *testcluster.Machine) netip.Addr {
	return netip.MustParseAddr(fmt.Sprint("2001:db8::", m.Addr.As4()[3]))
}

func (w *routedCluster) nameOf(a netip.Addr) string {
	for _, m := range w.nodes {
		if a == m.Addr || a == addr6(m) {
			return m.Name
		}
	}
	return a.String()
}

// untilDone repeats a command until it works, since a busy machine may cause an election.
func (w *routedCluster) untilDone(m *testcluster.Machine, args ...string) (out string) {
	w.Helper()
	w.Eventually(strings.Join(args, " "), func(ctx context.Context) (err error) { out, err = m.Change(ctx, args...); return err })
	return out
}

func (w *routedCluster) write(name, text string) string {
	path := filepath.Join(w.Dir, name)
	w.Must(os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (w *routedCluster) apply(manifests ...string) {
	w.Helper()
	w.untilDone(w.nodes[0], "service", "apply", "-f", w.write("manifest.yaml", strings.Join(manifests, "\n---\n")))
}

// server connects a container with an echo server at port 8080, and the addresses that end with last.
func (w *routedCluster) server(m *testcluster.Machine, name, app string, last int) {
	w.Helper()
	ns, n := w.NewNS(name), m.Addr.As4()[3]
	a4, a6 := fmt.Sprintf("10.244.%d.%d", n, last), fmt.Sprintf("fd00:10:244:%d::%d", n, last)
	w.untilDone(m, "endpoint", "add", name, "--netns", ns.Path(), "--labels", "app="+app, "--address", a4, "--address", a6)
	for _, a := range []string{a4, a6} {
		w.EchoTCP(ns, 8080, netip.MustParseAddr(a))
	}
}

// established waits until a node's speaker is another one than before, and has all its sessions.
func (w *routedCluster) established(m *testcluster.Machine, notPID int32) (r *varvev1.ListBGPPeersResponse) {
	w.Helper()
	w.Eventually("the sessions of "+m.Name+" are established", func(ctx context.Context) error {
		resp, err := m.Client.BGP.ListPeers(ctx, connect.NewRequest(&varvev1.ListBGPPeersRequest{}))
		if err != nil {
			return err
		}
		r = resp.Msg
		if len(r.Peers) == 0 || len(r.Problems) > 0 || r.SpeakerPid == notPID {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	return r
}

// worker waits until a node has no vote, and returns its name.
func (w *routedCluster) worker() (name string) {
	w.Helper()
	w.Eventually("a node without a vote", func(ctx context.Context) error {
		s, err := w.nodes[0].ClusterStatus(ctx)
		if err != nil {
			return err
		}
		for _, n := range s.Nodes {
			if n.Role == "worker" {
				name = n.Name
				return nil
			}
		}
		return fmt.Errorf("%v", s)
	})
	return name
}

// object returns a manifest of one of Cilium's kinds.
func object(kind, metadata, spec string, args ...any) string {
	return fmt.Sprintf("apiVersion: cilium.io/v2\nkind: Cilium%s\nmetadata: {%s}\nspec: {%s}", kind, metadata, fmt.Sprintf(spec, args...))
}

// service returns the manifest of a service with both families, whose addresses end with last.
func service(name string, last int, policy string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Service
metadata: {name: %s, annotations: {lbipam.cilium.io/ips: "10.99.0.%d,fd99::%[2]d"}}
spec:
  type: LoadBalancer
  externalTrafficPolicy: %s
  ipFamilyPolicy: RequireDualStack
  clusterIPs: [10.96.0.%[2]d, "fd00:10:96::%[2]d"]
  selector: {app: %[1]s}
  ports: [{port: 80, targetPort: 8080}]`, name, last, policy)
}

func pool(first int) string {
	return object("LoadBalancerIPPool", "name: lan", `blocks: [{start: 10.99.0.%d, stop: 10.99.0.99}, {cidr: "fd99::/112"}]`, first)
}

// peering returns the objects that make all nodes peers of both routers. more are further fields of both peers.
func (w *routedCluster) peering(more string) string {
	const common = `timers: {holdTimeSeconds: 1800, connectRetryTimeSeconds: 2},
		gracefulRestart: {enabled: true, restartTimeSeconds: 1800}, families: [
		{afi: ipv4, safi: unicast, advertisements: {matchExpressions: [{key: to, operator: In, values: [%s, all]}]}},
		{afi: ipv6, safi: unicast, advertisements: {matchExpressions: [{key: to, operator: In, values: [%[1]s, all]}]}}], `
	return strings.ReplaceAll(strings.Join([]string{
		object("BGPPeerConfig", "name: frr", common+"authSecretRef: secret, "+more, "frr"),
		object("BGPPeerConfig", "name: bird", common+more, "bird"),
		object("BGPClusterConfig", "name: all", `bgpInstances: [{name: main, localASN: 65001, peers: [
			{name: frr, peerAddress: %s, peerASN: 65000, peerConfigRef: {name: frr}},
			{name: bird, peerAddress: "%s", peerASN: 65001, peerConfigRef: {name: bird}}]}]`, w.frr.Addr, addr6(w.bird.Machine)),
	}, "\n---\n"), "\t", " ")
}

// advertisement returns an object for one router, or for all, with one item.
func advertisement(name, to, item string) string {
	return object("BGPAdvertisement", fmt.Sprintf("name: %s, labels: {to: %s}", name, to), "advertisements: [{%s}]", item)
}

const (
	balancers = "advertisementType: Service, service: {addresses: [LoadBalancerIP]}, selector: {}"
	pods      = "advertisementType: PodCIDR"
)

// wantRoutes waits until both routers send an address of the pool, in both families, through exactly these nodes.
func (w *routedCluster) wantRoutes(last int, nodes ...string) {
	w.Helper()
	for _, r := range []*router{w.frr, w.bird} {
		r.wantRoute(fmt.Sprintf("10.99.0.%d/32", last), nodes...)
		r.wantRoute(fmt.Sprintf("fd99::%d/128", last), nodes...)
	}
}

// wantAnswers connects to addresses from behind both routers.
func (w *routedCluster) wantAnswers(addresses ...string) {
	w.Helper()
	for _, to := range addresses {
		w.frr.wantAnswers(to)
		w.bird.wantAnswers(to)
	}
}
