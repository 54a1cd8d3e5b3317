package bgp

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/netns"
)

func (w *routedCluster) installSpeaker() string {
	path, err := testbin.BuildSpeaker(filepath.Dir(w.Binary))
	w.Must(err)
	return path
}

func (w *routedCluster) wantNoSpeaker(m *testcluster.Machine) {
	w.Helper()
	w.Eventually(m.Name+" has no speaker", func(ctx context.Context) error {
		if s, err := speakerlink.NewClient(speakerlink.FolderOf(m.Socket())).Status(ctx); err == nil {
			return fmt.Errorf("process %d answers", s.PID)
		}
		if files, _ := filepath.Glob(filepath.Join(m.Dir, "bgp", "*")); len(files) > 0 {
			return fmt.Errorf("left: %v", files)
		}
		return nil
	})
}

// sameSessions reports whether neither the speaker nor one of its sessions has started again.
func sameSessions(a, b *varvev1.ListBGPPeersResponse) bool {
	return a.SpeakerPid == b.SpeakerPid &&
		slices.EqualFunc(a.Peers, b.Peers, func(x, y *varvev1.BGPSession) bool { return x.EstablishedUnixNs == y.EstablishedUnixNs })
}

func TestThreeNodesAreNextHops(t *testing.T) {
	t.Parallel()
	w := newRoutedCluster(t, 3)
	n1, n2, n3 := w.nodes[0], w.nodes[1], w.nodes[2]
	w.installSpeaker()
	w.write("secret", password+"\n")
	w.frr.startFRR()
	w.bird.startBIRD()
	w.server(n1, "web", "web", 10)
	w.server(n2, "local", "local", 10)
	w.apply(pool(1), service("web", 1, "Cluster"), service("local", 2, "Local"), w.peering(""),
		advertisement("pods", "all", pods),
		advertisement("all", "all", balancers+`, attributes: {localPreference: 150, communities: {standard: ["65001:1"]}}`),
		advertisement("frr", "frr", balancers+`, attributes: {communities: {wellKnown: [no-export], large: ["65001:2:3"]}}`),
		advertisement("bird", "bird", balancers+`, attributes: {localPreference: 200, communities: {standard: ["65001:4"]}}`))
	w.wantRoutes(1, "n1", "n2", "n3")
	w.wantRoutes(2, "n2")
	for _, r := range []*router{w.frr, w.bird} {
		r.wantRoute("10.244.2.0/24", "n2")
		r.wantRoute("fd00:10:244:2::/64", "n2")
	}
	w.wantAnswers("10.99.0.1:80", "[fd99::1]:80", "10.99.0.2:80", "[fd99::2]:80", "10.244.2.10:8080", "[fd00:10:244:2::10]:8080")

	t.Log("each router gets its own attributes, and none gets the other's route")
	for _, prefix := range []string{"10.99.0.1/32", "fd99::1/128"} {
		w.frr.wantPaths(prefix, "Community: 65001:1 no-export Large Community: 65001:2:3 ")
		w.bird.wantPaths(prefix, "BGP.local_pref: 200 BGP.community: (65001,1) (65001,4) ")
	}
	if out, err := w.bird.show(t.Context(), "10.244.2.0/24"); err != nil || strings.Contains(out, "community") {
		t.Errorf("a route without communities: %s %v", out, err)
	}
	w.wantSays(n1, "bgp peers -o json", `"received": "1"`)
	w.bird.wantRoute(frrRange)
	if out, err := n1.NS.Output(t.Context(), "ip", "route", "show", frrRange); err != nil || out != "" {
		t.Errorf("the node has the router's route: %s %v", out, err)
	}
	w.wantSays(n1, "bgp peers", "main/frr 65001 65000 192.0.2.4 established", "2 ipv4, 2 ipv6")
	w.wantSays(n2, "bgp routes", "main/bird 10.99.0.2/32 default/local 65001:1 65001:4 preference=200 yes",
		"main/frr 10.244.2.0/24 containers - yes")
	w.wantSays(n1, "status -o wide", "sessions: 2, all established; routes sent: 8")

	t.Log("a route of the policy Local follows the backends")
	w.server(n3, "local-2", "local", 10)
	w.wantRoutes(2, "n2", "n3")
	w.untilDone(n2, "endpoint", "delete", "local", "--ignore-not-found")
	w.wantRoutes(2, "n3")
	w.wantAnswers("10.99.0.2:80")

	t.Log("an address that leaves the pool is withdrawn, and the log remembers it")
	status, err := n1.Ready(t.Context())
	w.Must(err)
	w.apply(pool(2))
	w.frr.wantRoute("10.99.0.1/32")
	w.bird.wantRoute("10.99.0.1/32")
	w.wantRoutes(2, "n3")
	w.wantSays(n1, fmt.Sprint("bgp routes n3 --at ", status.Revision), "main/frr 10.99.0.1/32 default/web")
	w.apply(pool(1))
	w.wantRoutes(1, "n1", "n2", "n3")

	t.Log("without agents, and so without a leader, nothing changes")
	before := w.established(n1, 0)
	lost := w.frr.watchDeletions()
	n2.Agent.Stop()
	n1.Agent.Kill()
	n3.Agent.Kill()
	w.wantAnswers("10.99.0.1:80", "[fd99::2]:80")
	for _, m := range w.nodes {
		w.Must(m.Restart())
	}
	if after := w.established(n1, 0); !sameSessions(before, after) || len(lost()) > 0 {
		t.Errorf("before: %v\nafter: %v\nlost routes: %v", before, after, lost())
	}
	w.established(n2, 0)
	w.established(n3, 0)
	w.wantRoutes(1, "n1", "n2", "n3")

	t.Log("a removed node withdraws")
	restarted := map[string]func(){}
	for _, m := range []*testcluster.Machine{n1, n2} {
		restarted[m.Name] = testleak.Agent(t, m.Agent.PID(), m.Socket())
	}
	w.untilDone(n1, "node", "remove", "n3")
	w.wantRoutes(1, "n1", "n2")
	w.wantRoutes(2)

	t.Log("one of the other two loses its vote, and its old parts leave nothing behind")
	restarted[w.worker()]()

	t.Log("BFD notices a cut link long before the hold time")
	w.apply(w.peering("bfd: {detectMultiplier: 20}"))
	w.wantOutput(w.frr.showBFD, "192.0.2.2 up")
	w.wantOutput(w.bird.showBFD, "2001:db8::2 eth0 Up")
	w.established(n2, 0)
	w.wantRoutes(1, "n1", "n2")
	w.Must(n2.Plug(false))
	w.wantRoutes(1, "n1")
	w.wantAnswers("10.99.0.1:80")
}

