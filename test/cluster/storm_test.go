package cluster

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

var (
	storm   = flag.Duration("storm", 15*time.Second, "how long machines fail at random")
	voters  = flag.Int("voters", 3, "how many nodes vote in the storm: 3 or 5")
	workers = flag.Int("workers", 2, "how many nodes follow the log in the storm")
	pace    = flag.Duration("pace", 0, "how long each client of the storm pauses between its calls; without a pause, long storms fill the disks")
)

// A machine fails for up to shortFault. Every fourth failure lasts for up to longFault, if the storm is
// much longer: then the others notice that it is silent, and its own watchdogs act.
const (
	shortFault = 3 * time.Second
	longFault  = 40 * time.Second
)

func longestFault() time.Duration { return max(shortFault, min(longFault, *storm/10)) }

// fault is a failure of a machine, with functions to start and end it.
type fault struct {
	name  string
	begin func(*testcluster.Machine) error
	end   func(*testcluster.Machine) error
}

var faults = []fault{
	{"killed", func(m *testcluster.Machine) error { m.Agent.Kill(); return nil }, (*testcluster.Machine).Restart},
	{"stopped", func(m *testcluster.Machine) error { m.Agent.Stop(); return nil }, (*testcluster.Machine).Restart},
	{"paused", func(m *testcluster.Machine) error { return m.Pause(true) }, func(m *testcluster.Machine) error { return m.Pause(false) }},
	{"unplugged", func(m *testcluster.Machine) error { return m.Plug(false) }, func(m *testcluster.Machine) error { return m.Plug(true) }},
	{"deaf", func(m *testcluster.Machine) error { return m.Lose(testcluster.In) }, (*testcluster.Machine).LoseNone},
	{"mute", func(m *testcluster.Machine) error { return m.Lose(testcluster.Out) }, (*testcluster.Machine).LoseNone},
	{"nearly full disk", func(m *testcluster.Machine) error { return m.Fill(testcluster.LowSpace) }, (*testcluster.Machine).Free},
	{"full disk", func(m *testcluster.Machine) error { return m.Fill(0) }, (*testcluster.Machine).Free},
	{"hung disk", func(m *testcluster.Machine) error { return m.Freeze(true) }, func(m *testcluster.Machine) error { return m.Freeze(false) }},
	{"clock ahead", func(m *testcluster.Machine) error { return m.SetClock(clockStep) }, func(m *testcluster.Machine) error { return m.SetClock(0) }},
	{"clock behind", func(m *testcluster.Machine) error { return m.SetClock(-clockStep) }, func(m *testcluster.Machine) error { return m.SetClock(0) }},
}

// keepsLittle has the settings with which a voter needs a snapshot after a short absence.
const keepsLittle = "snapshot-threshold: 256\nraft-trailing-logs: 32\n"

// clockStep is by how much a wrong clock is off.
const clockStep = time.Hour

