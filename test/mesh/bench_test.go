package mesh

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/cilium/ebpf"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/log/eventpb"
)

// manyBackends is the number of backends of a service, of which one changes.
const manyBackends = 10_000

// BenchmarkOneBackendOfMany measures the time from an append in one idle cluster until the change is in the
// kernels of all nodes in the other cluster, and its costs for each node.
func BenchmarkOneBackendOfMany(b *testing.B) {
	w := newMeshClusters(b)
	west, east := w.found("west", 8), w.found("east", 9)
	all := []*testcluster.Machine{east, w.join(east, "east2"), w.join(east, "east3")}
	w.connect(east, west)
	service := `{apiVersion: v1, kind: Service, metadata: {name: web, annotations: {service.cilium.io/global: "true"}}, spec: {ports: [{port: 80}]}}`
	w.Apply(west, "service", service)
	w.Apply(east, "service", service)
	backend := func(i int, ready bool) *eventpb.Backend {
		return &eventpb.Backend{Address: []byte{10, 8, byte(128 + i>>8), byte(i)}, Ready: ready, Serving: true}
	}
	list := &eventpb.BackendsChanged{
		Ref: &eventpb.BackendsRef{Namespace: "default", Name: "web-1"}, Service: "web",
		Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 80}}},
	}
	for i := range manyBackends {
		list.Changed = append(list.Changed, backend(i, true))
	}
	w.append(west, list)
	sets := make([]*ebpf.Map, len(all))
	for i, m := range all {
		pinned, err := filepath.Glob(filepath.Join(m.Dir, "bpf", "*", "maps", "sets"))
		if err != nil || len(pinned) != 1 {
			b.Fatalf("the map is pinned at %v, %v", pinned, err)
		}
		sets[i], err = ebpf.LoadPinnedMap(pinned[0], nil)
		w.Must(err)
		defer sets[i].Close()
	}
	// chosen waits until the kernel of a node has this many backends for the service.
	chosen := func(node int, want uint32) {
		w.Eventually(fmt.Sprintf("%d backends at node %d", want, node), func(ctx context.Context) error {
			for ctx.Err() == nil {
				var set uint64
				var v abi.SetValue
				for i := sets[node].Iterate(); i.Next(&set, &v); {
					if v.Count == want {
						return nil
					}
				}
				time.Sleep(100 * time.Microsecond)
			}
			return ctx.Err()
		})
	}
	for node := range all {
		chosen(node, manyBackends)
	}
	used := func() (out []time.Duration) {
		for _, m := range all {
			cpu, _, _ := cost(b, m)
			out = append(out, cpu)
		}
		return out
	}
	idle := used()
	time.Sleep(steady)
	before := used()
	var took []time.Duration
	began := time.Now()
	for i := 0; b.Loop(); i++ {
		time.Sleep(50 * time.Millisecond) // lets both clusters become idle
		at := time.Now()
		w.append(west, &eventpb.BackendsChanged{Ref: list.Ref, Service: "web", Changed: []*eventpb.Backend{backend(i/2%manyBackends, i%2 == 1)}})
		for node := range all {
			chosen(node, manyBackends-1+uint32(i%2))
		}
		took = append(took, time.Since(at))
	}
	lasted := time.Since(began)
	for i, cpu := range used() {
		always := float64(before[i]-idle[i]) * lasted.Seconds() / steady.Seconds()
		b.ReportMetric((float64(cpu-before[i])-always)/float64(len(took))/float64(time.Millisecond), fmt.Sprintf("cpu-ms-node%d", i+1))
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1000, "p50-ms")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds())/1000, "p99-ms")
	b.ReportMetric(0, "ns/op")
}

func (w *meshClusters) append(m *testcluster.Machine, change *eventpb.BackendsChanged) uint64 {
	w.Helper()
	return w.add(m, &eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: change}})
}

func (w *meshClusters) add(m *testcluster.Machine, e *eventpb.Event) uint64 {
	w.Helper()
	r, err := m.Client.Log.Append(w.Context(), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{e}}))
	w.Must(err)
	if r.Msg.Results[0].Revision == 0 || r.Msg.Results[0].Reason != "" {
		w.Fatalf("append: %v", r.Msg.Results[0])
	}
	return r.Msg.Results[0].Revision
}
