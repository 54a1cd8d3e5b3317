package reach

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// The cluster of BenchmarkQuarter.
const (
	quarterEvents = 1_000_000
	workloads     = 500
	replicas      = 3
	namespaces    = 25
	nodes         = 20
)

// quarter is a generated log. It keeps no states.
type quarter struct {
	testevent.Writer
	b       *testing.B
	random  *rand.Rand
	state   *fsm.State
	records []log.Record
	pods    [workloads][replicas]*eventpb.EndpointCreated
}

func (q *quarter) Apply(event []byte) (log.Record, log.Result, error) {
	e, err := log.Unmarshal(event)
	if err == nil {
		e.TimeUnixNs = int64(len(q.records)+1) * int64(90*24*time.Hour/quarterEvents)
		event, err = log.Marshal(e)
	}
	if err != nil {
		return log.Record{}, log.Result{}, err
	}
	r, result, err := q.state.Apply(event)
	q.records = append(q.records, r)
	return r, result, err
}

func (q *quarter) Head() (log.Revision, log.Hash) {
	return log.Revision(len(q.records)), q.records[len(q.records)-1].Chain
}

func (*quarter) First() log.Revision { return 1 }

func (q *quarter) Read(_ context.Context, first, last log.Revision, fn func(log.Record) error) error {
	for _, r := range q.records[first-1 : last] {
		if err := fn(r); err != nil {
			return err
		}
	}
	return nil
}

// newQuarter returns a log in which each workload admits five others. Then it changes: of 100 steps, 70 replace a pod, 25 roll out a
// workload with a new label, and 5 set a policy.
func newQuarter(b *testing.B, events int) *quarter {
	q := &quarter{b: b, random: rand.New(rand.NewPCG(1, 1)), state: fsm.New("default")}
	q.Writer = testevent.Writer{T: b, Cluster: "default", State: q}
	for i := range nodes {
		name := fmt.Sprint("n", i)
		q.Node(name, testevent.Node(name, func(j *eventpb.NodeJoined) { j.Addresses = [][]byte{{192, 168, 0, byte(1 + i)}} }))
	}
	for w := range workloads {
		q.setPolicy(w)
		q.rollOut(w)
	}
	q.grow(events)
	return q
}

func (q *quarter) grow(events int) {
	for len(q.records) < events {
		switch w, step := q.random.IntN(workloads), q.random.IntN(100); {
		case step < 70:
			q.replace(w, step%replicas, q.pods[w][0].Labels["version"])
		case step < 95:
			q.rollOut(w)
		default:
			q.setPolicy(w)
		}
	}
}

func (q *quarter) setPolicy(w int) {
	peers := ""
	for range 5 {
		other := q.random.IntN(workloads)
		peers += fmt.Sprintf("{matchLabels: {app: app%d, io.kubernetes.pod.namespace: ns%d}},", other, other%namespaces)
	}
	q.Admin(testevent.Policies(q.b, fmt.Sprintf(`{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy,
		metadata: {name: app%d, namespace: ns%d}, spec: {endpointSelector: {matchLabels: {app: app%[1]d}},
		ingress: [{fromEndpoints: [%[3]s], toPorts: [{ports: [{port: "8080"}]}]}], egress: [{toEntities: [cluster]}]}}`,
		w, w%namespaces, peers))...)
}

func (q *quarter) rollOut(w int) {
	version := fmt.Sprint(len(q.records))
	for i := range replicas {
		q.replace(w, i, version)
	}
}

func (q *quarter) replace(w, i int, version string) {
	if old := q.pods[w][i]; old != nil {
		deleted := &eventpb.EndpointDeleted{Ref: old.Ref, Incarnation: old.Incarnation}
		q.Node(old.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}})
	}
	node := fmt.Sprint("n", q.random.IntN(nodes))
	q.Node(node, testevent.Endpoint(node, fmt.Sprintf("app%d-%d", w, i), 1, func(e *eventpb.EndpointCreated) {
		e.Ref.Namespace, e.Incarnation = fmt.Sprint("ns", w%namespaces), uint64(len(q.records))
		e.Labels = map[string]string{"app": fmt.Sprint("app", w), "version": version}
		e.Addresses, e.Mac = [][]byte{{10, byte(i), byte(w >> 7), byte(1 + w&127)}}, []byte{2, 0, 0, byte(i), byte(w >> 8), byte(w)}
		q.pods[w][i] = e
	}))
}

// BenchmarkQuarter finds the rows of one workload in a million events. "replay" is the time without a query.
func BenchmarkQuarter(b *testing.B) {
	q := newQuarter(b, quarterEvents)
	end, err := timeline.ParseEnd(fsm.View{}, "ns7/app7")
	if err != nil {
		b.Fatal(err)
	}
	for name, queries := range map[string][]timeline.Query{"replay": nil, "to": {{To: end}}, "from": {{From: end}}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				records := past.New(past.Config{Log: q, Cluster: "default"})
				results, err := wholeLog(records).walk(b.Context(), queries...)
				if err != nil {
					b.Fatal(err)
				}
				for _, r := range results {
					b.ReportMetric(float64(len(r.Rows)), "rows")
				}
			}
		})
	}
}
