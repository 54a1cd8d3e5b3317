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
	"github.com/varve-net/varve/internal/netns"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// limit is how long to wait for something that must happen, on a busy machine. Hold times are much longer.
const limit = 2 * time.Minute

const password = "only-the-router-knows"

func TestMain(m *testing.M) { os.Exit(testns.Main(m, "bgp")) }

// world has a cluster and two routers at one switch.
type world struct {
	*testing.T
	dir       string
	cluster   *testcluster.Cluster
	nodes     []*testcluster.Machine
	frr, bird *router
}

// newWorld starts nodes n1, n2 and so on. Node N has the ranges 10.244.N.0/24 and fd00:10:244:N::/64.
func newWorld(t *testing.T, nodes int, args ...string) *world {
	w := newMachines(t, nodes)
	for i := range w.nodes {
		w.start(i, false, args...)
	}
	return w
}

// newMachines is newWorld without agents.
func newMachines(t *testing.T, nodes int) *world {
	dir, err := os.MkdirTemp("", "bgp") // short, for the paths of sockets
	w := &world{T: t, dir: dir}
	w.check(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	binary, err := testbin.Build(dir)
	w.check(err)
	w.cluster, err = testcluster.New(binary, dir, "bgp")
	w.check(err)
	w.cluster.Settings = testcluster.BusyMachine
	w.cluster.Env = []string{testleak.NoGC}
	t.Cleanup(func() {
		for _, m := range w.nodes {
			if t.Failed() && m.Agent != nil {
				t.Logf("%s:\n%s", m.Name, m.Agent.Log())
			}
		}
		w.cluster.Close()
	})
	for i := range nodes {
		w.nodes = append(w.nodes, w.machine(fmt.Sprint("n", i+1)))
	}
	w.frr, w.bird = w.newRouter("frr", 100), w.newRouter("bird", 101)
	return w
}

// start starts the agent of the node with an index. All but the first join.
func (w *world) start(i int, worker bool, args ...string) {
	all := append([]string{
		"--bpf-lb-sock=false", "--dns-proxy=off", "--bgp-passwords-dir", w.dir,
		fmt.Sprintf("--ipv4-range=10.244.%d.0/24", i+1), fmt.Sprintf("--ipv6-range=fd00:10:244:%d::/64", i+1),
	}, args...)
	if i > 0 {
		all = append(all, strings.Fields(w.varve(w.nodes[0], "token", "create", fmt.Sprint("--worker=", worker)))[2:]...)
	}
	w.check(w.nodes[i].Start(all...))
	w.ready(w.nodes[i])
}

func (w *world) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) eventually(what string, try func(context.Context) error) {
	w.Helper()
	testwait.Within(w.T, limit, what, func(ctx context.Context) error {
		err := try(ctx)
		if err != nil {
			time.Sleep(100 * time.Millisecond) // many attempts start a process
		}
		return err
	})
}

