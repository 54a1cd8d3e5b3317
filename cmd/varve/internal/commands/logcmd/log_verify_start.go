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
	"slices"
	"syscall"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/cmd/varve/internal/human"
	"github.com/varve-net/varve/cmd/varve/internal/output"
	"github.com/varve-net/varve/internal/feature/epoch"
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
	if err := checkKeys(filepath.Join(path, epoch.KeysDir)); err != nil {
		v.Problem = fmt.Sprintf("a key is damaged: %v; make a new backup with --with-keys", err)
		return "", nil
	}
	if !member.Votes(path) { // a worker starts from the history that was just replayed
		if signed > v.Last {
			v.BadRevision = v.Last + 1
			v.Problem = fmt.Sprintf("the history ends too early: the node has signed revision %d; its agent fetches the rest", signed)
		}
		return "", nil
	}
	state, lost, err := raftlog.DryRun(ctx, raftlog.Config{
		Dir: filepath.Join(path, "log"), Cluster: identity.Cluster, Raft: cluster.RaftConfig(identity), Logger: slog.New(slog.DiscardHandler),
	})
	switch {
	case errors.Is(err, raftlog.ErrInUse):
		fmt.Fprintf(out.Stderr, "an agent is using %s, so no test start was made\n", path)
	case err != nil:
		return err.Error(), nil
	case uint64(state.Revision()) > v.Last && lost > 0:
		v.BadRevision = v.Last + 1
		v.Problem = fmt.Sprintf("the history ends too early: an agent would start at revision %d, and %s would be lost",
			state.Revision(), human.Plural(int(lost), "record"))
	case uint64(state.Revision()) != v.Last:
		fmt.Fprintf(out.Stderr, "an agent would start at revision %d, so its state was not compared with that at revision %d\n",
			state.Revision(), v.Last)
	case state.Digest().String() != hex.EncodeToString(v.StateDigest):
		return fmt.Sprintf("its state would be %s, but its events lead to another one: somebody changed a snapshot in %s",
			state.Digest(), filepath.Join(path, "log", "snapshots")), nil
	}
	return "", ctx.Err()
}

// checkKeys reads the keys of a backup, if it has some.
func checkKeys(dir string) error {
	if !slices.ContainsFunc(epoch.KeyFiles, func(name string) bool { return exists(filepath.Join(dir, name)) }) {
		return nil
	}
	_, authorityErr := trust.Load(filepath.Join(dir, member.AuthorityFile))
	_, _, signingErr := cluster.LoadKey(dir)
	if errors.Is(signingErr, os.ErrNotExist) { // a node runs also without one
		signingErr = nil
	}
	bundle, err := os.ReadFile(filepath.Join(dir, member.CredentialsFile))
	if err == nil {
		if _, err = trust.Parse(bundle); err != nil {
			err = fmt.Errorf("%s: %w", filepath.Join(dir, member.CredentialsFile), err)
		}
	}
	return cmp.Or(authorityErr, signingErr, err)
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
