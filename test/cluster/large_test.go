package cluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

var largeIdle = flag.Duration("large.idle", time.Minute, "how long BenchmarkLargeCluster measures the idle agent; some checks run once a minute")

// churned is how many pods are added or removed at a steady rate. flood is the highest rate that is tried. Both are multiples of 200.
const (
	churned = 3200
	flood   = 10_000
)

// BenchmarkLargeCluster measures the agent of a worker in a cluster of the largest size for Kubernetes: its
// memory, the time from its start until policy is in force, and the costs when a pod is added or removed on
// another node: alone, and as one of 325 in a second. The worker has no pods of its own.
func BenchmarkLargeCluster(b *testing.B) {
	w := newTestCluster(b)
	w.Patience = 10 * time.Minute
	founder := w.machine("n1")
	began := time.Now()
	w.Must(large(*largeNodes).write(b.Context(), founder.State()))
	b.Logf("the log was written in %s", time.Since(began).Round(time.Millisecond))
	w.Start(founder, "--bpf-lb-sock=false") // both agents share a cgroup, so it would translate the worker's probes
	began = time.Now()
	worker := w.join("w1", "--voter=false")
	b.ReportMetric(time.Since(began).Seconds(), "s/join")
	w.equal()
	awaitCheckpoints(b, worker)
	joining := memoryOf(b, worker.Agent.Cmd.Process.Pid, "VmHWM")
	b.ReportMetric(float64(joining)/1024, "MiB/joining")
	pod := w.NewNS("t-pod")
	for range b.N {
		worker.Agent.Stop()
		<-worker.Agent.Ended
		began := time.Now()
		w.Restart(worker)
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
				var err error
				if i%2 == 0 {
					add := &varvev1.AddEndpointRequest{Name: "pod", Netns: pod.Path(), Labels: map[string]string{"app": fmt.Sprint("app", i%7)}}
					_, err = founder.Client.Endpoints.Add(b.Context(), connect.NewRequest(add))
				} else {
					_, err = founder.Client.Endpoints.Delete(b.Context(), connect.NewRequest(&varvev1.DeleteEndpointRequest{Name: "pod"}))
				}
				w.Must(err)
				time.Sleep(15 * time.Millisecond) // until the worker has it in force
			}))
		}
		slices.Sort(costs)
		b.ReportMetric(float64(costs[len(costs)/2].Microseconds()), "us/pod")
		awaitCheckpoints(b, worker)
		idle := cost(func() { time.Sleep(*largeIdle) })
		b.ReportMetric(100*idle.Seconds()/largeIdle.Seconds(), "%cpu-idle")
		began = time.Now()
		busy := cost(func() { // includes all that an idle agent does in this time
			w.churn(founder, 325, churned)
			w.equal()
		})
		b.ReportMetric(churned/time.Since(began).Seconds(), "pods/s-of-325")
		began = time.Now()
		w.churn(founder, flood, 2*flood)
		w.equal()
		b.ReportMetric(2*flood/time.Since(began).Seconds(), "pods/s")
		b.ReportMetric(float64(busy.Microseconds())/churned, "us/pod-at-325/s")
		b.ReportMetric(float64(memoryOf(b, pid, "VmRSS"))/1024, "MiB/rss")
		b.ReportMetric(float64(max(joining, memoryOf(b, pid, "VmHWM")))/1024, "MiB/highest")
		b.ReportMetric(float64(mapsOf(b, pid))/(1<<20), "MiB/maps")
	}
	b.ReportMetric(0, "ns/op")
}

// awaitCheckpoints waits until an agent has written the checkpoints that follow a start. It pauses for a second
// between two of them. Its stacks show that work, however busy the machine is.
func awaitCheckpoints(b testing.TB, m *testcluster.Machine) {
	b.Helper()
	for busy := time.Now(); time.Since(busy) < 3*time.Second; time.Sleep(200 * time.Millisecond) {
		stacks := getFrom(b, m, "/debug/pprof/goroutine?debug=1")
		if !bytes.Contains(stacks, []byte("(*Keeper).Run")) {
			b.Fatal("the agent's stacks lack the keeper of the history")
		}
		if bytes.Contains(stacks, []byte("(*Keeper).round")) {
			busy = time.Now()
		}
	}
}