// wantOutput waits until the output of a command has some texts. The command may fail.
func (w *world) wantOutput(run func(context.Context) (string, error), texts ...string) {
	w.Helper()
	w.eventually(fmt.Sprintf("the output has %q", texts), func(ctx context.Context) error {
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
func (w *world) wantSays(m *testcluster.Machine, command string, texts ...string) {
	w.Helper()
	w.wantOutput(func(ctx context.Context) (string, error) { return m.Varve(ctx, strings.Fields(command)...) }, texts...)
}

func (w *world) sh(ns *netns.NS, format string, args ...any) {
	w.Helper()
	_, err := ns.Output(w.Context(), "sh", "-ec", fmt.Sprintf(format, args...))
	w.check(err)
}

func (w *world) machine(name string) *testcluster.Machine {
	m, err := w.cluster.Add(name)
	w.check(err)
	w.sh(m.NS, "ip addr add %s/64 dev eth0 nodad", addr6(m))
	return m
}

func addr6(m *testcluster.Machine) netip.Addr {
	return netip.MustParseAddr(fmt.Sprint("2001:db8::", m.Addr.As4()[3]))
}

func (w *world) nameOf(a netip.Addr) string {
	for _, m := range w.nodes {
		if a == m.Addr || a == addr6(m) {
			return m.Name
		}
	}
	return a.String()
}

func (w *world) space(name string) *netns.NS {
	ns, err := netns.New("bgp-" + name)
	w.check(err)
	w.Cleanup(func() { ns.Close() })
	return ns
}

func (w *world) ready(m *testcluster.Machine) {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), limit)
	defer cancel()
	_, err := m.Ready(ctx)
	w.check(err)
}

// varve repeats a command until it works, since a busy machine may cause an election.
func (w *world) varve(m *testcluster.Machine, args ...string) (out string) {
	w.Helper()
	w.eventually(strings.Join(args, " "), func(ctx context.Context) (err error) { out, err = m.Varve(ctx, args...); return err })
	return out
}

func (w *world) write(name, text string) string {
	path := filepath.Join(w.dir, name)
	w.check(os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (w *world) apply(manifests ...string) {
	w.Helper()
	w.varve(w.nodes[0], "service", "apply", "-f", w.write("manifest.yaml", strings.Join(manifests, "\n---\n")))
}

// server connects a container with an echo server at port 8080, and the addresses that end with last.
func (w *world) server(m *testcluster.Machine, name, app string, last int) {
	w.Helper()
	ns, n := w.space(name), m.Addr.As4()[3]
	a4, a6 := fmt.Sprintf("10.244.%d.%d", n, last), fmt.Sprintf("fd00:10:244:%d::%d", n, last)
	w.varve(m, "endpoint", "add", name, "--netns", ns.Path(), "--labels", "app="+app, "--address", a4, "--address", a6)
	for _, a := range []string{a4, a6} {
		echo, err := ns.EchoTCP(netip.AddrPortFrom(netip.MustParseAddr(a), 8080))
		w.check(err)
		w.Cleanup(func() { echo.Close() })
	}
}

// established waits until a node's speaker is another one than before, and has all its sessions.
func (w *world) established(m *testcluster.Machine, notPID int32) (r *varvev1.ListBGPPeersResponse) {
	w.Helper()
	w.eventually("the sessions of "+m.Name+" are established", func(ctx context.Context) error {
		resp, err := m.Client.BGP.ListPeers(ctx, connect.NewRequest(&varvev1.ListBGPPeersRequest{}))
		if err != nil {
			return err
		}
		if r = resp.Msg; len(r.Peers) == 0 || len(r.Problems) > 0 || r.SpeakerPid == notPID {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	return r
}

// worker waits until a node has no vote, and returns its name.
func (w *world) worker() (name string) {
	w.Helper()
	w.eventually("a node without a vote", func(ctx context.Context) error {
		s, err := w.nodes[0].Client.Cluster.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
		if err != nil {
			return err
		}
		for _, n := range s.Msg.Nodes {
			if n.Role == "worker" {
				name = n.Name
				return nil
			}
		}
		return fmt.Errorf("%v", s.Msg)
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
func (w *world) peering(more string) string {
	const common = `timers: {holdTimeSeconds: 1800, connectRetryTimeSeconds: 2}, gracefulRestart: {enabled: true, restartTimeSeconds: 1800}, families: [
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
func (w *world) wantRoutes(last int, nodes ...string) {
	w.Helper()
	for _, r := range []*router{w.frr, w.bird} {
		r.wantRoute(fmt.Sprintf("10.99.0.%d/32", last), nodes...)
		r.wantRoute(fmt.Sprintf("fd99::%d/128", last), nodes...)
	}
}

// wantAnswers connects to addresses from behind both routers.
func (w *world) wantAnswers(addresses ...string) {
	w.Helper()
	for _, to := range addresses {
		w.frr.wantAnswers(to)
		w.bird.wantAnswers(to)
	}
}
