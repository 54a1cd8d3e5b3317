// Package mesh tests connected clusters with the real binary.
package mesh

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testleak"
)

const (
	// patience is how long to wait for something that must happen, on a busy machine.
	patience = 3 * time.Minute
	// silence is how long to wait for something that must not happen.
	silence = 300 * time.Millisecond
	// staleness is how long the backends of a silent cluster are still used.
	staleness = 3 * time.Second
)

// namesAt is the address of each machine's DNS server for exported services.
const namesAt = "127.0.0.1:5300"

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// meshClusters has several clusters in one network. Most have a single node.
type meshClusters struct{ *testcluster.Kit }

func newMeshClusters(t testing.TB) *meshClusters {
	t.Helper()
	w := &meshClusters{testcluster.NewKitOf(t, binary)}
	w.Patience = patience
	return w
}

// found starts a cluster. Its containers get addresses from one part of 10.0.0.0/8. All clusters have the
// name "default".
func (w *meshClusters) found(name string, part int, more ...string) *testcluster.Machine {
	w.Helper()
	m := w.AddMachine(name)
	w.Start(m, append(flags(m, part), more...)...)
	return m
}

func flags(m *testcluster.Machine, part int) []string {
	return []string{
		"--clustermesh-config", meshFolder(m), "--clusterset-dns", namesAt, "--clustermesh-staleness", staleness.String(), "--bpf-lb-sock=false",
		"--cluster-pool-ipv4-cidr", fmt.Sprintf("10.%d.0.0/16", part), "--cluster-pool-ipv6-cidr", fmt.Sprintf("fd00:%d::/48", part),
	}
}

// connect connects two clusters with the exact command that `varve clustermesh invite` prints.
func (w *meshClusters) connect(from, to *testcluster.Machine) {
	w.Helper()
	line := strings.Fields(w.Varve(to, "clustermesh", "invite", "--as", from.Name))
	w.Varve(from, append(line[1:], "--as", to.Name)...)
	w.state(from, to.Name, "well")
	w.state(to, from.Name, "well")
}

// state waits until a node reports this state for another cluster.
func (w *meshClusters) state(m *testcluster.Machine, of, want string) {
	w.Helper()
	w.Eventually(fmt.Sprintf("%s to be %s at %s", of, want, m.Name), func(ctx context.Context) error {
		s, err := m.Client.Mesh.Status(ctx, connect.NewRequest(&varvev1.ClusterMeshStatusRequest{}))
		if err != nil {
			return err
		}
		for _, x := range s.Msg.Clusters {
			// One that was heard a moment ago may count as heard again, though it is silent since.
			longAgo := !s.Msg.Partial && time.Since(time.Unix(0, x.HeardUnixNs)) > staleness+time.Second
			if x.Name == of && x.State == want && (want != "well" || len(x.Problems) == 0) && (want != "silent" || longAgo) {
				return nil
			}
		}
		return fmt.Errorf("the status is %v", s.Msg)
	})
}

// run connects a container with an echo server on port 80.
func (w *meshClusters) run(m *testcluster.Machine, name, app string) *testcluster.Container {
	w.Helper()
	c := w.Connect(m, name, app)
	w.EchoTCP(c.NS, 80, c.Addrs()...)
	return c
}

func reaches(from *testcluster.Container, addrs ...netip.Addr) error {
	for _, a := range addrs {
		if err := from.ExchangeTCP(netip.AddrPortFrom(a, 80), 2*time.Second); err != nil {
			return fmt.Errorf("%s: %w", a, err)
		}
	}
	return nil
}

func refused(from *testcluster.Container, addrs ...netip.Addr) error {
	for _, a := range addrs {
		if err := from.ExchangeTCP(netip.AddrPortFrom(a, 80), silence); err == nil {
			return fmt.Errorf("%s answers", a)
		}
	}
	return nil
}

