package cluster

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/testns"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// 5,000 nodes with 150,000 pods are the limits up to which Kubernetes is tested.
var largeNodes = flag.Int("large.nodes", 5000, "how many nodes, with 30 pods each, BenchmarkLargeCluster has")

const (
	// podsOfApp is the number of pods with equal labels, and so one identity.
	podsOfApp       = 30
	largeNamespaces = 500
)

// BenchmarkLargeCluster measures the agent of a worker in a cluster of the largest size for Kubernetes: its
// memory, the time from its start until policy is in force, and the costs when a pod is added or removed on
// another node.
func BenchmarkLargeCluster(b *testing.B) {
	w := newTestCluster(b)
	founder := w.machine("n1")
	began := time.Now()
	if err := writeLarge(b.Context(), founder.State()); err != nil {
		b.Fatal(err)
	}
	b.Logf("the log was written in %s", time.Since(began).Round(time.Millisecond))
	w.start(founder)
	began = time.Now()
	worker := w.join("w1", "--voter=false")
	b.ReportMetric(time.Since(began).Seconds(), "s/join")
	w.equal()
	pod, err := testns.New("t-pod")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = pod.Close() })
	for range b.N {
		worker.Agent.Stop()
		<-worker.Agent.Ended
		began := time.Now()
		if err := worker.Restart(); err != nil {
			b.Fatal(err)
		}
		w.ready(worker)
		b.ReportMetric(time.Since(began).Seconds(), "s/start")

		pid := worker.Agent.Cmd.Process.Pid
		cost := func(during func()) time.Duration {
			before := cpuOf(b, pid)
			during()
			return cpuOf(b, pid) - before
		}
		// The agent also checks the kernel and probes other nodes. That happens during few changes, so the
		// median leaves it out.
		var costs []time.Duration
		for i := range 400 {
			costs = append(costs, cost(func() {
				if i%2 == 0 {
					add := &varvev1.AddEndpointRequest{Name: "pod", Netns: pod.Path(), Labels: map[string]string{"app": fmt.Sprint("app", i%7)}}
					_, err = founder.Client.Endpoints.Add(b.Context(), connect.NewRequest(add))
				} else {
					_, err = founder.Client.Endpoints.Delete(b.Context(), connect.NewRequest(&varvev1.DeleteEndpointRequest{Name: "pod"}))
				}
				if err != nil {
					b.Fatal(err)
				}
				time.Sleep(15 * time.Millisecond) // until the worker has it in force
			}))
		}
		slices.Sort(costs)
		b.ReportMetric(float64(costs[len(costs)/2].Microseconds()), "us/pod")
		const idle = 10 * time.Second
		b.ReportMetric(100*float64(cost(func() { time.Sleep(idle) }))/float64(idle), "%cpu-idle")
		b.ReportMetric(float64(memoryOf(b, pid, "VmRSS"))/1024, "MiB/rss")
		b.ReportMetric(float64(memoryOf(b, pid, "VmHWM"))/1024, "MiB/highest")
	}
	b.ReportMetric(0, "ns/op")
}

// writeLarge makes the state directory of the first node of a large cluster.
func writeLarge(ctx context.Context, dir string) (err error) {
	id, err := cluster.LoadOrCreate(dir, "default", "n1")
	if err != nil {
		return err
	}
	l, err := raftlog.Open(ctx, raftlog.Config{Dir: filepath.Join(dir, "log"), Cluster: id.Cluster, Raft: cluster.RaftConfig(id)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close(ctx)) }()
	var group []*eventpb.Event
	add := func(role eventpb.Role, node string, e *eventpb.Event) error {
		e.Actor, e.Origin = &eventpb.Actor{Role: role, Name: "large"}, &eventpb.Origin{Cluster: id.Cluster, Node: node}
		if role == eventpb.Role_ROLE_NODE {
			e.Origin.ServerId = "server-" + node
		}
		if e.Stream, err = log.StreamOf(e); err != nil {
			return err
		}
		if group = append(group, e); len(group) < 1000 {
			return nil
		}
		results, err := l.Append(ctx, group...)
		for _, r := range results {
			if r.Outcome != log.OutcomeApplied {
				return fmt.Errorf("revision %d: %s", r.Revision, r.Reason)
			}
		}
		group = group[:0]
		return err
	}
	err = add(eventpb.Role_ROLE_ADMIN, "n1", &eventpb.Event{Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: &eventpb.ClusterConfigured{Ipv4Pool: &eventpb.Pool{Cidr: "10.0.0.0/8"}}}})
	for i := range *largeNodes {
		node, addr := fmt.Sprintf("node-%d", i), []byte{100, 64, byte(i >> 8), byte(i)}
		err = errors.Join(err, add(eventpb.Role_ROLE_NODE, node, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{
			Name: node, ServerId: "server-" + node, Addresses: [][]byte{addr}, TunnelAddresses: [][]byte{addr}, Worker: true, Version: "devel",
			EndpointCidrs: []string{fmt.Sprintf("10.%d.%d.0/24", 1+i>>8, i&255), fmt.Sprintf("fd00:10:244:%x::/64", 256+i)},
		}}}))
	}
	for i := range 30 * *largeNodes {
		node, number, app := i%*largeNodes, i / *largeNodes + 2, i/podsOfApp
		ipv6 := []byte{0xfd, 0, 0, 0x10, 2, 0x44, byte(1 + node>>8), byte(node), 15: byte(number)}
		name := fmt.Sprintf("node-%d", node)
		err = errors.Join(err, add(eventpb.Role_ROLE_NODE, name, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
			Ref: &eventpb.EndpointRef{Namespace: fmt.Sprintf("team-%d", app%largeNamespaces), Name: fmt.Sprintf("app-%d-%d", app, i%podsOfApp)}, Incarnation: 1, Node: name,
			Addresses: [][]byte{{10, byte(1 + node>>8), byte(node), byte(number)}, ipv6}, Mac: []byte{2, 0, 0, byte(i >> 16), byte(i >> 8), byte(i)},
			Labels: map[string]string{"app": fmt.Sprintf("app-%d", app), "tier": []string{"web", "api", "db"}[app%3]}, HostInterface: "vv0", ContainerInterface: "eth0",
		}}}))
	}
	for len(group) > 0 && err == nil {
		err = add(eventpb.Role_ROLE_ADMIN, "n1", &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: fmt.Sprintf("team-%d", len(group))}}})
	}
	return err
}

// cpuOf returns the processor time of a process, including its ended threads.
func cpuOf(b *testing.B, pid int) time.Duration {
	b.Helper()
	var used unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|2), &used); err != nil { // as clock_getcpuclockid(3) computes it
		b.Fatal(err)
	}
	return time.Duration(used.Nano())
}

// memoryOf returns a number from /proc/PID/status, in kB.
func memoryOf(b *testing.B, pid int, key string) int {
	b.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		b.Fatal(err)
	}
	_, after, _ := strings.Cut(string(text), key+":")
	kb, err := strconv.Atoi(strings.Fields(after)[0])
	if err != nil {
		b.Fatal(err)
	}
	return kb
}
