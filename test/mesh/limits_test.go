package mesh

import (
	"context"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

var allEndpoints = flag.Bool("all-endpoints", false, "wait until the log has all 500,000 endpoints, not only the first burst")

// pieces is a cluster that sends its state in n messages, and then only heartbeats.
type pieces struct {
	n     int
	piece func(i int) *eventpb.ClusterChanged
}

func (p pieces) Follow(
	ctx context.Context, _ *connect.Request[varvev1.FollowClusterRequest], stream *connect.ServerStream[varvev1.FollowClusterResponse],
) error {
	for i := 0; ; i++ {
		changed := new(eventpb.ClusterChanged)
		if i < p.n {
			changed = p.piece(i)
		} else if !timing.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
		changed.Revision, changed.Chain = 1, slices.Repeat([]byte{1}, 32)
		if err := stream.Send(&varvev1.FollowClusterResponse{Begins: i == 0, Complete: i == p.n-1, Changed: changed}); err != nil {
			return err
		}
	}
}

// inThousands returns a cluster with one node, and with n objects that add puts into a message.
func inThousands(n int, add func(c *eventpb.ClusterChanged, i int)) pieces {
	return pieces{n / 1000, func(piece int) *eventpb.ClusterChanged {
		c := &eventpb.ClusterChanged{Identities: []*eventpb.LabelSet{labelsOfSize(200)}}
		for i := range 1000 {
			add(c, 1000*piece+i)
		}
		return c
	}}
}

// labelsOfSize returns labels that have about this many bytes, and not more.
func labelsOfSize(bytes int) *eventpb.LabelSet {
	labels := []string{"k8s:io.cilium.k8s.policy.cluster=" + simulatedName(0), "k8s:io.kubernetes.pod.namespace=default"}
	for i := range (bytes - 80) / 64 {
		labels = append(labels, fmt.Sprintf("k8s:k%07d=%050d", i, 0))
	}
	return &eventpb.LabelSet{Labels: labels}
}

// remoteRange has the addresses of the other cluster's endpoints.
const remoteRange = "100.0.0.0/8"

func addNode(c *eventpb.ClusterChanged, i int) {
	c.Nodes = append(c.Nodes, &eventpb.RemoteNode{
		Name: fmt.Sprint("node-", i), TunnelAddresses: [][]byte{{198, 18 + byte(i>>16), byte(i >> 8), byte(i)}},
		EndpointCidrs: []string{fmt.Sprintf("100.%d.%d.0/24", byte(i>>8), byte(i))},
	})
}

// addEndpoint also adds the node, for its first endpoint.
func addEndpoint(c *eventpb.ClusterChanged, i int) {
	const ofNode = 250
	node := i / ofNode
	if i%ofNode == 0 {
		addNode(c, node)
	}
	c.Endpoints = append(c.Endpoints, &eventpb.RemoteEndpoint{
		Ref: &eventpb.EndpointRef{Namespace: "default", Name: fmt.Sprint("pod-", i)}, Node: fmt.Sprint("node-", node), Revision: 1,
		Addresses: [][]byte{{100, byte(node >> 8), byte(node), byte(2 + i%ofNode)}},
	})
}

func addExport(c *eventpb.ClusterChanged, i int) {
	c.Exports = append(c.Exports, &eventpb.ServiceExport{SinceUnixNs: 1, Service: &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: fmt.Sprint("service-", i)}, Type: eventpb.ServiceType_CLUSTER_IP,
		Ipv4FromPool: true, Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
	}})
}

// pacedTime bounds a step in which the leader pauses between its appends, or waits for the disk after each object.
const pacedTime = 4 * time.Minute

// limitDrill is an agent that follows one simulated cluster.
type limitDrill struct {
	*meshClusters
	hub    *testcluster.Machine
	bounds testcluster.Bounds
}

func newLimitDrill(t *testing.T, flags ...string) limitDrill {
	t.Helper()
	w := newMeshClusters(t)
	w.Settings = testcluster.BusyMachine
	return limitDrill{w, w.found("hub", 8, flags...), testcluster.Bounds{Time: 90 * time.Second, AgentMiB: 1024}}
}

// follow connects a cluster, and waits until its status is as wanted.
func (d limitDrill) follow(name string, other pieces, wanted func(*varvev1.OtherCluster) bool) {
	d.Helper()
	connected := d.simulate(d.hub, 0, other)
	connected.GetClusterConnected().Ranges = []string{remoteRange}
	d.Must(d.Bounded(d.hub, d.bounds, name, func(ctx context.Context) error {
		d.add(d.hub, connected)
		err := testwait.PollEvery(ctx, time.Second, func(ctx context.Context) error {
			x, err := d.other(ctx, d.hub)
			if err == nil && !wanted(x) {
				return fmt.Errorf("it is %s, with %d nodes and %d endpoints: %.300q", x.State, x.Nodes, x.Endpoints, x.Problems)
			}
			return err
		})
		if err != nil {
			return err
		}
		return d.answers(ctx)
	}))
}