func (w *meshClusters) serviceAddress(m *testcluster.Machine, name string) netip.Addr {
	w.Helper()
	var got struct {
		Service struct{ Addresses []netip.Addr }
	}
	if err := json.Unmarshal([]byte(w.Varve(m, "service", "get", name, "-o", "json")), &got); err != nil || len(got.Service.Addresses) == 0 {
		w.Fatalf("the service has the addresses %v, %v", got.Service.Addresses, err)
	}
	return got.Service.Addresses[0]
}

// Two clusters connect, with policies between them, and share a service. One fails, and comes back later.
// Connections to the service may fail only for the allowed time.
func TestClustersServeEachOther(t *testing.T) {
	t.Parallel()
	w := newMeshClusters(t)
	west, east := w.found("west", 8), w.found("east", 9)
	web, client, stranger := w.run(west, "web", "web"), w.run(east, "client", "client"), w.run(east, "stranger", "stranger")
	w.connect(east, west)
	w.Eventually("an endpoint of the other cluster", func(context.Context) error { return reaches(client, web.Addrs()...) })
	w.Eventually("the way back", func(context.Context) error { return reaches(web, client.Addrs()...) })

	// Selectors without a cluster match only workloads of the policy's own cluster.
	policy := `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: web}, spec: {endpointSelector: {matchLabels: {app: web}}, ingress: [%s]}}`
	w.Apply(west, "policy", fmt.Sprintf(policy, `{fromEndpoints: [{matchLabels: {app: client}}]}, {fromEntities: [cluster, world]}`))
	w.Eventually("a policy about the own cluster", func(context.Context) error { return refused(client, web.Addrs()...) })
	w.Apply(west, "policy", fmt.Sprintf(policy, `{fromEndpoints: [{matchLabels: {app: client, io.cilium.k8s.policy.cluster: east}}]}`))
	w.Eventually("a policy about the other cluster", func(context.Context) error {
		return errors.Join(reaches(client, web.Addrs()...), refused(stranger, web.Addrs()...))
	})

	service := `{apiVersion: v1, kind: Service, metadata: {name: web, annotations: {service.cilium.io/global: "true"}}, spec: {selector: {app: web}, ports: [{port: 80}]}}`
	w.Apply(west, "service", service)
	w.Apply(east, "service", service)
	at := w.serviceAddress(east, "web")
	w.Eventually("a service whose backends are in the other cluster", func(context.Context) error { return reaches(client, at) })
	w.run(east, "web", "web")

	w.Must(west.Plug(false))
	w.state(east, "west", "silent")
	w.Eventually("only the own backend", func(context.Context) error {
		for range 20 {
			if err := client.ExchangeTCP(netip.AddrPortFrom(at, 80), 10*time.Second); err != nil {
				return err
			}
		}
		return nil
	})
	w.Must(west.Plug(true))
	w.state(east, "west", "well")
	w.state(west, "east", "well")
	w.Eventually("the other cluster again", func(context.Context) error { return reaches(client, web.Addrs()...) })

	w.Varve(east, "clustermesh", "disconnect", "west")
	w.Eventually("a cluster that is not connected any more", func(context.Context) error { return refused(client, web.Addrs()...) })
	w.Eventually("a problem with a cluster that has disconnected", func(ctx context.Context) error {
		if out, err := west.Varve(ctx, "clustermesh", "status"); err == nil {
			return fmt.Errorf("all is well:\n%s", out)
		}
		return nil
	})
}

