package audit

import (
	"context"
	"sort"

	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/log"
)

// isDelayed reports whether all connections of a flow have got a verdict that the policies gave until shortly before.
// Another CNI had then not followed the change yet.
func (r *replayRun) isDelayed(ctx context.Context, f *flowCount) (bool, error) {
	before, err := r.revisionBefore(ctx, f.lastNS-cniDelay, f.revision)
	if err != nil || before == f.revision {
		return false, err
	}
	src, dst := r.ends(f)
	q := Query{From: peerref.OfFlow(src.name, src.addr), To: peerref.OfFlow(dst.name, dst.addr), IPVersion: 4}
	q.Port = Port{Protocol: f.protocol, Number: f.port}
	if dst.addr.Is6() {
		q.IPVersion = 6
	}
	hadVerdict := false
	err = searcher{r.Auditor, q}.search(ctx, before, f.revision, 0, func(flip Flip) error {
		hadVerdict = hadVerdict || (flip.Before == f.outcome() && flip.After != Absent)
		return nil
	})
	return hadVerdict, ignoreDamage(ctx, ignoreAbsent(err))
}

// revisionBefore returns the last revision up to newest that is older than a time, or else the oldest one.
func (a *Auditor) revisionBefore(ctx context.Context, ns int64, newest log.Revision) (_ log.Revision, err error) {
	oldest := a.Past.Oldest()
	older := sort.Search(int(newest-oldest), func(i int) (isNewer bool) { //nolint:gosec // a log has fewer records
		at := oldest + 1 + log.Revision(i) //nolint:gosec // it is not negative
		failed := a.Past.Read(ctx, at, at, func(rec log.Record) error {
			isNewer = rec.TimeNS >= ns
			return nil
		})
		if failed != nil {
			err = failed
		}
		return isNewer
	})
	return oldest + log.Revision(older), ignoreDamage(ctx, err) //nolint:gosec // it is not negative
}
