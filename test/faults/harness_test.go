// Package faults tests the real binary with damaged disks: full or read-only disks, changed bits, cut and
// missing files, and a second agent with the same directory. The agent must either work correctly, with all
// acknowledged events, or end with an error that names the problem and the remedy.
package faults

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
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
	testcluster.Test
	dir    string
	state  string
	ns     *testns.NS
	client *api.Client
}

func newNode(t *testing.T) *node {
	t.Helper()
	n := &node{Test: testcluster.Test{TB: t, Patience: patience}, dir: t.TempDir()}
	n.state = filepath.Join(n.dir, "state")
	n.ns = n.NewNS("node")
	var err error
	n.client, err = api.New(filepath.Join(n.dir, "varve.sock"))
	n.Must(err)
	t.Cleanup(n.client.Close)
	// The agent mounts its bpffs here.
	t.Cleanup(func() { _ = unix.Unmount(filepath.Join(n.dir, "bpf"), 0) })
	return n
}

// tmpfs mounts a tmpfs of this size, in bytes, at the state directory.
func (n *node) tmpfs(size int) {
	n.Helper()
	n.Must(os.MkdirAll(n.state, 0o750))
	n.Must(unix.Mount("tmpfs", n.state, "tmpfs", 0, fmt.Sprintf("size=%d", size)))
	// Unmount lazily, since after a failed test an agent may still run.
	n.Cleanup(func() { _ = unix.Unmount(n.state, unix.MNT_DETACH) })
}

// launch starts an agent without waiting for it. args can replace the node's directories.
func (n *node) launch(args ...string) *testbin.Process {
	n.Helper()
	a, err := testbin.Start(n.ns, binary, append([]string{
		"agent", "--state-dir", n.state,
		"--socket", filepath.Join(n.dir, "varve.sock"), "--bpf-root", filepath.Join(n.dir, "bpf"),
		"--node-name", "node", "--snapshot-threshold", "32", "--dns-proxy", "off",
	}, args...)...)
	n.Must(err)
	n.Cleanup(func() {
		a.Kill()
		for _, bad := range []string{"panic", "fatal error", "goroutine "} {
			if strings.Contains(a.Log(), bad) {
				n.Errorf("the agent's output has %q:\n%s", bad, a.Log())
			}
		}
	})
	return a
}

// stop ends an agent with SIGTERM.
func (n *node) stop(a *testbin.Process) {
	n.Helper()
	_ = a.Cmd.Process.Signal(unix.SIGTERM)
	select {
	case <-a.Ended:
	case <-time.After(patience):
		n.Fatalf("the agent does not stop:\n%s", a.Log())
	}
}

// up waits until an agent answers or has ended.
func (n *node) up(a *testbin.Process) bool {
	n.Helper()
	deadline := time.Now().Add(patience)
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		_, err := n.client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
		cancel()
		if err == nil {
			return true
		}
		select {
		case <-a.Ended:
			return false
		case <-time.After(5 * time.Millisecond):
		}
		if time.Now().After(deadline) {
			n.Fatalf("the agent neither answers nor ends: %v\n%s", err, a.Log())
		}
	}
}

func (n *node) start() *testbin.Process {
	n.Helper()
	a := n.launch()
	if !n.up(a) {
		n.Fatalf("the agent ended:\n%s", a.Log())
	}
	return a
}

// refused waits until an agent has ended, and checks that its output contains all these parts.
func (n *node) refused(a *testbin.Process, parts ...string) {
	n.Helper()
	select {
	case <-a.Ended:
	case <-time.After(patience):
		n.Fatalf("the agent runs:\n%s", a.Log())
	}
	if a.Cmd.ProcessState.Success() {
		n.Error("the agent ended without an error")
	}
	for _, part := range parts {
		if !strings.Contains(a.Log(), part) {
			n.Errorf("the agent's output lacks %q:\n%s", part, a.Log())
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
	n.Helper()
	acked := map[string]uint64{}
	for i := range count {
		id := fmt.Sprintf("%s-%d", prefix, i)
		rev, err := n.append(context.Background(), id)
		n.Must(err)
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
