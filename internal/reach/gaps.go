package reach

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

// kubernetesNotes is above the streams that say what a log lacks of a cluster with Kubernetes.
const kubernetesNotes = "note/kubernetes/"

// gapFinder finds the times of a period in which the log does not know all that decides. The methods of a nil one do nothing.
type gapFinder struct {
	records *past.Past
	period  period

	isCurrent bool           // lasting holds for the present state
	mayBeOpen bool           // in the present state
	lasting   map[string]int // indexes into found, by what cannot be judged
	found     []finding.Gap
}

func newGapFinder(records *past.Past, p period) *gapFinder {
	g := &gapFinder{records: records, period: p, lasting: map[string]int{}}
	if p.isCut {
		g.found = append(g.found, finding.Gap{Kind: finding.LogBegins, TimeNS: p.sinceNS})
	}
	return g
}

// note takes a record before it is applied. Both arguments may be nil.
func (g *gapFinder) note(r *log.Record, e *eventpb.Event) {
	if g == nil || e == nil {
		return
	}
	g.isCurrent = g.isCurrent && !strings.HasPrefix(e.Stream, kubernetesNotes)
	earliest := e.GetEarliestUnixNs()
	if earliest == 0 || earliest == recorded.BeforeTheLog {
		return
	}
	if last := len(g.found) - 1; last >= 0 && g.found[last].Kind == finding.MissedChanges && g.found[last].UntilNS >= earliest {
		g.found[last].UntilNS = r.TimeNS
		return
	}
	missed := finding.Gap{Kind: finding.MissedChanges, Revisions: []log.Revision{r.Revision}, TimeNS: earliest, UntilNS: r.TimeNS}
	g.found = append(g.found, missed)
}

// step takes a state, which holds from a time on. mayBeOpen is as in [timeline.Timeline.MayBeOpen].
func (g *gapFinder) step(ctx context.Context, state *fsm.State, timeNS int64, mayBeOpen bool) {
	if g == nil || (g.isCurrent && g.mayBeOpen == mayBeOpen) {
		return
	}
	g.isCurrent, g.mayBeOpen = true, mayBeOpen
	view := state.View()
	unjudged := states.UnknownOfCNI(ctx, g.records, view)
	if mayBeOpen {
		unjudged = append(unjudged, "whether the CNI enforces the policies of some of these pods; `varve audit why` checks one connection")
	}
	for _, near := range states.GapsNear(ctx, g.records, view, func(string) bool { return true }) {
		unjudged = append(unjudged, near.Detail)
	}
	for what, i := range g.lasting {
		if !slices.Contains(unjudged, what) {
			g.found[i].UntilNS = timeNS
			delete(g.lasting, what)
		}
	}
	for _, what := range unjudged {
		if _, lasts := g.lasting[what]; !lasts {
			g.lasting[what] = len(g.found)
			g.found = append(g.found, finding.Gap{Kind: finding.UnjudgedPeriod, TimeNS: timeNS, UntilNS: g.period.untilNS, Detail: what})
		}
	}
}

// all returns the gaps of the period, the oldest first. failures are those of its timelines.
func (g *gapFinder) all(ctx context.Context, failures []timeline.Failure) []finding.Gap {
	all := slices.Concat(g.found, states.MissedObjects(ctx, g.records, g.period.last, g.period.untilNS))
	seen := map[string]bool{}
	for _, f := range failures {
		if what := "some connections: " + f.Err.Error(); !seen[what] {
			seen[what] = true
			all = append(all, finding.Gap{Kind: finding.UnjudgedPeriod, TimeNS: f.At.TimeNS, UntilNS: g.period.untilNS, Detail: what})
		}
	}
	slices.SortStableFunc(all, func(a, b finding.Gap) int { return cmp.Compare(a.TimeNS, b.TimeNS) })
	return all
}

// overlookedGap says that the servers of a query have an address of a Service.
func overlookedGap(ctx context.Context, q query, ref fsm.ServiceRef) finding.Gap {
	name := ref.String()
	if !access.LimitFrom(ctx).Sees(ref.Namespace, q.untilNS) {
		name = "NAMESPACE/NAME"
	}
	detail := fmt.Sprintf("connections to the Services in %s; ask about service:%s", q.To, name)
	return finding.Gap{Kind: finding.UnjudgedPeriod, TimeNS: q.sinceNS, UntilNS: q.untilNS, Detail: detail}
}