// Machines fail at random, one or several at once, and come back in any order, while clients append on all
// nodes, and change policies and labels. At the end, all nodes must have the same log and state, and it must
// be in force. All acknowledged events must be in the log, once and in order. No node may ever have gone
// back to an older revision. Some absences are longer than Raft keeps entries, but each node must have the whole history.
func TestStorm(t *testing.T) {
	seed := testseed.Get(t)
	rnd := rand.New(rand.NewPCG(seed, 1))
	w := newTestCluster(t)
	w.Settings = keepsLittle
	for i := range *voters + *workers {
		m, args := w.machine(fmt.Sprintf("n%d", i+1)), []string{"--voters", strconv.Itoa(*voters)}
		w.Must(m.OwnDisk(t.Context()))
		if i > 0 {
			args = append(args, w.invitation()...)
		}
		w.Start(m, args...)
	}
	w.voters(*voters)
	var containers []*container
	for _, m := range w.nodes {
		containers = append(containers, w.run(m, "on-"+m.Name))
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	t.Cleanup(cancel)
	counters, racers, began := make([]*counter, len(w.nodes)), make([]*racer, len(w.nodes)), time.Now()
	for i, m := range w.nodes {
		racers[i] = &racer{id: i, rnd: rand.New(rand.NewPCG(seed, uint64(i)+2)), known: map[string]log.Revision{}}
		running.Go(func() { racers[i].run(ctx, t, w.nodes, began) })
		counters[i] = &counter{stream: "test/" + m.Name, rest: *pace}
		running.Go(func() { counters[i].run(ctx, t, m) })
		running.Go(func() { neverBack(ctx, t, m) })
		running.Go(func() { changeTables(ctx, containers[i]) })
	}

	w.outlastRaft(rnd)
	for end := time.Now().Add(*storm); time.Now().Before(end) && !t.Failed(); {
		w.failAtRandom(rnd)
		if rnd.IntN(2) == 0 { // otherwise the next fault comes before the cluster has recovered
			w.together()
		}
	}
	w.together()
	cancel()
	running.Wait()
	w.equal()
	w.verified()
	for _, m := range w.nodes {
		w.wholeHistory(m)
	}
	for _, c := range counters {
		c.check(w)
	}
	oneLog(t, racers)
	w.Varve(w.nodes[0], "log", "verify", "--peers")
	for _, c := range containers[1:] {
		w.speaks("to "+c.name, containers[0].NS, c.addrs...)
	}
}

// outlastRaft kills a voter, and starts it when the clients have appended so much that it needs a snapshot.
func (w *testCluster) outlastRaft(rnd *rand.Rand) {
	w.Helper()
	away := w.nodes[rnd.IntN(*voters)]
	away.Agent.Kill()
	newest := func() uint64 { return w.records(w.living()[0], &varvev1.ReadRequest{Tail: 1})[0].Revision }
	enough := newest() + 3*256
	testwait.True(w, "more events than Raft keeps", func() bool { return newest() > enough })
	w.Must(away.Restart())
	testwait.True(w, "a snapshot at "+away.Name, func() bool { return strings.Contains(away.Agent.Log(), "the history lacks records") })
}

// wholeHistory waits until `varve log verify` finds all records at a node. Until then the node may only ask for a retry.
func (w *testCluster) wholeHistory(m *testcluster.Machine) {
	w.Helper()
	w.Eventually("the whole history at "+m.Name, func(ctx context.Context) error {
		v, err := m.Client.Log.Verify(ctx, connect.NewRequest(&varvev1.VerifyRequest{}))
		if connect.CodeOf(err) == connect.CodeUnavailable {
			return err
		}
		if err != nil || v.Msg.First != 1 || v.Msg.Problem != "" {
			w.Errorf("%s: %v, %v", m.Name, v, err)
		}
		return nil
	})
	w.Varve(m, "log", "verify")
}

// failAtRandom lets some machines fail for a while, all in the same way or each in its own.
func (w *testCluster) failAtRandom(rnd *rand.Rand) {
	w.Helper()
	victims := rnd.Perm(len(w.nodes))[:1+rnd.IntN(len(w.nodes))]
	if rnd.IntN(2) == 0 {
		victims = victims[:1]
	}
	longest := shortFault
	if rnd.IntN(4) == 0 {
		longest = longestFault()
	}
	length := time.Duration(rnd.Int64N(int64(longest)))
	var said []string
	var ends []func() error
	kind, mixed := rnd.IntN(len(faults)), rnd.IntN(2) == 0
	for _, i := range victims {
		m, f := w.nodes[i], faults[kind]
		w.Must(f.begin(m))
		said, ends = append(said, m.Name+" "+f.name), append(ends, func() error { return f.end(m) })
		if strings.HasPrefix(f.name, "clock") {
			break // only one clock may be wrong, since the time of most voters counts
		}
		if mixed {
			kind = rnd.IntN(len(faults))
		}
	}
	w.Logf("%s for %s: %s", time.Now().Format(time.StampMilli), length.Round(time.Millisecond), strings.Join(said, ", "))
	<-time.After(length)
	for _, i := range rnd.Perm(len(ends)) {
		w.Must(ends[i]())
	}
}

// changeTables changes the labels and the policy of a container until ctx ends. The policy always allows
// port 80. Calls may fail: the test checks only that all nodes agree on the result.
func changeTables(ctx context.Context, c *container) {
	const manifest = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s}, spec: {endpointSelector: {matchLabels: {app: %[1]s}},
		ingress: [{fromEntities: [cluster], toPorts: [{ports: [{port: "80"}]}]}, {fromEntities: [cluster], icmps: [{fields: [{type: 8}, {family: IPv6, type: 128}]}]},
			{fromEndpoints: [{matchLabels: {turn: "%s"}}]}]}}`
	for n := 0; timing.Sleep(ctx, time.Second+10**pace); n++ {
		turn := strconv.Itoa(n % 3)
		call, cancel := context.WithTimeout(ctx, answerTime)
		_, _ = c.node.Client.Endpoints.SetLabels(call, connect.NewRequest(&varvev1.SetEndpointLabelsRequest{Name: c.name, Set: map[string]string{"turn": turn}}))
		_, _ = c.node.Client.Policies.Apply(call, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: fmt.Sprintf(manifest, c.name, turn)}))
		cancel()
	}
}

// together waits until all nodes have reached the newest revision of any node.
func (w *testCluster) together() {
	w.Helper()
	began := time.Now()
	head := uint64(0)
	for _, m := range w.nodes {
		w.Eventually("an answer of "+m.Name, func(ctx context.Context) error {
			s, err := m.Status(ctx)
			if err == nil {
				head = max(head, s.Revision)
			}
			return err
		})
	}
	for _, m := range w.nodes {
		w.Eventually(fmt.Sprintf("revision %d in force at %s", head+1, m.Name), func(ctx context.Context) error {
			s, err := m.Status(ctx)
			if err == nil && s.AppliedRevision <= head {
				err = fmt.Errorf("it is at %d", s.AppliedRevision)
			}
			return err
		})
	}
	w.Logf("together again after %s", time.Since(began).Round(time.Millisecond))
}

// verified lets each node compare its kernel's maps with its log.
func (w *testCluster) verified() {
	w.Helper()
	for _, m := range w.living() {
		s, err := m.Client.Agent.Status(w.Context(), connect.NewRequest(&varvev1.StatusRequest{Verify: true}))
		w.Must(err)
		for _, c := range s.Msg.Checks {
			if c.Name == "kernel" && !c.Ok {
				w.Errorf("%s: %s", m.Name, c.Message)
			}
		}
	}
}

// neverBack fails the test if a node shows an older revision than before.
func neverBack(ctx context.Context, t *testing.T, m *testcluster.Machine) {
	var log, force uint64
	for tick := time.NewTicker(50*time.Millisecond + *pace); ; {
		wait, cancel := context.WithTimeout(ctx, time.Second)
		s, err := m.Status(wait)
		cancel()
		if err == nil {
			if s.Revision < log || s.AppliedRevision < force {
				t.Errorf("%s went back from revision %d (in force %d) to %d (%d)", m.Name, log, force, s.Revision, s.AppliedRevision)
			}
			log, force = s.Revision, s.AppliedRevision
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// counter appends numbers on a node, one after the other.
type counter struct {
	stream string
	rest   time.Duration // pause after each number
	sent   int
	acked  []int
	at     []uint64 // revisions of the numbers
	lost   int      // appends with an error, which may or may not be in the log
}

func (c *counter) run(ctx context.Context, t *testing.T, m *testcluster.Machine) {
	client, err := api.New(m.Socket())
	if err != nil {
		t.Error(err)
		return
	}
	defer client.Close()
	for ; ctx.Err() == nil; c.sent++ {
		r, err := client.Log.Append(ctx, connect.NewRequest(noteIn(c.stream, c.sent)))
		if err != nil {
			c.lost++
			timing.Sleep(ctx, 20*time.Millisecond+c.rest)
			continue
		}
		if x := r.Msg.Results[0]; x.Outcome != varvev1.Outcome_OUTCOME_APPLIED {
			t.Errorf("%s: append %d: %v", m.Name, c.sent, x)
		}
		c.acked, c.at = append(c.acked, c.sent), append(c.at, r.Msg.Results[0].Revision)
		timing.Sleep(ctx, c.rest)
	}
}

// check compares the log with the acknowledged appends.
func (c *counter) check(w *testCluster) {
	w.Helper()
	in := map[int]uint64{}
	stream, err := w.nodes[0].Client.Log.Read(w.Context(), connect.NewRequest(&varvev1.ReadRequest{Filter: &varvev1.Filter{StreamPrefixes: []string{"note/" + c.stream}}}))
	w.Must(err)
	defer stream.Close()
	for stream.Receive() {
		r := stream.Msg()
		if r.Event.GetNote().GetStream() != c.stream {
			continue // test/n10 begins like test/n1
		}
		n, err := strconv.Atoi(r.Event.GetNote().GetJson())
		w.Must(err)
		if in[n] != 0 {
			w.Errorf("%s: append %d is there twice, at revisions %d and %d", c.stream, n, in[n], r.Revision)
		}
		in[n] = r.Revision
		if ahead := time.Until(time.Unix(0, r.TimeUnixNs)); ahead > clockStep/2 {
			w.Errorf("%s: append %d has a time that is %s ahead", c.stream, n, ahead)
		}
	}
	w.Must(stream.Err())
	if !slices.IsSorted(c.at) {
		w.Errorf("%s: appends were acknowledged out of order", c.stream)
	}
	for i, n := range c.acked {
		if in[n] != c.at[i] {
			w.Errorf("%s: append %d was acknowledged at revision %d, and is at %d", c.stream, n, c.at[i], in[n])
		}
	}
	w.Logf("%s: %d appends acknowledged, %d without an answer", c.stream, len(c.acked), c.lost)
}
