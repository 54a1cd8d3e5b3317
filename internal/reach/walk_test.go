package reach

import (
	"testing"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// Pods come first, and then the policy that isolates them. Only separate events leave a time in between.
func TestAStateWithinABatchHasNoRows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		stamp func(e *eventpb.Event, i int64)
		rows  int
	}{
		"separate events": {func(e *eventpb.Event, i int64) { e.TimeUnixNs = 100 + i }, 1},
		"an atomic group": {func(e *eventpb.Event, _ int64) { e.TimeUnixNs = 100 }, 0},
		"a listing": {func(e *eventpb.Event, i int64) {
			e.TimeUnixNs, e.EarliestUnixNs = 100+i, new(int64(recorded.BeforeTheLog))
		}, 0},
	} {
		l := memlog.New(t, "default")
		l.Node("n1", testevent.Node("n1"))
		events := append([]*eventpb.Event{testevent.Endpoint("n1", "web", 1), testevent.Endpoint("n1", "db", 2)}, testevent.Policies(t,
			"{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed}, spec: {podSelector: {}}}")...)
		for i, e := range events {
			c.stamp(e, int64(i))
			role := eventpb.Role_ROLE_NODE
			if e.GetPolicySet() != nil {
				role = eventpb.Role_ROLE_ADMIN
			}
			l.Must(role, "n1", e)
		}
		records := past.New(past.Config{Log: l, Cluster: "default"})
		q := timeline.Query{From: timeline.Workloads("default/web"), To: timeline.Workloads("default/db")}
		results, err := wholeLog(records).walk(t.Context(), q)
		if err != nil || len(results[0].Rows) != c.rows {
			t.Errorf("%s: %v, %+v; want %d rows", name, err, results, c.rows)
		}
	}
}

func wholeLog(records *past.Past) walker {
	return walker{records: records, period: period{last: records.Newest()}, evaluator: timeline.NewEvaluator(0)}
}
