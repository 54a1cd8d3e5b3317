package cluster

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/cilium/ebpf"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// BenchmarkLeaderDies measures how long appends at another node wait after the leader was killed.
func BenchmarkLeaderDies(b *testing.B) {
	failover(b, func(m *testcluster.Machine) { m.Agent.Kill() })
}

// BenchmarkLeaderStops measures the same if the leader stops normally.
func BenchmarkLeaderStops(b *testing.B) {
	failover(b, func(m *testcluster.Machine) { go m.Agent.Stop() })
}

func failover(b *testing.B, end func(*testcluster.Machine)) {
	w := three(b)
	var took []time.Duration
	for n := range b.N {
		leader := w.node(w.voters(3).Leader)
		other := w.nodes[(slices.Index(w.nodes, leader)+1)%len(w.nodes)]
		appendAt(w, other, n) // opens its session before the measurement
		end(leader)
		longest := time.Duration(0)
		for range 50 { // the old leader may still answer the first ones
			longest = max(longest, appendAt(w, other, n))
		}
		b.Logf("%s %s ended; an append at %s took %s", time.Now().Format(time.StampMilli), leader.Name, other.Name, longest.Round(time.Millisecond))
		took = append(took, longest)
		<-leader.Agent.Ended
		w.Restart(leader)
	}
	report(b, took)
}

// BenchmarkInForce measures, in an idle cluster, the time from the answer to an append on one node until the
// change is in the kernel of another node.
func BenchmarkInForce(b *testing.B) {
	w := three(b)
	worker := w.join("n4")
	for _, m := range w.nodes {
		w.connect(m, "web-"+m.Name, "web")
	}
	offset := 0 // makes each policy different
	for _, to := range []*testcluster.Machine{w.nodes[1], worker} {
		b.Run(map[bool]string{false: "voter", true: "worker"}[to == worker], func(b *testing.B) {
			var took []time.Duration
			kernel, err := bpf.OpenPinned(filepath.Join(to.Dir, "bpf"))
			if err != nil {
				b.Fatal(err)
			}
			defer kernel.Close()
			for n := range b.N {
				time.Sleep(20 * time.Millisecond) // lets the cluster become idle
				before := rows(b, kernel.Endpoints)
				_, err := w.nodes[0].Client.Policies.Apply(b.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: fmt.Sprintf(ports, 1+(offset+n)%60000)}))
				if err != nil {
					b.Fatal(err)
				}
				answered := time.Now()
				for rows(b, kernel.Endpoints) == before {
				}
				took = append(took, time.Since(answered))
			}
			offset += b.N
			report(b, took)
		})
	}
}

// rows returns the content of the map of endpoints. An endpoint's row changes with its policy.
func rows(b *testing.B, m *ebpf.Map) (all string) {
	b.Helper()
	var key, value []byte
	i := m.Iterate()
	for i.Next(&key, &value) {
		all += string(key) + string(value)
	}
	if err := i.Err(); err != nil {
		b.Fatal(err)
	}
	return all
}

// ports returns a policy that changes rows on all nodes with a pod "web".
const ports = `apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: ports}
spec:
  endpointSelector: {matchLabels: {app: web}}
  ingress: [{toPorts: [{ports: [{port: "%d", protocol: TCP}]}]}]
`

// three starts a cluster of three voters.
func three(b *testing.B) *testCluster {
	w := found(b)
	w.join("n2")
	w.join("n3")
	w.voters(3)
	return w
}

func appendAt(w *testCluster, m *testcluster.Machine, n int) time.Duration {
	w.Helper()
	began := time.Now()
	if _, err := m.Client.Log.Append(w.Context(), connect.NewRequest(note(n))); err != nil {
		w.Fatal(err)
	}
	return time.Since(began)
}

func report(b *testing.B, took []time.Duration) {
	slices.Sort(took)
	at := func(share float64) float64 {
		return float64(took[int(share*float64(len(took)-1))]) / float64(time.Millisecond)
	}
	b.ReportMetric(at(0.5), "ms/p50")
	b.ReportMetric(at(0.99), "ms/p99")
	b.ReportMetric(at(1), "ms/max")
	b.ReportMetric(0, "ns/op")
}
