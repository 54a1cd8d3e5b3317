// Package kill tests the log with SIGKILL. The real binary is killed at random moments while several clients
// append. After each start, all acknowledged events must be there, no revision may be missing, and the hash
// chain must be correct. A replay of the whole history, a replay from the last snapshot, and the kernel's
// maps must have the same digests.
package kill

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testseed"
)

var (
	rounds  = flag.Int("rounds", 10, "how often the agent is killed")
	clients = flag.Int("clients", 6, "how many clients append at once")
	varve   = flag.String("varve", "", "the binary to test; empty: built from this tree")
)

const (
	// killAfterMax is the longest time between an agent's first answer and its kill.
	killAfterMax = 250 * time.Millisecond
	// patience is how long to wait for something that must happen, on a busy machine.
	patience = 3 * time.Minute
)

func TestAcknowledgedEventsSurviveSIGKILL(t *testing.T) {
	seed := testseed.Get(t)
	rnd := rand.New(rand.NewPCG(seed, 1))
	h := newHarness(t)

	for i := range *clients {
		h.spawn(func(ctx context.Context) { h.appendPolicies(ctx, i) })
	}
	h.spawn(h.relabel)
	for round := range *rounds {
		a := h.start()
		if round == 0 {
			h.addEndpoints(4)
		}
		// The clients continue meanwhile. The status compares everything at one revision.
		h.check(round)
		<-time.After(time.Duration(rnd.Int64N(int64(killAfterMax))))
		h.Must(a.Process.Kill())
		_ = a.Wait()
	}
	h.stopClients()
	h.start()
	h.check(*rounds)
	h.checkAcknowledged()
	if len(h.acked) < *rounds {
		t.Errorf("only %d appends were acknowledged in %d rounds: the test tests nothing", len(h.acked), *rounds)
	}
	t.Logf("%d rounds, %d acknowledged appends", *rounds, len(h.acked))
}

type harness struct {
	testcluster.Test
	dir    string
	binary string
	node   *testns.NS
	pods   []*testns.NS
	client *api.Client
	stop   context.CancelFunc
	ctx    context.Context
	wg     sync.WaitGroup

	mu    sync.Mutex
	acked map[string]uint64 // request id -> revision
}

func newHarness(t *testing.T) *harness {
	t.Helper()
	h := &harness{Test: testcluster.Test{TB: t}, dir: t.TempDir(), acked: map[string]uint64{}}
	var err error
	if h.binary = *varve; h.binary == "" {
		h.binary, err = testbin.Build(h.dir)
		h.Must(err)
	}
	h.node = h.NewNS("node")
	h.client, err = api.New(filepath.Join(h.dir, "varve.sock"))
	h.Must(err)
	t.Cleanup(h.client.Close)
	h.ctx, h.stop = context.WithCancel(context.Background())
	t.Cleanup(h.stopClients)
	// The agent mounts its bpffs here.
	t.Cleanup(func() { _ = exec.Command("umount", filepath.Join(h.dir, "bpf")).Run() })
	return h
}

func (h *harness) spawn(fn func(context.Context)) {
	h.wg.Add(1)
	go func() {
		defer h.wg.Done()
		fn(h.ctx)
	}()
}

func (h *harness) stopClients() {
	h.stop()
	h.wg.Wait()
}

// start starts the agent, and waits until policy is in force.
func (h *harness) start() *exec.Cmd {
	h.Helper()
	logFile, err := os.OpenFile(filepath.Join(h.dir, "agent.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	h.Must(err)
	defer logFile.Close()
	cmd := exec.Command(h.binary, "agent",
		"--state-dir", filepath.Join(h.dir, "state"), "--socket", filepath.Join(h.dir, "varve.sock"),
		"--bpf-root", filepath.Join(h.dir, "bpf"), "--node-name", "node",
		// The numbers are small, so that there are snapshots and compactions between kills.
		"--snapshot-threshold", "64", "--dns-proxy", "off")
	cmd.Stdout, cmd.Stderr = logFile, logFile
	h.Must(h.node.Do(cmd.Start))
	h.Cleanup(func() {
		if cmd.ProcessState == nil {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		}
	})
	deadline := time.Now().Add(patience)
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		_, err := h.client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
		cancel()
		if err == nil {
			return cmd
		}
		if time.Now().After(deadline) {
			text, _ := os.ReadFile(filepath.Join(h.dir, "agent.log"))
			h.Fatalf("the agent does not answer: %v\n%s", err, text[max(0, len(text)-4000):])
		}
		<-time.After(5 * time.Millisecond)
	}
}

func (h *harness) addEndpoints(n int) {
	h.Helper()
	for i := range n {
		ns := h.NewNS(fmt.Sprintf("pod%d", i))
		h.pods = append(h.pods, ns)
		_, err := h.client.Endpoints.Add(context.Background(), connect.NewRequest(&varvev1.AddEndpointRequest{
			Name: fmt.Sprintf("pod%d", i), Netns: ns.Path(), Labels: map[string]string{"app": fmt.Sprintf("app%d", i%2)},
		}))
		h.Must(err)
	}
}

// appendPolicies sets and deletes policies until ctx ends. It repeats each append, with the same request id,
// until it is acknowledged.
func (h *harness) appendPolicies(ctx context.Context, client int) {
	for n := 0; ctx.Err() == nil; n++ {
		id := fmt.Sprintf("c%d-%d", client, n)
		manifest := fmt.Sprintf(`{"apiVersion":"cilium.io/v2","kind":"CiliumNetworkPolicy","metadata":{"name":"p%d-%d"},
			"spec":{"endpointSelector":{"matchLabels":{"app":"app%d"}},"ingress":[{"fromEndpoints":[{"matchLabels":{"app":"app%d"}}],
			"toPorts":[{"ports":[{"port":"%d","protocol":"TCP"}]}]}]}}`, client, n%5, n%2, (n+1)%2, 1000+n%1000)
		for ctx.Err() == nil {
			resp, err := h.client.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: manifest, RequestId: id}))
			if err == nil {
				h.ack(id, resp.Msg.Policies[0].Revision)
				break
			}
			if code := connect.CodeOf(err); ctx.Err() == nil && code != connect.CodeUnavailable && code != connect.CodeCanceled && !isBroken(err) {
				h.Errorf("%s: %v", id, err)
				return
			}
			<-time.After(2 * time.Millisecond)
		}
	}
}

