package logcmd

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/log/witness"
)

// testStart checks whether an agent could start with a copy of a state directory. It returns the problem, or
// "" if there is none or if the path is no state directory. v is the result of replaying the records.
// If the start would lose records, it notes that in v.
func testStart(ctx context.Context, out *output.Printer, path string, signed uint64, v *varvev1.VerifyResponse) (problem string, _ error) {
	info, err := os.Stat(filepath.Join(path, "log"))
	if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return err.Error(), nil
	}
	if err != nil || !info.IsDir() {
		return "", nil // an exported file, only a history, or a copy that `varve log follow` has made
	}
	identity, err := cluster.LoadIdentity(path)
	if err != nil {
		return err.Error(), nil
	}
	stopped, err := raftlog.Inspect(filepath.Join(path, "log"))
	if errors.Is(err, raftlog.ErrInUse) {
		fmt.Fprintf(out.Stderr, "an agent is using %s, so no test start was made\n", path)
		v.Problem = checkKeys(path, nil)
		return "", nil
	}
	if err != nil {
		return err.Error(), nil
	}
	stored, differs := stopped.State(ctx, identity.Cluster, identity.ServerID)
	self, _ := stored.NodeByServer(identity.ServerID)
	v.Problem = checkKeys(path, self)
	if v.Problem != "" {
		return "", nil
	}
	if !member.Votes(path) { // a worker starts from the history that was just replayed
		if signed > v.Last {
			v.BadRevision = v.Last + 1
			v.Problem = fmt.Sprintf("the history ends too early: the node has signed revision %d; its agent fetches the rest", signed)
		}
		return "", nil
	}
	if stopped.Damage() != nil && stopped.Repairable() {
		v.Problem = fmt.Sprintf("an agent repairs this at its next start: %v", stopped.Damage())
		return "", ctx.Err()
	}
	state, lost, err := stopped.DryRun(ctx, raftlog.Config{
		Cluster: identity.Cluster, Raft: cluster.RaftConfig(identity), Logger: slog.New(slog.DiscardHandler),
	})
	switch err = cmp.Or(err, stopped.Damage()); {
	case err != nil:
		return err.Error(), nil
	case uint64(state.Revision()) > v.Last && lost > 0:
		v.BadRevision = v.Last + 1
		v.Problem = fmt.Sprintf("the history ends too early: an agent would start at revision %d, and %s would be lost",
			state.Revision(), human.Plural(int(lost), "record"))
	case uint64(stopped.Recorded()) > v.Last:
		v.BadRevision = v.Last + 1
		v.Problem = fmt.Sprintf("the history ends too early: it had revision %d; an agent repairs this at its next start", stopped.Recorded())
	case uint64(state.Revision()) != v.Last:
		fmt.Fprintf(out.Stderr, "an agent would start at revision %d, so its state was not compared with that at revision %d\n",
			state.Revision(), v.Last)
	case state.Digest().String() != hex.EncodeToString(v.StateDigest):
		return fmt.Sprintf("its state would be %s, but its events lead to another one: somebody changed a snapshot in %s",
			state.Digest(), filepath.Join(path, "log", "snapshots")), nil
	case differs != nil:
		v.Problem = differs.Error()
	}
	return "", ctx.Err()
}

// lastSigned returns the revision of the newest head in a state directory; 0 if it has none.
func lastSigned(dir string) uint64 {
	text, _ := os.ReadFile(filepath.Join(dir, cluster.HeadsFile)) // without heads there is nothing to compare
	heads, _ := witness.Find(string(text))                        // the same
	if dir == "" || len(heads) == 0 {
		return 0
	}
	return uint64(heads[len(heads)-1].Revision)
}
