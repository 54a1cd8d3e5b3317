package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
)

// varve runs a varve command. Errors include its output.
func varve(args ...string) error {
	_, err := output(args...)
	return err
}

// output runs a varve command, and returns its standard output. Errors include its standard error.
func output(args ...string) (string, error) {
	var out, said bytes.Buffer
	cmd := exec.Command(binary, args...)
	cmd.Stdout, cmd.Stderr = &out, &said
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%w: %s%s", err, out.String(), said.String())
	}
	return out.String(), nil
}

// await waits until a condition is true. Otherwise the test ends with the agent's log.
func (n *node) await(a *testbin.Process, what string, holds func() bool) {
	n.Helper()
	n.Eventually(what, func(context.Context) error {
		if !holds() {
			return errors.New(a.Log())
		}
		return nil
	})
}

// historyFiles returns the files of the node's history with this suffix.
func (n *node) historyFiles(ending string) []string {
	n.Helper()
	found, err := filepath.Glob(filepath.Join(n.state, "log", "history", "*"+ending))
	n.Must(err)
	return found
}

// On a full disk there must be no incomplete checkpoints, compressed segments or saved files. Errors must be
// reported, and old files must stay. When there is space again, the missing files must be written.
func TestFullDiskBesideAppends(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.tmpfs(128 * mib)
	a := n.start()
	acked := n.appendMany("e", 100)
	n.stop(a)
	digests := n.divided(false)
	plain := map[string]int64{} // sizes of the complete segments
	segments := n.historyFiles(".history")
	for _, s := range segments[:len(segments)-1] {
		info, err := os.Stat(s)
		n.Must(err)
		plain[s] = info.Size()
	}
	if len(plain) < 3 {
		t.Fatalf("%v: the test wants more segments", segments)
	}
	saved := map[string][]string{"export.varve": {"log", "export", "--force"}, "state.varve": {"snapshot", "save", "--force"}}
	before := []byte("what was saved before")
	for name := range saved {
		n.Must(os.WriteFile(filepath.Join(n.state, name), before, 0o600))
	}

	n.fill("ballast", 60*mib) // leaves less space than is reserved for appends
	a = n.launch("--checkpoint-events", "16")
	if !n.up(a) {
		t.Fatalf("the agent ended:\n%s", a.Log())
	}
	n.await(a, "a checkpoint is refused", func() bool {
		return strings.Contains(a.Log(), "checkpoint of revision") && strings.Contains(a.Log(), "free some space")
	})
	a.Kill()
	a = n.launch() // has few checkpoints, so that it starts to compress segments
	if !n.up(a) {
		t.Fatalf("the agent ended:\n%s", a.Log())
	}
	n.await(a, "packing is refused", func() bool {
		return strings.Contains(a.Log(), "pack the history segment of revision") && strings.Contains(a.Log(), "free some space")
	})
	n.fill("rest", 0)
	save := func(name string) error {
		return varve(append(saved[name], "-f", filepath.Join(n.state, name), "--socket", filepath.Join(n.dir, "varve.sock"))...)
	}
	for name := range saved {
		err := save(name)
		if err == nil || !strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), "no space left on device") {
			t.Errorf("%s on a full disk: %v", name, err)
		}
		if got, err := os.ReadFile(filepath.Join(n.state, name)); err != nil || !bytes.Equal(got, before) {
			t.Errorf("%s is now %q, %v", name, got, err)
		}
		if left, _ := filepath.Glob(filepath.Join(n.state, "."+name+".*")); len(left) > 0 {
			t.Errorf("%v is left over", left)
		}
	}
	if left := append(n.historyFiles(".checkpoint"), n.historyFiles(".new")...); len(left) > 0 {
		t.Errorf("%v is there, on a full disk", left)
	}
	for s, was := range plain {
		if info, err := os.Stat(s); err != nil || info.Size() != was {
			t.Errorf("%s was touched on a full disk: %v, %v", s, info, err)
		}
	}
	if err := n.holds(acked); err != nil {
		t.Errorf("on a full disk: %v", err)
	}

	for _, name := range []string{"ballast", "rest"} {
		n.Must(os.Remove(filepath.Join(n.state, name)))
	}
	n.await(a, "packing with space again", func() bool {
		for s, was := range plain {
			if info, err := os.Stat(s); err != nil || info.Size() >= was {
				return false
			}
		}
		return true
	})
	for at, want := range digests {
		got, err := n.client.Audit.At(t.Context(), connect.NewRequest(&varvev1.AuditAtRequest{At: fmt.Sprint(at), Summary: true}))
		if err != nil || !bytes.Equal(got.Msg.StateDigest, want[:]) {
			t.Fatalf("revision %d, once packed: %v", at, err)
		}
	}
	if err := n.holds(acked); err != nil {
		t.Errorf("once packed: %v", err)
	}
	a.Kill()
	n.fill("ballast", 60*mib)
	a = n.launch("--checkpoint-events", "16")
	if !n.up(a) {
		t.Fatalf("the agent ended:\n%s", a.Log())
	}
	n.await(a, "a checkpoint is refused once more", func() bool { return strings.Contains(a.Log(), "checkpoint of revision") })
	n.Must(os.Remove(filepath.Join(n.state, "ballast")))
	n.await(a, "a checkpoint with space again", func() bool { return len(n.historyFiles(".checkpoint")) > 0 })
	for name := range saved {
		if err := save(name); err != nil {
			t.Errorf("with space again: %v", err)
		}
		if err := varve("snapshot", "inspect", filepath.Join(n.state, name)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := n.holds(acked); err != nil {
		t.Errorf("with space again: %v", err)
	}
}
