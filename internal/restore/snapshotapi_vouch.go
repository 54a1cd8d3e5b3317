package restore

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/restore/restoreplan"
	"github.com/varve-net/varve/internal/witnesses"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// verifySource returns the state in a snapshot file, and the proof that this log once had that state. The
// proof is the log itself, if it still has that revision, or else the signature of a node. A file
// without a proof is accepted only if unverified is set.
func (s *SnapshotService) verifySource(ctx context.Context, source *past.Source, unverified bool) (fsm.View, string, error) {
	v := source.State.View()
	if v.Cluster() == s.Cluster {
		if err := s.States.AwaitRevision(ctx, "the revision of the file", v.Revision()); err != nil {
			return v, "", err
		}
	}
	head, _ := s.Log.Head()
	switch {
	case v.Cluster() != s.Cluster:
		return v, "", apierr.FailedPrecondition(
			"the file is refused, nothing was changed: %w: it belongs to cluster %q, but this is cluster %q, and policies name their cluster; "+
				"start a cluster with that --cluster-name, or make a new node from the file with `varve snapshot restore --state-dir`", errOtherLog, v.Cluster(), s.Cluster)
	case v.Revision() > head:
		return v, "", notOfThisLog("it has revision %d, but this log ends at revision %d", v.Revision(), head)
	}
	chain, err := s.Past.ChainAt(ctx, v.Revision())
	switch {
	case err == nil && chain != v.Chain():
		return v, "", notOfThisLog("its chain value at revision %d is %s, but this log has %s", v.Revision(), v.Chain(), chain)
	case err == nil:
		own, err := s.Past.View(ctx, v.Revision())
		if err == nil {
			return own, "the log", sameObjects(own, v)
		}
		if !errors.Is(err, log.ErrCompacted) && !errors.Is(err, log.ErrCorrupt) {
			return v, "", apierr.FromPast(ctx, err)
		}
	case !errors.Is(err, log.ErrCompacted) && !errors.Is(err, log.ErrCorrupt):
		return v, "", apierr.FromPast(ctx, err)
	}
	why := fmt.Sprintf("the log has deleted its state at revision %d, and no node signed the file", v.Revision())
	if h := source.Signed; h != nil {
		// Only a node that may change policies can confirm them.
		signer, _ := s.Log.View().Node(h.Node)
		switch known := witnesses.IsKeyKnown(s.Log.View(), h); {
		case known && signer.Left:
			why = fmt.Sprintf("the log has deleted its state at revision %d, and node %s, which signed the file, was removed from the cluster", v.Revision(), h.Node)
		case known && signer.Worker:
			why = fmt.Sprintf("the log has deleted its state at revision %d, and node %s, which signed the file, is not trusted for this, since it never votes", v.Revision(), h.Node)
		case known:
			return v, fmt.Sprintf("the signature of node %s", h.Node), nil
		default:
			why = fmt.Sprintf("the log has deleted its state at revision %d, and does not have the key %s, with which the file was signed as node %s",
				v.Revision(), h.KeyID(), h.Node)
		}
	}
	if !unverified {
		return v, "", apierr.FailedPrecondition(
			"the file is refused, and nothing was changed: neither the log nor a signature confirms it: %s; if you know where it comes from, restore it with --unverified", why)
	}
	return v, "nobody", s.checkManifests(v)
}

var errOtherLog = errors.New("it is from another log")

func notOfThisLog(format string, args ...any) error {
	return apierr.FailedPrecondition(
		"the file is refused, nothing was changed: %w: %s; `varve snapshot restore --state-dir` makes a new node from it, and --other-log restores its objects here",
		errOtherLog, fmt.Sprintf(format, args...))
}

// sameObjects returns an error if the objects in the file differ from those that the log had at that revision.
func sameObjects(own, file fsm.View) error {
	if d := restoreplan.Changes(own, file); len(d) > 0 {
		return apierr.Invalid(
			"the file is refused, nothing was changed: it was forged: %s differs from this log at revision %d, and so do %d others",
			d[0].Object().Stream, own.Revision(), len(d)-1)
	}
	return nil
}

// checkManifests returns an error if a policy's rules differ from its manifest, since users only see the
// manifest.
func (s *SnapshotService) checkManifests(v fsm.View) error {
	for p := range v.Policies() {
		if err := s.checkManifest(p.Policy.Ref.Stream(), p.Set); err != nil {
			return err
		}
	}
	return nil
}

func (s *SnapshotService) checkManifest(stream string, set *eventpb.PolicySet) error {
	if err := s.Writer.FillPolicy(proto.CloneOf(set)); err != nil {
		return apierr.Invalid("the file is refused, nothing was changed: %s: %s", stream, apierr.Message(err))
	}
	return nil
}
