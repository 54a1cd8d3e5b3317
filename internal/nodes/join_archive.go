//go:build linux

package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

const (
	// archiveRetry is the pause before a first node reads the archive again.
	archiveRetry = 5 * time.Second
	// archiveInUseFile exists if this machine has seen that another cluster writes to its archive. A supervisor
	// starts the agent again and again, and none of these starts may take a pause of that cluster for its end.
	archiveInUseFile = "archive-in-use"
)

// AnswerWith answers each call on the node's socket with an error, until the result is called. With head 0, the node
// counts as unavailable.
func (n JoinConfig) AnswerWith(ctx context.Context, why error, head log.Revision) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var serving sync.WaitGroup
	serving.Go(func() {
		if _, err := n.AwaitOperator(ctx, epoch.Prompt{Why: why, Head: head}); ctx.Err() == nil {
			n.Logger.Warn("the API cannot say what the node waits for", "error", err)
		}
	})
	return func() { cancel(); serving.Wait() }
}

// takeArchive copies the log of the archive, if it has one.
func (s *start) takeArchive(ctx context.Context) error {
	newest, err := s.awaitArchive(ctx)
	s.emptyArchive = newest.State == nil
	if !s.emptyArchive {
		err = s.continueArchive(ctx, newest)
	}
	return cmp.Or(err, errDecideAgain)
}

// dropCopy puts away a copy of the archive that may be out of date.
func (s *start) dropCopy() error {
	aside, err := moveAside(s.StateDir)
	s.Logger.Warn("another node may have continued the archive, so this one reads it again; its copy was moved to another folder", "to", aside)
	s.confirmed, s.silence, s.wasNode = epoch.Confirmation{}, nil, false
	return cmp.Or(err, errDecideAgain)
}

// awaitArchive returns the end of the archive's log, as soon as it can be read.
func (s *start) awaitArchive(ctx context.Context) (archive.Newest, error) {
	a, err := archive.Open(s.Archive)
	if err != nil {
		return archive.Newest{}, err
	}
	const remedy = "; this node has no state, and waits until it can read the archive; " +
		"to join a running cluster instead, give --join and --token; " +
		"to begin a new cluster, give another --archive or none"
	s.Logger.Info("this node has no state, so it reads the archive before it begins a cluster", "archive", s.Archive)
	stop, onWait, said := func() {}, s.OnWait, ""
	defer func() { stop(); s.OnWait = onWait }()
	s.OnWait = func(what string) {
		if onWait(what); what != said {
			stop()
			stop, said = s.AnswerWith(ctx, errors.New("the agent runs, but has no state yet: "+what), 0), what
		}
	}
	s.OnWait("the archive is being read")
	for {
		newest, err := s.readArchive(ctx, a)
		if err == nil || errors.Is(err, component.ErrConfig) || ctx.Err() != nil {
			return newest, err
		}
		err = fmt.Errorf("%w%s", err, remedy)
		s.Logger.Error("the cluster begins when its archive can be read, since it has to continue the log there", "error", err)
		s.OnWait("the archive cannot be read: " + err.Error())
		if !timing.Sleep(ctx, archiveRetry) {
			return newest, ctx.Err()
		}
	}
}

func (s *start) readArchive(ctx context.Context, a *archive.Archive) (none archive.Newest, err error) {
	if !s.Orchestrated { // an orchestrator has proved that the cluster is gone
		if err := s.awaitEndOfCluster(ctx, a); err != nil {
			return none, err
		}
	}
	newest, err := a.Newest(ctx)
	if err != nil {
		return none, err
	}
	for _, note := range newest.Notes {
		s.Logger.Warn("a part of the archive is not used", "what", note)
	}
	if newest.State == nil {
		s.Logger.Warn("the archive has no log, so the cluster begins a new one; if it should have one, check the name and the mount",
			"archive", s.Archive)
	} else if name := newest.State.View().Cluster(); s.Cluster != "" && s.Cluster != name {
		return none, fmt.Errorf("%w: archive: %s has the log of cluster %q, not of %q; give each cluster its own, or correct --cluster-name",
			component.ErrConfig, a, name, s.Cluster)
	}
	return newest, nil
}

// awaitEndOfCluster returns nil if no cluster writes to an archive any more.
func (s *start) awaitEndOfCluster(ctx context.Context, a *archive.Archive) error {
	mark := filepath.Join(s.StateDir, archiveInUseFile)
	refusal := fmt.Errorf("%w: archive: %s %w; to join it, give --join and --token, which `varve token create` prints there; "+
		"for a new cluster, give another --archive; if all its machines are gone by now, delete %s",
		component.ErrConfig, a, archive.ErrInUse, mark)
	if seen, _ := os.ReadFile(mark); string(seen) == a.String() { // without the file, the archive tells
		return refusal
	}
	var err error
	s.silence, err = a.AwaitSilence(ctx, func(node string, limit time.Duration) {
		s.OnWait("the node waits to see whether the cluster of the archive still runs")
		s.Logger.Info("waiting to see whether the cluster of the archive still runs", "last_leader", node, "for", limit)
	})
	if errors.Is(err, archive.ErrInUse) {
		return errors.Join(refusal, os.MkdirAll(s.StateDir, 0o750), durable.Replace(mark, 0o640, func(w io.Writer) error {
			_, err := io.WriteString(w, a.String())
			return err
		}))
	}
	return err
}

// continueArchive makes a state directory with a copy of the archive's state. The identity comes last, so
// after a crash the next start does all of it again.
func (s *start) continueArchive(ctx context.Context, from archive.Newest) error {
	view := from.State.View()
	if err := policy.CheckName(s.Node); err != nil {
		return fmt.Errorf("%w: node-name: %w", component.ErrConfig, err)
	}
	id, err := s.seedLog(ctx, from.State, nil)
	if err != nil {
		return err
	}
	copied := epoch.Copy{
		Revision: view.Revision(),
		Archive:  true,
		Proved:   s.Orchestrated,
		Epoch:    max(s.lowest, from.Epoch+1),
		Known:    from.Known,
	}
	if err := copied.Save(s.StateDir); err != nil {
		return err
	}
	s.Logger.Warn("this node continues the log of the archive", "archive", s.Archive, "revision", view.Revision())
	return cluster.WriteIdentity(s.StateDir, id)
}

// watchesArchive reports whether only the archive can tell this node that another one has continued the same log.
func (s *start) watchesArchive() bool {
	unprovedFromArchive := s.Copy && s.copied.Archive && !s.copied.Proved
	return unprovedFromArchive && s.Archive != ""
}

// overtaken reports whether a leader may have written to the archive since this node read it.
func (s *start) overtaken(ctx context.Context) bool {
	return s.watchesArchive() && (s.silence == nil || errors.Is(s.silence.Check(ctx), archive.ErrInUse))
}

// claim makes this node the only one that continues the archive's log. It returns false if the node has no such proof.
func (s *start) claim(ctx context.Context) (proved bool, err error) {
	if !s.watchesArchive() {
		return s.copied.Proved, nil
	}
	switch err := s.silence.Claim(ctx, s.Node); {
	case errors.Is(err, archive.ErrInUse):
		return false, s.dropCopy()
	case err != nil:
		s.Logger.Warn("the node cannot tell other first nodes that it continues the archive; it writes there only if no leader does",
			"error", err)
		return false, ctx.Err()
	}
	return true, nil
}
