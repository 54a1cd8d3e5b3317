package reach

import (
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/digestlog"
	"github.com/varve-net/varve/internal/reach/timeline"
	"github.com/varve-net/varve/verdict/finding"
)

// maxRows limits an answer, which each node gets in one request.
const maxRows = 50_000

// Service has the handlers of varve.v1.ReachService.
type Service struct {
	States   *states.Reader
	Auditor  *audit.Auditor
	Records  *flows.ClusterRecords
	AllNodes *flows.GatherNodes
	// Enforced returns which revisions this node has had in force. It may be nil.
	Enforced   func() ([]digestlog.Record, error)
	TunnelPort uint16
}

// facts are what the log says about a query.
type facts struct {
	rows  []*timeline.Row
	paths []timeline.Path
	gaps  []finding.Gap
}

// List implements ReachService.
func (s *Service) List(
	ctx context.Context, req *connect.Request[varvev1.ListReachRequest],
) (*connect.Response[varvev1.ListReachResponse], error) {
	q, err := s.parse(ctx, req.Msg)
	if err != nil {
		return nil, err
	}
	found, err := s.find(ctx, q)
	if err != nil {
		return nil, err
	}
	if len(found.rows) > maxRows {
		return nil, apierr.Invalid("the answer has %d rows, and at most %d are allowed; give both ends, a port, or a shorter period",
			len(found.rows), maxRows)
	}
	out, err := s.response(ctx, q, found)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	report := finding.NewReport(finding.Of(found.gaps...)...)
	if q.isPresent {
		report.Add(finding.Of(s.States.Stale()...)...)
	}
	ofNodes, err := s.askNodes(ctx, q.period, found.rows, out)
	if err != nil {
		return nil, err
	}
	report.Add(ofNodes...)
	report.Add(s.assumptions(found.rows)...)
	out.Doubts, out.Findings = finding.Encode(report.Gaps...), finding.Encode(report.Findings...)
	return connect.NewResponse(out), nil
}

// find replays the period of a query: once for its rows, or once for each hop of its paths.
func (s *Service) find(ctx context.Context, q query) (found facts, err error) {
	gaps := newGapFinder(s.States.Past, q.period)
	var results []timeline.Result
	follow := func(queries ...timeline.Query) ([]timeline.Result, error) {
		finder := gaps
		if results != nil { // the first replay has found all
			finder = nil
		}
		more, err := walk(ctx, s.States.Past, q.period, finder, queries...)
		results = append(results, more...)
		return more, err
	}
	if q.hops > 1 {
		found.paths, err = timeline.Paths(q.Query, q.hops, follow)
	} else {
		_, err = follow(q.Query)
	}
	if err != nil {
		return found, apierr.FromPast(ctx, err)
	}
	var failures []timeline.Failure
	for _, r := range results {
		failures = append(failures, r.Failures...)
	}
	found.rows, found.gaps = rowsOf(results[0], found.paths, q.hops), gaps.all(ctx, failures)
	if err := s.checkExists(ctx, q.period, "from", q.From, results[0].Clients); err != nil {
		return found, err
	}
	return found, s.checkExists(ctx, q.period, "to", q.To, results[0].Servers)
}

// rowsOf returns the rows of the first result, or with several hops those of the paths, each once.
func rowsOf(first timeline.Result, paths []timeline.Path, hops int) (all []*timeline.Row) {
	if hops <= 1 {
		for i := range first.Rows {
			all = append(all, &first.Rows[i])
		}
		return all
	}
	seen := map[*timeline.Row]bool{}
	for _, p := range paths {
		for _, row := range p.Rows {
			if !seen[row] {
				seen[row], all = true, append(all, row)
			}
		}
	}
	slices.SortStableFunc(all, (*timeline.Row).Compare)
	return all
}

// checkExists returns an error if an end has matched nothing. An empty list would look like a closed door.
func (s *Service) checkExists(ctx context.Context, p period, field string, end timeline.End, workloads []string) error {
	if node, isNode := end.Node(); isNode {
		view, err := s.States.Past.View(ctx, p.last)
		if err != nil {
			return apierr.FromPast(ctx, err)
		}
		if _, exists := view.Node(node); !exists {
			return apierr.WithHint(apierr.NotFound("%s: node %s does not exist", field, node), apierr.NodeHint(view, node))
		}
	}
	if len(workloads) > 0 || !end.OnlyPods() {
		return nil
	}
	if end.Kind == timeline.OfService {
		return apierr.NotFound("%s: no pod was a backend of %s in this period; check the name, or ask about its backends' CIDR", field, end)
	}
	return apierr.NotFound("%s: no pod has matched %s in this period; check the name with `varve endpoint list`", field, end)
}

// assumptions returns what some rows rest on.
func (s *Service) assumptions(rows []*timeline.Row) (all []finding.Finding) {
	if recorded.Log(s.States.Log.View()) {
		all = append(all, finding.Recorder)
	}
	seen := map[string]bool{}
	for _, r := range rows {
		for _, p := range []timeline.Peer{r.From, r.To} {
			cluster, rest, _ := strings.Cut(p.Name, "/")
			if p.Kind == timeline.Workload && strings.Contains(rest, "/") && !seen[cluster] {
				seen[cluster], all = true, append(all, finding.OtherCluster{Name: cluster})
			}
		}
	}
	return all
}
