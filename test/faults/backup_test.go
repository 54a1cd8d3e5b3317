package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/test/forge"
)

// Somebody replaces the state directory with an older copy. The agent must notice it, and keep the policies
// in the kernel, until an operator confirms the restored backup. Then the log must record it, and clients
// that have read newer events must get an error.
func TestOlderStateDirectory(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	a := n.start()
	n.appendMany("before", 3)
	n.stop(a)
	backup := filepath.Join(n.dir, "backup")
	n.Must(os.CopyFS(backup, os.DirFS(n.state)))
	a = n.start()
	tr := n.traffic() // also adds a policy that denies, which the copy does not have
	line := strings.TrimSpace(n.mustCLI("log", "head"))
	seen, err := n.client.Agent.Status(t.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
	n.Must(err)
	a.Kill()
	n.restore(backup)

	a = n.launch()
	var refusal string
	n.await(a, "the agent says that it waits", func() bool {
		_, err := n.cli("log", "tail")
		refusal = fmt.Sprint(err)
		return strings.Contains(refusal, "confirm-backup")
	})
	if !strings.Contains(refusal, "the kernel") || !strings.Contains(refusal, "stays in force") {
		t.Errorf("the reason: %s", refusal)
	}
	tr.goesOn("while the agent waits")
	_, after, _ := strings.Cut(refusal, "confirm-backup ")
	revision := strings.Fields(after)[0]
	if out, err := n.cli("log", "confirm-backup", "1"); err == nil {
		t.Errorf("another revision is confirmed: %s", out)
	}
	n.mustCLI("log", "confirm-backup", revision)
	if !n.up(a) {
		t.Fatalf("the agent ended:\n%s", a.Log())
	}
	if out := n.mustCLI("log", "read", "--kind", "backup-restored"); !strings.Contains(out, "root") {
		t.Errorf("the log does not say who confirmed:\n%s", out)
	}
	for what, chain := range map[string][]byte{"with what it saw": seen.Msg.Chain, "without": nil} {
		s, err := n.client.Log.Subscribe(t.Context(), connect.NewRequest(&varvev1.SubscribeRequest{After: seen.Msg.Revision, AfterChain: chain}))
		if err == nil {
			s.Receive()
			err = s.Err()
			s.Close()
		}
		if connect.CodeOf(err) != connect.CodeFailedPrecondition {
			t.Errorf("a client goes on %s: %v", what, err)
		}
	}
	if out, err := n.cli("log", "verify", "--witness", line); err == nil {
		t.Errorf("a head of what is lost is verified:\n%s", out)
	}
	// The confirmation is needed only once.
	n.stop(a)
	n.stop(n.start())

	// After a reboot the kernel has no policies, so the backup is used without a question.
	n.restore(backup)
	n.Must(unix.Unmount(filepath.Join(n.dir, "bpf"), unix.MNT_DETACH))
	n.stop(n.start())
}

// Somebody changes a policy in a Raft snapshot so that it allows everybody, and corrects the checksums. That
// must never get into the kernel. The agent must compute the state from the history instead.
func TestForgedSnapshot(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	a := n.start()
	tr := n.traffic()
	n.appendMany("more", 64) // causes a snapshot that has the policy
	n.stop(a)
	n.Must(forge.RaftSnapshots(n.state, func(r *eventpb.SnapshotRecord) {
		for _, s := range r.GetPolicy().GetSet().GetSpecs() {
			s.Ingress = []*eventpb.Rule{{AnyPeer: true}}
		}
	}))
	if out, err := output("log", "verify", "--log", n.state); !strings.Contains(out+fmt.Sprint(err), "an agent could not start") {
		t.Errorf("log verify: %v\n%s", err, out)
	}
	n.refused(n.launch(), "a snapshot or a checkpoint of the log was changed")
	tr.goesOn("after the agent refused the forged snapshot")

	anew := filepath.Join(n.dir, "anew")
	if _, err := output("log", "backup", "--log", n.state, anew); err != nil {
		t.Fatal(err)
	}
	n.Must(os.RemoveAll(filepath.Join(n.state, "log")))
	n.Must(os.CopyFS(filepath.Join(n.state, "log"), os.DirFS(filepath.Join(anew, "log"))))
	n.start()
	tr.goesOn("with the state that the history leads to")
}
