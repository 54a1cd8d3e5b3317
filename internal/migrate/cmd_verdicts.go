package migrate

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/verdict/finding"
)

// compareVerdicts adds to a report where the verdicts in a recorder's flows differ from varve's. It returns the gaps.
func compareVerdicts(ctx context.Context, conn *connection.Connection, since string, r *Report) ([]finding.Gap, error) {
	c, err := conn.Dial(ctx)
	if err != nil {
		return nil, err
	}
	req := &varvev1.AuditReplayRequest{AgainstRecord: true, Since: since}
	resp, err := c.Audit.Replay(ctx, connect.NewRequest(req))
	if err != nil {
		return nil, err
	}
	lines := verdictLines(resp.Msg)
	r.Lines = append(r.Lines, lines...)
	r.OK = r.OK && !slices.ContainsFunc(lines, func(l Line) bool { return l.Verdict != Carries })
	return finding.DecodeGaps(resp.Msg.Doubts...), nil
}

func verdictLines(r *varvev1.AuditReplayResponse) (lines []Line) {
	add := func(verdict Verdict, subject, format string, args ...any) {
		lines = append(lines, Line{Source: "flows", Subject: subject, Verdict: verdict, Note: fmt.Sprintf(format, args...)})
	}
	period := func(fromNS, toNS int64) string {
		return fmt.Sprintf("from %s to %s", time.Unix(0, fromNS).UTC().Format(time.RFC3339), time.Unix(0, toNS).UTC().Format(time.RFC3339))
	}
	subject := func(g *varvev1.AuditReplayGroup) string {
		return fmt.Sprintf("%s -> %s, port %s", g.From, g.To, g.Port)
	}
	for _, g := range r.Groups {
		add(Lacks, subject(g), "%s by Cilium, %s by varve (%s); %s %s", g.Was, g.Is, cmp.Or(g.Because, "no policy isolates them"),
			human.Plural(int(min(g.Events, math.MaxInt32)), "connection"), period(g.FirstUnixNs, g.LastUnixNs))
	}
	for _, g := range r.UndecidedGroups {
		if g.Flows > 0 {
			add(Unknown, subject(g), "the recorder lacks the %s", strings.Join(g.Missing, ", the "))
		}
	}
	gaps := finding.DecodeGaps(r.Doubts...)
	for _, f := range gaps {
		if f.Kind != finding.FlowsUndecided { // each has its line
			add(Unknown, "", "%s", finding.Text(f))
		}
	}
	fromNS := r.FromUnixNs
	for _, n := range r.Coverage.GetNodes() {
		fromNS = max(fromNS, n.RecordedFromUnixNs)
	}
	compared := r.Events - min(r.Events, r.Skipped)
	switch same := compared - min(compared, r.DifferingEvents+r.UndecidedEvents); {
	case r.Flows == 0 && !finding.Has(gaps, finding.NothingRecorded):
		add(Unknown, "", "no connection is recorded; start the recorder with --hubble or --hubble-file")
	case same > 0:
		add(Carries, "", "%d connections %s get the same verdict; HTTP requests and DNS queries are not compared, "+
			"nor connections that still got the earlier verdict up to %.0f s after a change",
			same, period(fromNS, r.ToUnixNs), recorded.CNIDelay.Seconds())
	}
	return lines
}