// isBroken tells whether a call failed because the agent died, and not because it refused the call.
func isBroken(err error) bool {
	var refused *connect.Error
	return !errors.As(err, &refused) || refused.Code() == connect.CodeUnknown || refused.Code() == connect.CodeInternal && strings.Contains(err.Error(), "EOF")
}

func (h *harness) ack(id string, revision uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.acked[id] = revision
}

// relabel changes the labels of endpoints and their namespace again and again.
func (h *harness) relabel(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		// Both calls fail while the agent is down, or if there is no endpoint yet.
		_, _ = h.client.Endpoints.SetLabels(ctx, connect.NewRequest(&varvev1.SetEndpointLabelsRequest{
			Name: fmt.Sprintf("pod%d", n%4), Set: map[string]string{"version": fmt.Sprint(n % 7)},
		}))
		_, _ = h.client.Namespaces.Apply(ctx, connect.NewRequest(&varvev1.ApplyNamespaceRequest{
			Name: "default", Labels: map[string]string{"n": fmt.Sprint(n % 3)},
		}))
		<-time.After(3 * time.Millisecond)
	}
}

// check compares a running agent's log, state, replay and kernel maps.
func (h *harness) check(round int) {
	h.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	verify, err := h.client.Log.Verify(ctx, connect.NewRequest(&varvev1.VerifyRequest{}))
	if err != nil {
		h.Fatalf("round %d: verify: %v", round, err)
	}
	v := verify.Msg
	if v.Problem != "" || v.First != 1 && v.Last != 0 {
		h.Fatalf("round %d: log of revisions %d to %d: bad at %d: %s", round, v.First, v.Last, v.BadRevision, v.Problem)
	}
	if string(v.ReplayDigest) != string(v.StateDigest) && v.Last != 0 {
		h.Fatalf("round %d: replay from zero gives state %x, snapshot and tail %x", round, v.ReplayDigest, v.StateDigest)
	}
	status, err := h.client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{Verify: true}))
	if err != nil {
		h.Fatalf("round %d: status: %v", round, err)
	}
	s := status.Msg
	for _, d := range s.Differences {
		h.Errorf("round %d: %s: %s %s: want %s, have %s", round, d.Table, d.Kind, d.Key, d.Want, d.Have)
	}
	if string(s.TablesDigest) != string(s.KernelDigest) {
		h.Errorf("round %d: tables have digest %x, the kernel %x", round, s.TablesDigest, s.KernelDigest)
	}
	for _, c := range s.Checks {
		if !c.Ok {
			h.Errorf("round %d: %s: %s", round, c.Name, c.Message)
		}
	}
	if h.Failed() {
		h.FailNow()
	}
}

// checkAcknowledged checks that the log has all acknowledged events.
func (h *harness) checkAcknowledged() {
	h.Helper()
	stream, err := h.client.Log.Read(context.Background(), connect.NewRequest(&varvev1.ReadRequest{}))
	h.Must(err)
	defer stream.Close()
	found := map[string]uint64{}
	next := uint64(1)
	for stream.Receive() {
		r := stream.Msg()
		if r.Revision != next {
			h.Fatalf("revision %d follows %d", r.Revision, next-1)
		}
		next++
		if id := r.Event.GetRequestId(); id != "" {
			if old, ok := found[id]; ok {
				h.Errorf("%s was applied twice, at revisions %d and %d", id, old, r.Revision)
			}
			found[id] = r.Revision
		}
	}
	h.Must(stream.Err())
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, rev := range h.acked {
		switch got, ok := found[id]; {
		case !ok:
			h.Errorf("%s was acknowledged at revision %d and is lost", id, rev)
		case got != rev:
			h.Errorf("%s was acknowledged at revision %d and is at %d", id, rev, got)
		}
	}
}
