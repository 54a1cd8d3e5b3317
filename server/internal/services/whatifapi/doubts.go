package whatifapi

import (
	"cmp"
	"context"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/internal/feature/unseen"
	"github.com/varve-net/varve/internal/model/finding"
	"github.com/varve-net/varve/internal/view/recorded"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/server/internal/doubt"
)

// addDoubts says what a replay could not see. parts are the answers of the nodes.
func (s *Service) addDoubts(
	ctx context.Context, out *varvev1.AuditReplayResponse, c *change, period *varvev1.FlowPeriod, parts map[string]*varvev1.ReplayNodeResult,
) {
	all := slices.Concat(finding.Of(s.States.Stale(), s.Source.Doubt(period, out.Coverage)), unseen.OfReplay(out))
	var old []string
	for _, n := range out.Coverage.Nodes {
		if part := parts[n.Node]; part != nil && !part.TakesObjects && s.oldNodeMayMiss(c, period, part) {
			old = append(old, n.Node)
		}
	}
	if len(old) > 0 {
		all = append(all, &finding.Finding{Kind: finding.NodeTooOld, Nodes: old})
	}
	all = append(all, doubt.Near(ctx, s.Records.Past, s.Log.View(), c.touches)...)
	if out.Events == 0 && s.Node == recorded.Node { // an agent knows that there was no traffic
		all = append(all, s.noFlows())
	}
	out.Doubts = finding.Doubts(all...)
	for _, f := range out.Doubts {
		if g := asGroup(f); g != nil {
			out.UndecidedGroups = append(out.UndecidedGroups, g)
		}
	}
}

// oldNodeMayMiss reports whether an agent of release 2a528011 or earlier may lack something in its part. It tests only policies,
// dials no Service, and does not find streams without replies that began before the period.
func (s *Service) oldNodeMayMiss(c *change, period *varvev1.FlowPeriod, part *varvev1.ReplayNodeResult) bool {
	for range s.Log.View().Services() {
		return true
	}
	lacksManifest := func(p *policy.Policy) bool { return p.Set.Manifest == "" }
	getsAll := len(c.Objects) == 0 && !slices.ContainsFunc(c.Set, lacksManifest)
	return !getsAll || !part.FindsUndecided || period.FromUnixNs > part.Coverage.GetRecordedFromUnixNs()
}

// noFlows returns the doubt that a period has no connection.
func (s *Service) noFlows() *finding.Finding {
	if s.Node == recorded.Node {
		return &finding.Finding{Kind: finding.NothingRecorded, Reason: "a recorder gets its flows with --hubble or --hubble-file"}
	}
	return &finding.Finding{Kind: finding.NothingRecorded, Reason: "choose a time in which the workloads ran"}
}

// asGroup returns a doubt in the form that clients of release 2a528011 know; nil if they see it in another field.
func asGroup(f *finding.Finding) *varvev1.AuditReplayGroup {
	g := &varvev1.AuditReplayGroup{From: "any", To: "any", Port: "any", Was: audit.Allowed.String(), Is: "undecided"}
	g.Samples = []string{"any connection"}
	switch f.Kind {
	case finding.NodeSilent, finding.NotRecorded, finding.FlowsUndecided:
		return nil
	case finding.Unjudged:
		g.To, g.Missing = cmp.Or(f.Found[0], g.To), []string{"meaning of " + f.Detail}
	case finding.FlowsGone:
		g.Because, g.Missing = f.Text, []string{unseen.GoneFlows}
	default:
		g.Because, g.Missing = finding.Text(&finding.Finding{Kind: f.Kind, Nodes: f.Nodes, TimeUnixNs: f.TimeUnixNs}), []string{"whole picture"}
	}
	return g
}
