package mesh

import (
	"context"
	"crypto/x509"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/log/eventpb"
)

var simulated = flag.Int("simulated", 20, "how many clusters BenchmarkManyClusters simulates")

// The size of the simulated clusters, and how often an endpoint changes in each.
const (
	nodesEach      = 50
	endpointsEach  = 5000
	identitiesEach = 100
	changeEvery    = 2 * time.Second
	steady         = 10 * time.Second
)

// simulation is a simulated large cluster: it only sends messages.
type simulation struct {
	number int
	sent   *atomic.Uint64 // bytes
}

func (s *simulation) Follow(ctx context.Context, _ *connect.Request[varvev1.FollowClusterRequest], stream *connect.ServerStream[varvev1.FollowClusterResponse]) error {
	revision := uint64(1)
	piece := func() *eventpb.ClusterChanged {
		return &eventpb.ClusterChanged{Revision: revision, Chain: slices.Repeat([]byte{byte(revision)}, 32)}
	}
	identify := func(c *eventpb.ClusterChanged, app int) {
		c.Identities = append(c.Identities, &eventpb.LabelSet{Labels: []string{
			fmt.Sprintf("k8s:app=app-%d", app), "k8s:io.cilium.k8s.policy.cluster=" + simulatedName(s.number), "k8s:io.kubernetes.pod.namespace=default",
		}})
	}
	endpoint := func(i, identity int) *eventpb.RemoteEndpoint {
		return &eventpb.RemoteEndpoint{
			Ref: &eventpb.EndpointRef{Namespace: "default", Name: fmt.Sprintf("pod-%d", i)}, Node: fmt.Sprintf("node-%d", i%nodesEach),
			Addresses: [][]byte{{10, byte(100 + s.number), byte(i % nodesEach), byte(2 + i/nodesEach)}}, Identity: uint32(identity), Revision: revision,
		}
	}
	send := func(m *varvev1.FollowClusterResponse) error {
		s.sent.Add(uint64(m.Changed.SizeVT()))
		return stream.Send(m)
	}
	first := piece()
	for i := range nodesEach {
		first.Nodes = append(first.Nodes, &eventpb.RemoteNode{
			Name: fmt.Sprintf("node-%d", i), TunnelAddresses: [][]byte{{198, 18, byte(s.number), byte(i + 1)}}, EndpointCidrs: []string{fmt.Sprintf("10.%d.%d.0/24", 100+s.number, i)},
		})
	}
	if err := send(&varvev1.FollowClusterResponse{Begins: true, Changed: first}); err != nil {
		return err
	}
	for from := 0; from < endpointsEach; from += 1000 {
		c := piece()
		for app := range identitiesEach {
			identify(c, app)
		}
		for i := range 1000 {
			c.Endpoints = append(c.Endpoints, endpoint(from+i, i%identitiesEach))
		}
		if err := send(&varvev1.FollowClusterResponse{Changed: c, Complete: from+1000 == endpointsEach}); err != nil {
			return err
		}
	}
	for t := time.NewTicker(changeEvery); ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.C:
		}
		revision++
		c := piece()
		i := int(revision) % endpointsEach
		identify(c, (i+1)%identitiesEach)
		c.Endpoints = []*eventpb.RemoteEndpoint{endpoint(i, 0)}
		if err := send(&varvev1.FollowClusterResponse{Changed: c}); err != nil {
			return err
		}
	}
}

func simulatedName(number int) string { return fmt.Sprintf("sim-%d", number) }

// simulate starts a simulated cluster on the machine's loopback interface, and returns the file with which
// the machine can connect to it.
func (w *meshClusters) simulate(m *testcluster.Machine, number int, tells varvev1connect.ExportServiceHandler) *eventpb.Event {
	w.Helper()
	_, connected := w.peer(m, number, tells)
	return connected
}

