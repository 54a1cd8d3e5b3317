// Package faults tests the real binary with damaged disks: full or read-only disks, changed bits, cut and
// missing files, and a second agent with the same directory. The agent must either work correctly, with all
// acknowledged events, or end with an error that names the problem and the remedy.
package faults

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/log/eventpb"
)

var (
	flips = flag.Int("flips", 2, "how many places of each file of the state directory have a bit flipped")
)

// patience is how long to wait for something that must happen, on a busy or emulated machine.
const patience = 3 * time.Minute

// binary is the path of the varve binary, which is built only once.
var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// node has the directories for agents, which run one after the other.
type node struct {
	t      *testing.T
	dir    string
	state  string
	ns     *testns.NS
	client *api.Client
}

func newNode(t *testing.T) *node {
	t.Helper()
	n := &node{t: t, dir: t.TempDir()}
	n.state = filepath.Join(n.dir, "state")
	var err error
	if n.ns, err = testns.New("node"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.ns.Close() })
	if n.client, err = api.New(filepath.Join(n.dir, "varve.sock")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.client.Close)
	// The agent mounts its bpffs here.
	t.Cleanup(func() { _ = unix.Unmount(filepath.Join(n.dir, "bpf"), 0) })
	return n
}

// tmpfs mounts a tmpfs of this size, in bytes, at the state directory.
func (n *node) tmpfs(size int) {
	n.t.Helper()
	if err := os.MkdirAll(n.state, 0o750); err != nil {
		n.t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", n.state, "tmpfs", 0, fmt.Sprintf("size=%d", size)); err != nil {
		n.t.Fatal(err)
	}
	// Unmount lazily, since after a failed test an agent may still run.
	n.t.Cleanup(func() { _ = unix.Unmount(n.state, unix.MNT_DETACH) })
}

// agent is a running agent.
type agent struct {
	cmd    *exec.Cmd
	mu     sync.Mutex
	output bytes.Buffer
	ended  chan struct{} // closed when the process has ended
}

// Write implements io.Writer for the process's output.
func (a *agent) Write(b []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.output.Write(b)
}

func (a *agent) log() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.output.String()
}

// launch starts an agent without waiting for it. args can replace the node's directories.
func (n *node) launch(args ...string) *agent {
	n.t.Helper()
	a := &agent{ended: make(chan struct{})}
	a.cmd = exec.Command(binary, append([]string{
		"agent", "--state-dir", n.state,
		"--socket", filepath.Join(n.dir, "varve.sock"), "--bpf-root", filepath.Join(n.dir, "bpf"),
		"--node-name", "node", "--snapshot-threshold", "32", "--dns-proxy", "off",
	}, args...)...)
	a.cmd.Stdout, a.cmd.Stderr = a, a
	if err := n.ns.Do(a.cmd.Start); err != nil {
		n.t.Fatal(err)
	}
	go func() {
		defer close(a.ended)
		_ = a.cmd.Wait()
	}()
	n.t.Cleanup(func() {
		a.kill()
		for _, bad := range []string{"panic", "fatal error", "goroutine "} {
			if strings.Contains(a.log(), bad) {
				n.t.Errorf("the agent's output has %q:\n%s", bad, a.log())
			}
		}
	})
	return a
}

func (a *agent) kill() {
	_ = a.cmd.Process.Kill()
	<-a.ended
}

// stop ends an agent with SIGTERM.
func (n *node) stop(a *agent) {
	n.t.Helper()
	_ = a.cmd.Process.Signal(unix.SIGTERM)
	select {
	case <-a.ended:
	case <-time.After(patience):
		n.t.Fatalf("the agent does not stop:\n%s", a.log())
	}
}

// up waits until an agent answers or has ended.
func (n *node) up(a *agent) bool {
	n.t.Helper()
	deadline := time.Now().Add(patience)
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		_, err := n.client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
		cancel()
		if err == nil {
			return true
		}
		select {
		case <-a.ended:
			return false
		case <-time.After(5 * time.Millisecond):
		}
		if time.Now().After(deadline) {
			n.t.Fatalf("the agent neither answers nor ends: %v\n%s", err, a.log())
		}
	}
}

func (n *node) start() *agent {
	n.t.Helper()
	a := n.launch()
	if !n.up(a) {
		n.t.Fatalf("the agent ended:\n%s", a.log())
	}
	return a
}

// refused waits until an agent has ended, and checks that its output contains all these parts.
func (n *node) refused(a *agent, parts ...string) {
	n.t.Helper()
	select {
	case <-a.ended:
	case <-time.After(patience):
		n.t.Fatalf("the agent runs:\n%s", a.log())
	}
	if a.cmd.ProcessState.Success() {
		n.t.Error("the agent ended without an error")
	}
	for _, part := range parts {
		if !strings.Contains(a.log(), part) {
			n.t.Errorf("the agent's output lacks %q:\n%s", part, a.log())
		}
	}
}

// append appends one event with a request id, and returns its revision.
func (n *node) append(ctx context.Context, id string) (uint64, error) {
	resp, err := n.client.Log.Append(ctx, connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{
		RequestId: id,
		Payload:   &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: "shop", Labels: map[string]string{"id": id}}},
	}}}))
	if err != nil {
		return 0, err
	}
	return resp.Msg.Results[0].Revision, nil
}

// appendMany appends n events, and returns the acknowledged ones.
func (n *node) appendMany(prefix string, count int) map[string]uint64 {
	n.t.Helper()
	acked := map[string]uint64{}
	for i := range count {
		id := fmt.Sprintf("%s-%d", prefix, i)
		rev, err := n.append(context.Background(), id)
		if err != nil {
			n.t.Fatal(err)
		}
		acked[id] = rev
	}
	return acked
}

// holds checks the log of a running agent: the hash chain must be correct, and all acknowledged events must
// be at their revisions.
func (n *node) holds(acked map[string]uint64) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	verify, err := n.client.Log.Verify(ctx, connect.NewRequest(&varvev1.VerifyRequest{}))
	if err != nil {
		return fmt.Errorf("verify: %w", err)
	}
	if v := verify.Msg; v.Problem != "" || v.First != 1 || string(v.ReplayDigest) != string(v.StateDigest) {
		return fmt.Errorf("verify: revisions %d to %d, bad at %d: %q; replay %x, state %x", v.First, v.Last, v.BadRevision, v.Problem, v.ReplayDigest, v.StateDigest)
	}
	stream, err := n.client.Log.Read(ctx, connect.NewRequest(&varvev1.ReadRequest{}))
	if err != nil {
		return err
	}
	defer stream.Close()
	found := map[string]uint64{}
	for stream.Receive() {
		if id := stream.Msg().Event.GetRequestId(); id != "" {
			found[id] = stream.Msg().Revision
		}
	}
	if err := stream.Err(); err != nil {
		return err
	}
	var lost []error
	for id, rev := range acked {
		if found[id] != rev {
			lost = append(lost, fmt.Errorf("%s was acknowledged at revision %d and is at %d", id, rev, found[id]))
		}
	}
	return errors.Join(lost...)
}