// Clusters with overlapping addresses must not be connected, and must not keep anything of each other. After
// one has changed its addresses, as in docs/networking/clustermesh.md, connecting must work. Then a map grows, and
// the agent's old parts must leave nothing of the link behind.
func TestCollidingClusters(t *testing.T) {
	t.Parallel()
	w := newMeshClusters(t)
	w.Env = []string{testleak.NoGC}
	const rows = 32 // of a map that can grow once the agent starts without this setting
	west, east := w.found("west", 8), w.found("east", 8, "--bpf-map-max", fmt.Sprint("ipcache=", rows))
	line := strings.Fields(w.Varve(west, "clustermesh", "invite", "--as", "east"))
	out, err := east.Varve(t.Context(), append(line[1:], "--as", "west")...)
	if err == nil || !strings.Contains(out, "10.8.0.0/16 overlaps 10.8.0.0/16 of cluster west") {
		t.Errorf("connect printed %q, %v", out, err)
	}
	for _, m := range []*testcluster.Machine{west, east} {
		if out := w.Varve(m, "clustermesh", "status"); !strings.Contains(out, "no other cluster is connected") {
			t.Errorf("%s has %q", m.Name, out)
		}
	}

	old, web := w.run(east, "client", "client"), w.run(west, "web", "web")
	east.Agent.Stop()
	w.Start(east, append(flags(east, 8), "--ipv4-range", "10.9.0.0/24", "--ipv6-range", "fd00:9::/64")...)
	w.Varve(east, "endpoint", "delete", "client")
	w.Must(old.Close())
	w.Varve(east, "cluster", "pools", "--ipv4-cidr", "10.9.0.0/16", "--ipv6-cidr", "fd00:9::/48")
	client := w.run(east, "client", "client")
	w.connect(east, west)
	w.Eventually("containers of clusters that collided before", func(context.Context) error {
		return errors.Join(reaches(client, web.Addrs()...), reaches(web, client.Addrs()...))
	})

	restarted := testleak.Agent(t, east.Agent.PID(), east.Socket())
	var cidrs []string
	for i := range rows {
		cidrs = append(cidrs, fmt.Sprintf("10.99.%d.1/32", i))
	}
	w.Apply(east, "policy", fmt.Sprintf(`{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: wide}, spec: {endpointSelector: {matchLabels: {app: wide}},
  egress: [{toCIDRSet: [{cidr: 10.99.0.0/16, except: [%s]}]}]}}`, strings.Join(cidrs, ", ")))
	if out, err := east.Varve(t.Context(), "endpoint", "label", "client", "app=wide"); err != nil && !strings.Contains(out, "no room") { // it may end before the map grows
		t.Fatal(err)
	}
	restarted()
	w.Varve(east, "policy", "delete", "wide")
	web = w.run(west, "new", "web")
	w.Eventually("a new container of the other cluster", func(context.Context) error { return reaches(client, web.Addrs()...) })
}

// other returns a node's status of the other cluster.
func (w *meshClusters) other(ctx context.Context, m *testcluster.Machine) (*varvev1.OtherCluster, error) {
	s, err := m.Client.Mesh.Status(ctx, connect.NewRequest(&varvev1.ClusterMeshStatusRequest{}))
	if err != nil || len(s.Msg.Clusters) != 1 {
		return nil, fmt.Errorf("%s knows %v, %w", m.Name, s, err)
	}
	return s.Msg.Clusters[0], nil
}

