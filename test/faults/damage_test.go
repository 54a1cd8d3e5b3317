package faults

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// damaged has the state directory of a stopped agent, and the events that were acknowledged.
func damaged(t *testing.T) (n *node, pristine string, acked map[string]uint64) {
	t.Helper()
	n = newNode(t)
	a := n.start()
	acked = n.appendMany("e", 100)
	n.stop(a)
	pristine = filepath.Join(n.dir, "pristine")
	if err := os.CopyFS(pristine, os.DirFS(n.state)); err != nil {
		t.Fatal(err)
	}
	return n, pristine, acked
}

// restore replaces the node's state directory with an undamaged copy.
func (n *node) restore(pristine string) {
	n.Helper()
	n.Must(os.RemoveAll(n.state))
	n.Must(os.CopyFS(n.state, os.DirFS(pristine)))
}

// reboot is like restore, but also removes everything from the kernel, as after a reboot.
func (n *node) reboot(pristine string) {
	n.Helper()
	_ = unix.Unmount(filepath.Join(n.dir, "bpf"), unix.MNT_DETACH) // fails if it is not mounted
	n.restore(pristine)
}

// files returns the paths of all files in the state directory that are not empty.
func files(t *testing.T, dir string) []string {
	t.Helper()
	var out []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || d.Name() == "LOCK" {
			return err
		}
		info, err := d.Info()
		if err == nil && info.Size() > 0 {
			name, _ := filepath.Rel(dir, path)
			out = append(out, name)
		}
		return err
	})
	if err != nil || len(out) == 0 {
		t.Fatal(out, err)
	}
	return out
}

// survives starts an agent with a damaged directory. It must have all acknowledged events, or end with an
// error that names the damage. If only the history is damaged, it must run with the right state, and report
// what is lost.
func (n *node) survives(what string, acked map[string]uint64) {
	n.Helper()
	a := n.launch()
	defer a.Kill()
	if strings.HasPrefix(what, member.AuthorityFile) {
		n.awaitsKey(a, acked)
		return
	}
	if n.up(a) {
		if err := n.holds(acked); err == nil {
			return
		} else if lost, tells := n.tellsLoss(a, acked); tells != nil {
			n.Errorf("%s: the agent runs, but %v, and %v\n%s", what, err, tells, a.Log())
		} else {
			n.Logf("%s: %d of %d revisions are lost", what, lost, len(acked))
		}
		return
	}
	if strings.HasPrefix(what, filepath.Join("log", "history")) {
		n.Errorf("%s: the agent does not run over a damaged history:\n%s", what, a.Log())
	}
	if a.Cmd.ProcessState.Success() || !strings.Contains(a.Log(), n.state) && !strings.Contains(a.Log(), "revision") {
		n.Errorf("%s: the error names neither a file nor a revision:\n%s", what, a.Log())
	}
	n.Logf("%s: refused: %s", what, lastLine(a.Log()))
}

// awaitsKey checks that an agent with a damaged CA names the file, unless the key still works.
func (n *node) awaitsKey(a *testbin.Process, acked map[string]uint64) {
	n.Helper()
	ctx, cancel := context.WithTimeout(n.Context(), patience)
	defer cancel()
	err := testwait.Poll(ctx, func(ctx context.Context) error {
		_, err := n.client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
		switch {
		case err == nil:
			return n.holds(acked)
		case strings.Contains(err.Error(), "put keys/authority.pem of a backup"):
			return nil
		}
		return err
	})
	if err != nil {
		n.Errorf("%v\n%s", err, a.Log())
	}
}

// tellsLoss checks an agent that has lost a part of its history, and returns the first mistake. Each
// acknowledged event must be at its revision, or reading it must give an error with the damaged file and a
// remedy. Status, metrics and `log verify` must report the damage. The state must include all events, and new
// appends must work. It is possible that only events of the agent itself are lost.
func (n *node) tellsLoss(a *testbin.Process, acked map[string]uint64) (lost int, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var errs []error
	for id, rev := range acked {
		stream, err := n.client.Log.Read(ctx, connect.NewRequest(&varvev1.ReadRequest{First: rev, Last: rev}))
		if err != nil {
			return 0, err
		}
		found := false
		for stream.Receive() {
			if r := stream.Msg(); r.Revision != rev || r.Event.GetRequestId() != id {
				errs = append(errs, fmt.Errorf("revision %d is %v, was %s", rev, r, id))
			}
			found = true
		}
		switch err := stream.Err(); {
		case err == nil && found:
		case err == nil, connect.CodeOf(err) == connect.CodeOutOfRange || connect.CodeOf(err) == connect.CodeDataLoss && strings.Contains(err.Error(), n.state) && strings.Contains(err.Error(), "restore"):
			lost++
		default:
			errs = append(errs, fmt.Errorf("revision %d: %w", rev, err))
		}
		_ = stream.Close()
	}
	status, err := n.client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		return lost, err
	}
	said := false
	for _, c := range status.Msg.Checks {
		said = said || c.Name == "history" && !c.Ok && strings.Contains(c.Message, "are lost")
	}
	// If all files are lost, the oldest remaining revision shows the loss.
	if !said || !strings.Contains(a.Log(), "is lost") {
		errs = append(errs, fmt.Errorf("%d revisions are lost, and status says %v", lost, status.Msg.Checks))
	}
	if rev, err := n.append(ctx, "after the damage"); err != nil || rev != status.Msg.Revision+1 {
		errs = append(errs, fmt.Errorf("the next event is at revision %d after %d, %v", rev, status.Msg.Revision, err))
	}
	return lost, errors.Join(errs...)
}

func lastLine(s string) string {
	s = strings.TrimSpace(s)
	return s[strings.LastIndexByte(s, '\n')+1:]
}

func TestFlippedBits(t *testing.T) {
	t.Parallel()
	n, pristine, acked := damaged(t)
	seed := testseed.Get(t)
	rnd := rand.New(rand.NewPCG(seed, 2))
	for _, name := range files(t, pristine) {
		for range *flips {
			n.reboot(pristine)
			path := filepath.Join(n.state, name)
			b, err := os.ReadFile(path)
			n.Must(err)
			// Most of a sparse file is empty and never read, so flip a bit in the data.
			at := rnd.IntN(len(b))
			for b[at] == 0 {
				at = rnd.IntN(len(b))
			}
			bit := rnd.IntN(8)
			b[at] ^= 1 << bit
			n.Must(os.WriteFile(path, b, 0o600))
			n.survives(fmt.Sprintf("%s, byte %d, bit %d", name, at, bit), acked)
		}
	}
}

func TestTruncatedAndMissingFiles(t *testing.T) {
	t.Parallel()
	n, pristine, acked := damaged(t)
	for _, name := range files(t, pristine) {
		n.reboot(pristine)
		path := filepath.Join(n.state, name)
		info, err := os.Stat(path)
		n.Must(err)
		n.Must(os.Truncate(path, info.Size()/2))
		n.survives(name+", cut to half", acked)

		n.reboot(pristine)
		n.Must(os.Remove(path))
		n.survives(name+", missing", acked)
	}
}