func TestLifeOfASpeaker(t *testing.T) {
	t.Parallel()
	w := newRoutedCluster(t, 1, "--enable-bpf-masquerade", "--prometheus-serve-addr=127.0.0.1:9962")
	n1 := w.nodes[0]
	w.frr.startFRR()
	w.bird.startBIRD()
	w.server(n1, "web", "web", 10)
	if out, _ := n1.Varve(t.Context(), "status", "-o", "wide"); strings.Contains(out, "\nbgp") || speakerlink.FolderOf(n1.Socket()).Wanted() {
		t.Errorf("a node without BGP has a speaker, or a line about it:\n%s", out)
	}
	w.apply(pool(1), service("web", 1, "Cluster"), w.peering(""), advertisement("all", "all", balancers), advertisement("pods", "all", pods))
	w.wantSays(n1, "status -o wide", "install the program varve-bgp")
	program := w.installSpeaker()

	t.Log("no session without the right password")
	w.bird.wantRoute("10.99.0.1/32", "n1")
	w.wantSays(n1, "bgp peers", "192.0.2.2 none", "write the password into that file")
	w.write("secret", "wrong")
	w.wantSays(n1, "bgp peers", "compare addresses, ASNs and password")
	w.wantOutput(func(ctx context.Context) (string, error) {
		return w.frr.NS.Output(ctx, "sh", "-c", "NSTAT_HISTORY=/dev/null nstat -as TcpExtTCPMD5Failure")
	}, "TcpExtTCPMD5Failure")
	w.frr.wantRoute("10.99.0.1/32")
	w.write("secret", password)
	w.wantRoutes(1, "n1")
	w.wantAnswers("10.99.0.1:80", "[fd99::1]:80", "10.244.1.10:8080", "[fd00:10:244:1::10]:8080")
	w.wantOutput(func(ctx context.Context) (string, error) {
		return n1.NS.Output(ctx, "curl", "-s", "--noproxy", "*", "http://127.0.0.1:9962/metrics")
	}, `peer="frr",vrouter="main"} 1`, `varve_bgp_control_plane_advertised_routes{afi="ipv6"`)

	t.Log("a session keeps a password that cannot be read, also over the agent's restart")
	before := w.established(n1, 0)
	lostAtFRR, lostAtBIRD := w.frr.watchDeletions(), w.bird.watchDeletions()
	w.Must(os.Remove(filepath.Join(w.Dir, "secret")))
	if n1.Agent.Kill(); strings.Contains(n1.Agent.Log(), password) {
		t.Error("the password was logged")
	}
	w.Must(n1.Restart())
	w.wantSays(n1, "bgp peers", "sessions that have one keep it")
	w.write("secret", password)
	if after := w.established(n1, 0); !sameSessions(before, after) {
		t.Errorf("before: %v\nafter: %v", before, after)
	}

	t.Log("routers keep the routes while the speaker restarts, after a crash and for an upgrade")
	w.Eventually("the speaker has saved its password", func(context.Context) error {
		if saved, _ := os.ReadFile(speakerlink.FolderOf(n1.Socket()).Saved()); !strings.Contains(string(saved), password) {
			return errors.New("not yet")
		}
		return nil
	})
	w.Must(unix.Kill(int(before.SpeakerPid), unix.SIGKILL))
	second := w.established(n1, before.SpeakerPid)
	w.wantSays(n1, "status -o wide", "routes sent: 8")
	w.Must(durable.Copy(program, program+".next", 0o755))
	w.Must(os.Rename(program+".next", program))
	n1.Agent.Stop()
	w.Must(n1.Restart())
	w.established(n1, second.SpeakerPid)
	w.apply(service("later", 3, "Cluster")) // it comes after the End-of-RIB
	w.wantRoutes(3, "n1")
	if lost := slices.Concat(lostAtFRR(), lostAtBIRD()); len(lost) > 0 {
		t.Errorf("the routers have lost %v", lost)
	}

	t.Log("what somebody else tells the speaker is undone")
	_, err := speakerlink.NewClient(speakerlink.FolderOf(n1.Socket())).Update(t.Context(), speakerlink.Update{Whole: true})
	w.Must(err)
	w.wantSays(n1, "status -o wide", "it had other sessions or routes")
	w.established(n1, 0)
	w.wantRoutes(1, "n1")

	t.Log("cluster IPs as an aggregate, to the default gateway, from another interface")
	w.sh(n1.NS, "ip route add default via %s", w.frr.Addr)
	w.apply(advertisement("all", "all",
		"advertisementType: Service, service: {addresses: [ClusterIP], aggregationLengthIPv4: 24}, selector: {}"),
		strings.Replace(w.peering("transport: {sourceInterface: eth0}"), "peerAddress: 192.0.2.2",
			"autoDiscovery: {mode: DefaultGateway, defaultGateway: {addressFamily: ipv4}}", 1))
	w.frr.wantRoute("10.96.0.0/24", "n1")
	w.bird.wantRoute("10.96.0.0/24", "n1")
	w.wantRoutes(1)
	w.wantAnswers("10.96.0.1:80")

	t.Log("a policy for the node brings a warning and a hint, and sessions work with the rule that these name")
	policy := func(port string) string {
		return w.write("policy.yaml",
			object("ClusterwideNetworkPolicy", "name: node", `nodeSelector: {}, egress: [{toPorts: [{ports: [{port: "%s"}]}]}]`, port))
	}
	w.wantSays(n1, "policy apply -f "+policy("53"), "also apply to the BGP sessions")
	w.apply(w.peering(""))
	w.wantSays(n1, "bgp peers", "let the policies for this node allow TCP port 179")
	w.untilDone(n1, "policy", "apply", "-f", policy("179"))
	w.established(n1, 0)
	w.frr.wantRoute("10.244.1.0/24", "n1")
	w.bird.wantRoute("10.244.1.0/24", "n1")

	t.Log("the speaker goes with the last peer, and with the cleanup")
	w.untilDone(n1, "service", "edge", "delete", "CiliumBGPClusterConfig/all", "--ignore-not-found")
	w.frr.wantRoute("10.244.1.0/24")
	w.bird.wantRoute("10.244.1.0/24")
	w.wantNoSpeaker(n1)
	w.apply(w.peering(""))
	w.frr.wantRoute("10.244.1.0/24", "n1")
	w.bird.wantRoute("10.244.1.0/24", "n1")
	n1.Agent.Stop()
	w.untilDone(n1, "cleanup", "--yes", "--config", filepath.Join(n1.Dir, "agent.yaml"),
		"--state-dir", n1.State(), "--bpf-root", filepath.Join(n1.Dir, "bpf"),
		"--socket", n1.Socket(), "--cni-conf-dir", n1.Dir, "--cni-bin-dir", n1.Dir)
	w.frr.wantRoute("10.244.1.0/24")
	w.bird.wantRoute("10.244.1.0/24")
	w.wantNoSpeaker(n1)
}

