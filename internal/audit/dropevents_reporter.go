package audit

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/x/timing"
)

// The code in dropevents*.go gives pods whose connections are dropped a Warning event with the cause (ADR 138).
//
// The leader does this for the whole cluster, in rounds. A round samples the drops of all nodes (sample.go), groups them
// (line.go), and chooses the events that fit into its limits (plan.go). The text of an event (text.go) comes from what
// the API answers to a reader who sees only the pod's namespace.

const (
	// interval is the pause between two rounds.
	interval = 15 * time.Second
	// readTimeout is how long one call of the API may take. During a port scan it reads many flows.
	readTimeout = time.Minute
	// writeTimeout is how long the orchestrator may take for one event.
	writeTimeout = 10 * time.Second
)

// DropReporterConfig has the settings of a [DropReporter].
type DropReporterConfig struct {
	Pods   orchestrator.PodWarner
	View   func() fsm.View
	Leads  func() bool
	Logger *slog.Logger
}

// API returns a handler of the node's API for a reader with a limit; nil is no limit.
type API func(*tenant.Limit) http.Handler

// DropReporter writes the events while its node is the leader.
type DropReporter struct {
	DropReporterConfig

	// Only Run uses these.
	api     API
	history dropHistory
	counts  map[string]eventCount // by the name of the event

	mu     sync.Mutex
	totals totals
	last   outcome
}

// eventCount is the count of an event after its last write.
type eventCount struct {
	count   int32
	written time.Time
}

// outcome is the result of a round.
type outcome struct {
	written, leftOut int
	sampled          bool   // there were too many drops to read all
	silent           string // a node that has not answered
	err              error  // the first failure
}

// totals count rounds and events since the start of the agent.
type totals struct{ written, limitedRounds, failedRounds int }

// NewDropReporter returns a Reporter that is ready to Run.
func NewDropReporter(c DropReporterConfig) *DropReporter {
	return &DropReporter{DropReporterConfig: c, history: newHistory(), counts: map[string]eventCount{}}
}

// Run makes rounds until ctx ends.
func (r *DropReporter) Run(ctx context.Context, api API) {
	r.api = api
	previous := time.Now()
	for timing.Sleep(ctx, interval) {
		began := time.Now()
		if r.Leads() {
			// Each drop is in two rounds, since it may be recorded late, or not fit into the first.
			result := r.round(ctx, previous.Add(-interval))
			if ctx.Err() != nil {
				return
			}
			r.note(result)
		}
		previous = began
	}
}

// round writes the events for the drops since a time.
func (r *DropReporter) round(ctx context.Context, since time.Time) (result outcome) {
	r.forget(time.Now())
	view := r.View()
	drops, err := takeSample(ctx, r.api(nil), view, since)
	if err != nil {
		return outcome{err: fmt.Errorf("read the drops: %w", err)}
	}
	uidOf := func(pod string) string {
		w, ok := view.Workload(fsm.ParseEndpointRef(pod))
		if !ok {
			return ""
		}
		return w.UID
	}
	due := r.history.due(noticesOf(drops, uidOf), time.Now())
	chosen := r.history.choose(due)
	result = outcome{leftOut: len(due) - len(chosen), sampled: drops.partial, silent: drops.silent}
	answers := map[dropQuery]answer{}
	for _, n := range chosen {
		a, asked := answers[n.question()]
		if !asked {
			a = r.explain(ctx, n.question(), since)
			answers[n.question()] = a
		}
		err := a.err
		if err == nil {
			err = r.write(ctx, warningOf(n, a.ExplainTrafficResponse))
		}
		r.history.record(n, time.Now(), err == nil)
		if err != nil {
			result.err = cmp.Or(result.err, fmt.Errorf("pod %s: %w", n.pod, err))
			continue
		}
		result.written++
	}
	return result
}

// answer is the API's response to a question, or its error.
type answer struct {
	*varvev1.ExplainTrafficResponse
	err error
}

// explain asks about a line, as a reader of one namespace.
func (r *DropReporter) explain(ctx context.Context, q dropQuery, since time.Time) answer {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	response, err := trafficClient(r.api(tenant.Of(q.namespace))).Explain(ctx, connect.NewRequest(&varvev1.ExplainTrafficRequest{
		From:    q.line.from,
		To:      q.line.to,
		Port:    q.line.newest.String(),
		Seconds: uint32((time.Since(since) + interval).Seconds()),
	}))
	if err != nil {
		return answer{err: fmt.Errorf("explain the drop: %w", err)}
	}
	return answer{ExplainTrafficResponse: response.Msg}
}

// write creates an event, or raises its count.
func (r *DropReporter) write(ctx context.Context, w orchestrator.PodWarning) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	w.Count = r.counts[w.ID].count + 1
	count, err := r.Pods.WarnPod(ctx, w)
	if err != nil {
		return fmt.Errorf("write the event: %w", err)
	}
	r.counts[w.ID] = eventCount{count: count, written: time.Now()}
	return nil
}

// forget frees what is older than the events themselves.
func (r *DropReporter) forget(now time.Time) {
	r.history.forget(now)
	for id, c := range r.counts {
		if now.Sub(c.written) > forgetAfter {
			delete(r.counts, id)
		}
	}
}

// note keeps the outcome of a round for Status.
func (r *DropReporter) note(result outcome) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if result.err != nil && r.last.err == nil {
		r.Logger.Warn("a pod gets no event for its dropped connections", "error", result.err)
	}
	r.last = result
	r.totals.written += result.written
	if result.leftOut > 0 || result.sampled {
		r.totals.limitedRounds++
	}
	if result.err != nil {
		r.totals.failedRounds++
	}
}

// Status is the line of `varve status`. It fails if the last round has. It is safe for concurrent use.
func (r *DropReporter) Status(context.Context) (string, error) {
	if !r.Leads() {
		return "the leader writes them; see its status", nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	text := fmt.Sprintf("%d written; rounds at the limit: %d, with a failure: %d",
		r.totals.written, r.totals.limitedRounds, r.totals.failedRounds)
	if r.last.leftOut > 0 {
		text += fmt.Sprintf("; the last round has left out %d", r.last.leftOut)
	}
	if r.last.sampled {
		text += "; there are too many drops to read all, see `varve observe --verdict DROPPED`"
	}
	if r.last.silent != "" {
		text += "; the drops of node " + r.last.silent + " are missing"
	}
	if r.last.err != nil {
		return "", fmt.Errorf("%w (%s)", r.last.err, text)
	}
	return text, nil
}