// getFrom returns a page that an agent serves on its socket.
func getFrom(t testing.TB, m *testcluster.Machine, path string) []byte {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", m.Socket())
	}}}
	defer client.CloseIdleConnections()
	r, err := client.Get("http://varve" + path)
	if err != nil {
		t.Fatal(err)
	}
	page, err := io.ReadAll(r.Body)
	if err = errors.Join(err, r.Body.Close()); err != nil || r.StatusCode == http.StatusNotFound {
		t.Fatalf("%s: %s, %v", path, r.Status, err)
	}
	return page
}

// churn adds and removes pods on the simulated nodes. It appends the events every 100 ms, as
// a voter with 400 followers sends them.
func (w *testCluster) churn(leader *testcluster.Machine, perSecond, churned int) {
	const every = 100 * time.Millisecond
	peer := w.asVoter(leader)
	began := time.Now()
	for events, at := 0, every; events < churned; at += every {
		request := &varvev1.CommitRequest{Each: true}
		for ; events < min(churned, int(time.Duration(perSecond)*at/time.Second)); events++ {
			// A hundred pods come, then the same hundred go.
			i := events/200*100 + events%100
			place := i % (200 * *largeNodes) // few nodes use their addresses again
			pod := large(*largeNodes).pod(podsOfApp**largeNodes+place, i%*largeNodes)
			pod.Incarnation = uint64(began.UnixNano()) + uint64(i)
			e := &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: pod}}
			if events%200 >= 100 {
				e.Payload = &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{Ref: pod.Ref, Incarnation: pod.Incarnation}}
			}
			err := setSender(e, eventpb.Role_ROLE_NODE, pod.Node)
			encoded, merr := log.Marshal(e)
			w.Must(err, merr)
			request.Events = append(request.Events, encoded)
		}
		r, err := peer.Commit(w.Context(), connect.NewRequest(request))
		w.Must(err)
		for _, x := range r.Msg.Results {
			if log.Outcome(x.Outcome) != log.OutcomeApplied {
				w.Fatalf("revision %d: %s", x.Revision, x.Reason)
			}
		}
		time.Sleep(time.Until(began.Add(at)))
	}
}

// asVoter returns a client that calls a voter with the voter's own certificate. It may append events of any node.
func (w *testCluster) asVoter(m *testcluster.Machine) varvev1connect.PeerServiceClient {
	credentials, err := trust.Open(m.Credentials())
	w.Must(err)
	var c net.Conn
	err = m.NS.Do(func() (err error) {
		c, err = new(net.Dialer).DialContext(w.Context(), "tcp", net.JoinHostPort(m.Addr.String(), port.Default))
		return err
	})
	w.Must(err)
	w.Cleanup(func() { c.Close() })
	dial := func(context.Context, string, string) (net.Conn, error) {
		return tls.Client(c, credentials.Client(credentials.ID())), nil
	}
	return varvev1connect.NewPeerServiceClient(&http.Client{Transport: &http.Transport{DialTLSContext: dial}}, "https://voter")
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

// mapsOf returns the bytes of the BPF maps that a process has open.
func mapsOf(b *testing.B, pid int) (sum int) {
	b.Helper()
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fdinfo/*", pid)) // fails only for a bad pattern
	sizeAndID, seen := regexp.MustCompile(`memlock:\s+(\d+)\nmap_id:\s+(\d+)`), map[string]bool{}
	for _, file := range files {
		text, _ := os.ReadFile(file) // it may be closed meanwhile
		if m := sizeAndID.FindStringSubmatch(string(text)); m != nil && !seen[m[2]] {
			size, _ := strconv.Atoi(m[1])
			sum, seen[m[2]] = sum+size, true
		}
	}
	if sum == 0 {
		b.Fatalf("process %d has no maps", pid)
	}
	return sum
}