// answers returns an error unless the agent still enforces a change.
func (d limitDrill) answers(ctx context.Context) error {
	_, err := d.hub.Varve(ctx, "endpoint", "add", "local", "--netns", d.NewNS("local").Path())
	return err
}

func hasProblem(x *varvev1.OtherCluster, pattern string) bool {
	return slices.ContainsFunc(x.Problems, regexp.MustCompile(pattern).MatchString)
}

// refusedWith wants a problem that matches a pattern, and no object in the log.
func refusedWith(pattern string) func(*varvev1.OtherCluster) bool {
	return func(x *varvev1.OtherCluster) bool { return hasProblem(x, pattern) && x.Revision == 0 }
}

func TestDrillOfRemoteNodes(t *testing.T) {
	t.Run("at the limit", func(t *testing.T) {
		newLimitDrill(t).follow("10,000 nodes", inThousands(10_000, addNode), func(x *varvev1.OtherCluster) bool {
			return x.State == mesh.StateWell && x.Nodes == 10_000
		})
	})
	t.Run("far above", func(t *testing.T) {
		newLimitDrill(t).follow("a million nodes", inThousands(1_000_000, addNode), refusedWith(`above the limit.*\b10000\b`))
	})
	t.Run("in one message", func(t *testing.T) {
		empty := pieces{1, func(int) *eventpb.ClusterChanged {
			return &eventpb.ClusterChanged{Nodes: slices.Repeat([]*eventpb.RemoteNode{{}}, 4_000_000)}
		}}
		newLimitDrill(t).follow("millions of empty nodes", empty, refusedWith("nodes: too many items.*128 MiB"))
	})
}

// After a burst, the log takes only 1,000 endpoints a second. So all of them need more than five minutes.
func TestDrillOfRemoteEndpoints(t *testing.T) {
	const largeMap = "--bpf-map-max=ipcache=2097152"
	t.Run("at the limit", func(t *testing.T) {
		d, want := newLimitDrill(t, largeMap), uint32(190_000)
		d.bounds.Time = pacedTime
		if *allEndpoints {
			d.bounds.Time, want = 15*time.Minute, 500_000
		}
		d.follow("500,000 endpoints", inThousands(500_000, addEndpoint), func(x *varvev1.OtherCluster) bool { return x.Endpoints >= want })
	})
	far := inThousands(50_000_000, addEndpoint)
	t.Run("far above", func(t *testing.T) {
		newLimitDrill(t, largeMap).follow("50 million endpoints", far, refusedWith(`501000 endpoints.*\b500000\b`))
	})
	t.Run("above the quota", func(t *testing.T) {
		newLimitDrill(t).follow("50 million endpoints", far, refusedWith(`room for only \d+ .*raise --bpf-map-max ipcache=`))
	})
}

func TestDrillOfRemoteLabels(t *testing.T) {
	// The first endpoint has few labels. All others share the large set.
	withLabels := func(bytes, endpoints int) pieces {
		return pieces{1, func(int) *eventpb.ClusterChanged {
			c := &eventpb.ClusterChanged{Identities: []*eventpb.LabelSet{labelsOfSize(200), labelsOfSize(bytes)}}
			for i := range endpoints {
				addEndpoint(c, i)
				c.Endpoints[i].Identity = uint32(min(i, 1))
			}
			return c
		}}
	}
	t.Run("at the limit", func(t *testing.T) {
		newLimitDrill(t).follow("256 KiB", withLabels(256<<10, 100), func(x *varvev1.OtherCluster) bool {
			return x.State == mesh.StateWell && x.Endpoints == 100
		})
	})
	t.Run("far above", func(t *testing.T) {
		newLimitDrill(t).follow("7 MiB", withLabels(7<<20, 2), func(x *varvev1.OtherCluster) bool {
			return hasProblem(x, `default/pod-1.*\b262144\b`) && x.Endpoints == 1
		})
	})
	t.Run("far above, for many endpoints", func(t *testing.T) {
		newLimitDrill(t).follow("4 MiB", withLabels(4<<20, 80_000), refusedWith("MiB of memory, but there is room for only"))
	})
}

func TestDrillOfExportedServices(t *testing.T) {
	t.Run("at the limit", func(t *testing.T) {
		d := newLimitDrill(t)
		d.follow("10,000 services", inThousands(10_000, addExport), func(x *varvev1.OtherCluster) bool {
			return x.State == mesh.StateWell && len(x.Problems) == 0
		})
		d.bounds.Time = pacedTime
		d.Must(d.Bounded(d.hub, d.bounds, "their derived services", func(ctx context.Context) error {
			return testwait.PollEvery(ctx, 2*time.Second, func(ctx context.Context) error {
				out, err := d.hub.Varve(ctx, "service", "list")
				if got := strings.Count(out, "service-"); err == nil && got != 10_000 {
					return fmt.Errorf("%d services exist", got)
				}
				return err
			})
		}))
	})
	t.Run("far above", func(t *testing.T) {
		newLimitDrill(t).follow("a million services", inThousands(1_000_000, addExport), refusedWith(`11000 exported services.*\b10000\b`))
	})
}
