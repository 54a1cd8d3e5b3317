package join

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/durable"
	"github.com/varve-net/varve/internal/feature/archive"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/policy"
)

const (
	// archiveRetry is the pause before a first node reads the archive again.
	archiveRetry = 5 * time.Second
	// archiveInUseFile exists if this machine has seen that another cluster writes to its archive. A supervisor
	// starts the agent again and again, and none of these starts may take a pause of that cluster for its end.
	archiveInUseFile = "archive-in-use"
)

// errReadAgain says that the node's copy of the archive may be out of date. The node has not continued from it.
var errReadAgain = errors.New("the archive must be read again")

// quiet has the silence of the archive in which a first node has read it.
type quiet struct {
	*archive.Silence // nil: the node has not read it since its start
}

// answerWith answers each call on the node's socket with an error, until the result is called.
func (n Config) answerWith(ctx context.Context, why error) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var serving sync.WaitGroup
	serving.Go(func() {
		if _, err := n.AwaitOperator(ctx, why, 0, 0); ctx.Err() == nil {
			n.Logger.Warn("the API cannot say what the node waits for", "error", err)
		}
	})
	return func() { cancel(); serving.Wait() }
}

// awaitArchive returns the end of the archive's log, as soon as it can be read.
func (n Config) awaitArchive(ctx context.Context) (archive.Newest, error) {
	a, err := archive.Open(n.Archive)
	if err != nil {
		return archive.Newest{}, err
	}
	const remedy = "; this node has no state, and waits until it can read the archive; to join a running cluster instead, give --join and --token; " +
		"to begin a new cluster, give another --archive or none"
	n.Logger.Info("this node has no state, so it reads the archive before it begins a cluster", "archive", n.Archive)
	stop, onWait, said := func() {}, n.OnWait, ""
	defer func() { stop() }()
	n.OnWait = func(what string) {
		if onWait(what); what != said {
			stop()
			stop, said = n.answerWith(ctx, errors.New("the agent runs, but has no state yet: "+what)), what
		}
	}
	n.OnWait("the archive is being read")
	for {
		newest, err := n.readArchive(ctx, a)
		if err == nil || errors.Is(err, part.ErrConfig) || ctx.Err() != nil {
			return newest, err
		}
		err = fmt.Errorf("%w%s", err, remedy)
		n.Logger.Error("the cluster begins when its archive can be read, since it has to continue the log there", "error", err)
		n.OnWait("the archive cannot be read: " + err.Error())
		if !timing.Sleep(ctx, archiveRetry) {
			return newest, ctx.Err()
		}
	}
}

func (n Config) readArchive(ctx context.Context, a *archive.Archive) (none archive.Newest, err error) {
	if !n.Orchestrated { // an orchestrator has proved that the cluster is gone
		if err := n.awaitEndOfCluster(ctx, a); err != nil {
			return none, err
		}
	}
	newest, err := a.Newest(ctx)
	if err != nil {
		return none, err
	}
	for _, note := range newest.Notes {
		n.Logger.Warn("a part of the archive is not used", "what", note)
	}
	if newest.State == nil {
		n.Logger.Warn("the archive has no log, so the cluster begins a new one; if it should have one, check the name and the mount", "archive", n.Archive)
	} else if name := newest.State.View().Cluster(); n.Cluster != "" && n.Cluster != name {
		return none, fmt.Errorf("%w: archive: %s has the log of cluster %q, not of %q; give each cluster its own, or correct --cluster-name", part.ErrConfig, a, name, n.Cluster)
	}
	return newest, nil
}

// awaitEndOfCluster returns nil if no cluster writes to an archive any more.
func (n Config) awaitEndOfCluster(ctx context.Context, a *archive.Archive) error {
	mark := filepath.Join(n.StateDir, archiveInUseFile)
	refusal := fmt.Errorf("%w: archive: %s %w; to join it, give --join and --token, which `varve token create` prints there; "+
		"for a new cluster, give another --archive; if all its machines are gone by now, delete %s", part.ErrConfig, a, archive.ErrInUse, mark)
	if seen, _ := os.ReadFile(mark); string(seen) == a.String() { // without the file, the archive tells
		return refusal
	}
	var err error
	n.quiet.Silence, err = a.AwaitSilence(ctx, func(node string, limit time.Duration) {
		n.OnWait("the node waits to see whether the cluster of the archive still runs")
		n.Logger.Info("waiting to see whether the cluster of the archive still runs", "last_leader", node, "for", limit)
	})
	if errors.Is(err, archive.ErrInUse) {
		return errors.Join(refusal, os.MkdirAll(n.StateDir, 0o750), durable.Replace(mark, 0o640, func(w io.Writer) error {
			_, err := io.WriteString(w, a.String())
			return err
		}))
	}
	return err
}

// continueArchive makes a state directory with a copy of the archive's state. The identity comes last, so
// after a crash the next start does all of it again.
func (n Config) continueArchive(ctx context.Context, from archive.Newest, lowest uint64) (cluster.Identity, error) {
	view := from.State.View()
	id := cluster.Identity{Cluster: view.Cluster(), Node: n.Node, ServerID: cluster.NewServerID()}
	if err := policy.CheckName(n.Node); err != nil {
		return id, fmt.Errorf("%w: node-name: %w", part.ErrConfig, err)
	}
	dir := filepath.Join(n.StateDir, "log")
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		aside, err := setLogAside(n.StateDir)
		if err != nil {
			return id, err
		}
		n.Logger.Warn("a log without an identity was moved to another folder", "to", aside)
	}
	config := raftlog.Config{Dir: dir, Cluster: id.Cluster, Raft: cluster.RaftConfig(id), Logger: n.Logger}
	if err := raftlog.Seed(ctx, config, from.State, nil); err != nil {
		return id, err
	}
	copied := epoch.Copy{Revision: view.Revision(), Archive: true, Proved: n.Orchestrated, Epoch: max(lowest, from.Epoch+1), Known: from.Known}
	if err := copied.Save(n.StateDir); err != nil {
		return id, err
	}
	n.Logger.Warn("this node continues the log of the archive", "archive", n.Archive, "revision", view.Revision())
	return id, cluster.WriteIdentity(n.StateDir, id)
}

// watchesArchive reports whether only the archive can tell this node that another one has continued the same log.
func (r *restored) watchesArchive() bool {
	return r.copied.Archive && !r.copied.Proved && r.Archive != ""
}

// overtaken reports whether a leader may have written to the archive since this node read it.
func (r *restored) overtaken(ctx context.Context) bool {
	return r.watchesArchive() && (r.quiet.Silence == nil || errors.Is(r.quiet.Check(ctx), archive.ErrInUse))
}

// claim makes this node the only one that continues the archive's log. It returns false if the node has no such proof.
func (r *restored) claim(ctx context.Context) (proved bool, err error) {
	if !r.watchesArchive() {
		return r.copied.Proved, nil
	}
	switch err := r.quiet.Claim(ctx, r.Node); {
	case errors.Is(err, archive.ErrInUse):
		return false, errReadAgain
	case err != nil:
		r.Logger.Warn("the node cannot tell other first nodes that it continues the archive; it writes there only if no leader does", "error", err)
		return false, ctx.Err()
	}
	return true, nil
}
