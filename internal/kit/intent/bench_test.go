package intent

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// BenchmarkFolder writes the folder for namespaces of 50 workloads, of which each has five servers, and then reads it again.
func BenchmarkFolder(b *testing.B) {
	for _, workloads := range []int{500, 5000} {
		s, random := &scene{Log: memlog.New(b, "default"), t: b}, rand.New(rand.NewPCG(1, 2))
		s.Node("n1", testevent.Node("n1", func(n *eventpb.NodeJoined) { n.EndpointCidrs = []string{"10.0.0.0/16"} }))
		name := func(i int) string { return fmt.Sprintf("n%d/w%d", i/50, i) }
		for i := range workloads {
			w := party(name(i)).Workload
			s.Node("n1", testevent.Endpoint("n1", w.Labels["app"], 0, func(e *eventpb.EndpointCreated) {
				e.Ref.Namespace, e.Labels, e.Addresses = w.Namespace, w.Labels, [][]byte{{10, 0, byte(i / 200), byte(2 + i%200)}}
			}))
			for port := range uint32(5) {
				s.saw(name(i), name(random.IntN(workloads)), 8080+port)
			}
		}
		var files map[string]string
		b.Run(fmt.Sprint("first/", workloads), func(b *testing.B) {
			for b.Loop() {
				files = map[string]string{}
				s.update(files)
			}
		})
		b.Run(fmt.Sprint("second/", workloads), func(b *testing.B) {
			for b.Loop() {
				s.update(files)
			}
		})
	}
}