// The network fails in one direction. Then the other cluster is restored from a backup, and later replaced by
// a new cluster at the same address. A link that is removed must leave nothing behind.
func TestWhatBefallsAnotherCluster(t *testing.T) {
	t.Parallel()
	w := newMeshClusters(t)
	w.Env = []string{testleak.NoGC}
	west, east := w.found("west", 8), w.found("east", 9)
	w.connect(east, west)
	w.Must(west.Lose(testcluster.Out))
	w.state(east, "west", "silent")
	w.state(west, "east", "silent")
	w.Must(west.LoseNone())
	w.state(east, "west", "well")
	w.state(west, "east", "well")

	west.Agent.Stop()
	backup := filepath.Join(t.TempDir(), "backup")
	w.Must(os.CopyFS(backup, os.DirFS(west.State())))
	w.restart(west)
	w.run(west, "late", "late")
	knows := func(endpoints uint32, problem string) {
		w.Eventually(fmt.Sprintf("east to know %d endpoints, and %q", endpoints, problem), func(ctx context.Context) error {
			x, err := w.other(ctx, east)
			if err == nil && (x.Endpoints != endpoints || !strings.Contains(strings.Join(x.Problems, "\n"), problem)) {
				err = fmt.Errorf("it knows %v", x)
			}
			return err
		})
	}
	knows(1, "")
	west.Agent.Kill()
	w.replace(west, backup)
	w.Must(west.Restart())
	w.Eventually("the agent asks whether it is a backup", func(ctx context.Context) error {
		out, err := west.Varve(ctx, "log", "tail")
		_, revision, asks := strings.Cut(out, "confirm-backup ")
		if !asks {
			return fmt.Errorf("it says %q, %w", out, err)
		}
		_, err = west.Varve(ctx, "log", "confirm-backup", strings.Fields(revision)[0])
		return err
	})
	w.Ready(west)
	knows(0, "restored from a backup")

	west.Agent.Stop()
	w.replace(west, "")
	w.restart(west)
	knows(0, "another cluster answers at its address")
	w.Varve(east, "clustermesh", "disconnect", "west")
	testleak.AgentTask(t, east.Agent.PID(), east.Socket(), func() {
		w.connectByFiles(east, west)
		w.Varve(east, "clustermesh", "disconnect", "west")
	})
}

// meshFolder is the folder with descriptions of clusters for a machine.
func meshFolder(m *testcluster.Machine) string { return filepath.Join(m.Dir, "clustermesh") }

// connectByFiles connects two clusters with files: one gets its file with a command, the other in its folder.
func (w *meshClusters) connectByFiles(from, to *testcluster.Machine) {
	w.Helper()
	file := filepath.Join(w.TempDir(), "cluster.json")
	err := errors.Join(
		os.WriteFile(file, []byte(w.Varve(to, "clustermesh", "describe")), 0o600),
		os.MkdirAll(meshFolder(to), 0o700),
		os.WriteFile(filepath.Join(meshFolder(to), from.Name+".json"), []byte(w.Varve(from, "clustermesh", "describe")), 0o600),
	)
	w.Must(err)
	w.Varve(from, "clustermesh", "connect", "-f", file, "--as", to.Name)
	w.state(from, to.Name, "well")
	w.state(to, from.Name, "well")
}

func (w *meshClusters) restart(m *testcluster.Machine) {
	w.Helper()
	w.Restart(m)
}

// replace replaces the state of a machine with a copy. Without a copy, the machine starts a new cluster.
func (w *meshClusters) replace(m *testcluster.Machine, by string) {
	w.Helper()
	err := os.RemoveAll(m.State())
	if by == "" {
		err = errors.Join(err, unix.Unmount(filepath.Join(m.Dir, "bpf"), unix.MNT_DETACH))
	} else {
		err = errors.Join(err, os.CopyFS(m.State(), os.DirFS(by)))
	}
	w.Must(err)
}

// Neither cluster knows the nodes of the other one yet, and no token opens a port.
func TestClustersWithClosedHostsConnect(t *testing.T) {
	t.Parallel()
	w := newMeshClusters(t)
	west, east := w.found("west", 8), w.found("east", 9)
	web, client := w.run(west, "web", "web"), w.run(east, "client", "client")
	for _, m := range []*testcluster.Machine{west, east} {
		w.Apply(m, "policy", `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes},
  spec: {nodeSelector: {}, ingressDeny: [{fromEntities: [world]}], egressDeny: [{toEntities: [world]}]}}`)
	}
	w.connectByFiles(west, east)
	w.Eventually("an endpoint of the other cluster", func(context.Context) error { return reaches(client, web.Addrs()...) })
	for _, m := range []*testcluster.Machine{west, east} {
		w.Prints(m, "status --verbose", "open to nodes, and to those whom a rule allows")
	}
}
