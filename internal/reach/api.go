package reach

import (
	"cmp"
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
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict/finding"
)

// maxRows limits an answer, which each node gets in one request.
const maxRows = 50_000

// Service has the handlers of varve.v1.ReachService.
type Service struct {
	States     *states.Reader
	Auditor    *audit.Auditor
	Records    *flows.ClusterRecords
	AllNodes   *flows.GatherNodes
	Undo       *audit.UndoService
	Signer     feature.Signer // nil: the server signs nothing
	TunnelPort uint16
}

// facts are what the log says about a query.
type facts struct {
	rows  []*timeline.Row
	paths []timeline.Path
	gaps  []finding.Gap

	// Only a document has these.
	scope         []string // the workloads of the ends that the query names
	policyChanges []log.Revision
	assertions    []*assertion.Result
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
	events := s.newEventReader(ctx)
	out := response(q, found, events)
	late, err := s.addLate(ctx, q.period, found.rows, out.Rows)
	if err = cmp.Or(err, events.err); err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	report := s.reportOf(q.period, found.gaps, late)
	if q.isDocument {
		out.Document, err = s.document(ctx, q, found, events, req.Msg.Witnesses)
		if err != nil {
			return nil, err
		}
		if out.Document.Head == nil {
			report.Add(finding.Gap{Kind: finding.Unsigned})
		}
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

// reportOf returns a report with some gaps of a period.
func (s *Service) reportOf(p period, gaps ...[]finding.Gap) finding.Report {
	if p.isPresent {
		gaps = append(gaps, s.States.Stale())
	}
	return finding.NewReport(finding.Of(slices.Concat(gaps...)...)...)
}

// find replays the period of a query: once for its rows, or once for each hop of its paths.
func (s *Service) find(ctx context.Context, q query) (found facts, err error) {
	gaps := newGapFinder(s.States.Past, q.period)
	var results []timeline.Result
	var checker *assertion.Checker
	follow := func(queries ...timeline.Query) ([]timeline.Result, error) {
		w := s.walker(ctx, q.period)
		if results == nil { // the first replay finds all
			w.gaps, w.viaAnyPod = gaps, q.hops > 1
		}
		if q.isDocument {
			checker = newChecker(ctx, w.evaluator, nil)
			w.also = checker.Step
		}
		more, err := w.walk(ctx, queries...)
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
	if ref := results[0].Overlooked; ref != nil {
		found.gaps = append(found.gaps, overlookedGap(ctx, q, *ref))
	}
	if q.isDocument {
		found.scope, found.policyChanges, found.assertions = scopeOf(q, results[0]), results[0].PolicyChanges, checker.Finish()
	}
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
	if end.HasServicePorts() {
		return apierr.NotFound("port: no pod was behind this port of %s; give one of the Service's own ports", end)
	}
	if p.sinceNS == p.untilNS && !p.isPresent {
		return apierr.NotFound("%s: %s had no pod at that time; choose another time, or check the name", field, end)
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