func TestSpeakerAsInAPod(t *testing.T) {
	t.Parallel()
	w := newRoutedCluster(t, 1, "--bgp-speaker=external")
	n1, program := w.nodes[0], w.installSpeaker()
	folder := speakerlink.FolderOf(n1.Socket())
	start := func() *netns.Process {
		p, err := netns.Start(n1.NS, program, "-pod", "-dir", string(folder))
		w.Must(err)
		t.Cleanup(p.Kill)
		return p
	}
	w.bird.startBIRD()
	w.apply(pool(1), service("web", 1, "Cluster"), w.peering(""), advertisement("all", "all", balancers))
	w.wantSays(n1, "status -o wide", "look at the units varve-bgp.path")
	speaker := start()
	w.bird.wantRoute("10.99.0.1/32", "n1")

	t.Log("a new pod's speaker has the routes before its agent runs")
	lost := w.bird.watchDeletions()
	n1.Agent.Stop()
	speaker.Stop()
	w.bird.wantPaths("10.99.0.1/32", "via 192.0.2.1")
	speaker = start()
	w.Eventually("the speaker has sent its routes", func(ctx context.Context) error {
		if sent, err := speakerlink.NewClient(folder).Sent(ctx); len(sent) != 2 {
			return fmt.Errorf("%v, %v", sent, err)
		}
		return nil
	})
	w.Must(n1.Restart())
	w.apply(service("later", 2, "Cluster")) // it comes after the End-of-RIB
	w.bird.wantRoute("10.99.0.2/32", "n1")
	if len(lost()) > 0 {
		t.Errorf("the router has lost %v", lost())
	}

	t.Log("a shutdown withdraws in spite of graceful restart")
	w.Must(folder.SetLeaving(true))
	speaker.Stop()
	w.bird.wantRoute("10.99.0.1/32")
}