// peer is like simulate, and also returns the port of the simulated node.
func (w *meshClusters) peer(m *testcluster.Machine, number int, tells varvev1connect.ExportServiceHandler) (*port.Port, *eventpb.Event) {
	w.Helper()
	check := func(err error) {
		if err != nil {
			w.Helper()
			w.Fatal(err)
		}
	}
	authority, err := trust.NewAuthority()
	check(err)
	key, err := trust.NewKey()
	check(err)
	certificate, err := authority.Issue(key.Public(), trust.NewID(), []string{"127.0.0.1"}, time.Hour)
	check(err)
	bundle, err := key.Bundle(certificate, authority.Certificate())
	check(err)
	credentials, err := trust.Parse(bundle)
	check(err)
	address := fmt.Sprintf("127.0.0.1:%d", 6000+number)
	var p *port.Port
	check(m.NS.Do(func() (err error) {
		p, err = port.Listen(w.Context(), port.Config{Address: address, Credentials: credentials, Logger: slog.New(slog.DiscardHandler)})
		return err
	}))
	w.Cleanup(func() { _ = p.Close() })
	clusters := p.Clusters(func([]*x509.Certificate) error { return nil })
	mux := http.NewServeMux()
	mux.Handle(varvev1connect.NewExportServiceHandler(tells))
	h := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	go func() { _ = h.Serve(plain{clusters}) }()
	w.Cleanup(func() { _ = h.Close() })
	name := simulatedName(number)
	return p, &eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
		Name: name, OwnName: name, Authority: authority.Certificate(), Addresses: []string{address}, Ranges: []string{fmt.Sprintf("10.%d.0.0/16", 100+number)},
	}}}
}

// plain hides TLS from net/http, since it would not accept connections with an unknown protocol.
type plain struct{ net.Listener }

func (l plain) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return struct{ net.Conn }{c}, err
}

// cost is what an agent has used: processor time, and memory of the process and of its BPF maps, in MiB.
func cost(b testing.TB, m *testcluster.Machine) (cpu time.Duration, memory, maps float64) {
	b.Helper()
	proc := fmt.Sprintf("/proc/%d/", m.Agent.Cmd.Process.Pid)
	number := func(text string) float64 {
		n, err := strconv.ParseFloat(text, 64)
		if err != nil {
			b.Fatal(err)
		}
		return n
	}
	read := func(name string) string {
		text, err := os.ReadFile(name)
		if err != nil {
			b.Fatal(err)
		}
		return string(text)
	}
	_, stat, _ := strings.Cut(read(proc+"stat"), ") ")
	fields := strings.Fields(stat)
	cpu = time.Duration(number(fields[11])+number(fields[12])) * 10 * time.Millisecond
	for line := range strings.Lines(read(proc + "status")) {
		if f := strings.Fields(line); f[0] == "VmRSS:" {
			memory = number(f[1]) / 1024
		}
	}
	entries, err := filepath.Glob(proc + "fdinfo/*")
	if err != nil {
		b.Fatal(err)
	}
	seen := map[string]bool{}
	for _, e := range entries {
		text, err := os.ReadFile(e)
		if err != nil {
			continue // closed meanwhile
		}
		id, size := "", 0.0
		for line := range strings.Lines(string(text)) {
			switch f := strings.Fields(line); f[0] {
			case "map_id:":
				id = f[1]
			case "memlock:":
				size = number(f[1]) / (1 << 20)
			}
		}
		if id != "" && !seen[id] {
			seen[id] = true
			maps += size
		}
	}
	return cpu, memory, maps
}

// BenchmarkManyClusters measures the costs for the leader of a cluster that is connected to many large ones.
func BenchmarkManyClusters(b *testing.B) {
	w := newMeshClusters(b)
	hub := w.found("hub", 8)
	var sent atomic.Uint64
	var all []*eventpb.Event
	for i := range *simulated {
		all = append(all, w.simulate(hub, i, &simulation{i, &sent}))
	}
	cpu, memory, maps := cost(b, hub)
	for b.Loop() {
		for _, connected := range all {
			w.add(hub, connected)
		}
		w.Eventually("all endpoints of all clusters", func(ctx context.Context) error {
			s, err := hub.Client.Mesh.Status(ctx, connect.NewRequest(&varvev1.ClusterMeshStatusRequest{}))
			if err != nil {
				return err
			}
			for _, x := range s.Msg.Clusters {
				if x.Endpoints != endpointsEach || x.State != mesh.StateWell {
					return fmt.Errorf("%s has %d endpoints and is %s: %v", x.Name, x.Endpoints, x.State, x.Problems)
				}
			}
			_, err = hub.Ready(ctx)
			return err
		})
	}
	b.StopTimer()
	b.ReportMetric(float64(sent.Load())/(1<<20), "MiB-told")
	connected, _, _ := cost(b, hub)
	b.ReportMetric((connected - cpu).Seconds(), "cpu-s-to-connect")
	before := sent.Load()
	<-time.After(steady)
	last, after, mapsAfter := cost(b, hub)
	b.ReportMetric(memory, "MiB-before")
	b.ReportMetric(after, "MiB-after")
	b.ReportMetric(mapsAfter-maps, "MiB-of-maps")
	b.ReportMetric(100*(last-connected).Seconds()/steady.Seconds(), "%cpu-steady")
	b.ReportMetric(float64(sent.Load()-before)/steady.Seconds(), "B/s-steady")
}
