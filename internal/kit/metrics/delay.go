package metrics

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// keepRounds is the number of rounds whose end time is kept. If Follow is further behind, it uses the oldest time.
const keepRounds = 1024

// rounds keeps the times at which revisions came into force.
type rounds struct {
	mu      sync.Mutex
	recent  []roundEnd    // both fields ascend
	policy  log.Revision  // of the last policy change known to be in force
	changed chan struct{} // closed at the end of the next round; nil if nobody waits
}

type roundEnd struct {
	revision log.Revision
	at       time.Time
}

// ended records that a revision is in force since at.
func (r *rounds) ended(revision log.Revision, at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := len(r.recent); n > 0 && revision <= r.recent[n-1].revision {
		return
	}
	if len(r.recent) == keepRounds {
		copy(r.recent, r.recent[1:])
		r.recent = r.recent[:keepRounds-1]
	}
	r.recent = append(r.recent, roundEnd{revision, at})
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// wait waits until a revision is in force, and returns the time at which that happened.
func (r *rounds) wait(ctx context.Context, revision log.Revision) (time.Time, error) {
	for {
		r.mu.Lock()
		if n := len(r.recent); n > 0 && r.recent[n-1].revision >= revision {
			i := n - 1
			for i > 0 && r.recent[i-1].revision >= revision {
				i--
			}
			at := r.recent[i].at
			r.mu.Unlock()
			return at, nil
		}
		if r.changed == nil {
			r.changed = make(chan struct{})
		}
		changed := r.changed
		r.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		}
	}
}

func (r *rounds) notePolicy(revision log.Revision) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.policy = max(r.policy, revision)
}

func (r *rounds) policyRevision() log.Revision {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.policy
}

// Subscriber is the log as Follow reads it; see log.Reader.
type Subscriber interface {
	Subscribe(ctx context.Context, after log.Revision, fn func(log.Record) error) error
}

// Follow measures the delay of every policy change until ctx or the log ends. view must include the revision
// inForce. Follow reads the log by itself, so it delays nothing else.
func (m *Metrics) Follow(ctx context.Context, l Subscriber, view fsm.View, inForce log.Revision) error {
	for p := range view.Policies() {
		if p.Revision <= inForce {
			m.rounds.notePolicy(p.Revision)
		}
	}
	known := map[string]bool{}
	for n := range view.Nodes() {
		known[n.Name] = !n.Left
	}
	return l.Subscribe(ctx, inForce, func(r log.Record) error {
		m.noteNode(&r, known)
		if r.Outcome != log.OutcomeApplied || !isPolicy(r.Event) {
			return nil
		}
		at, err := m.rounds.wait(ctx, r.Revision)
		if err != nil {
			return err
		}
		// The difference is negative if the clock was set back meanwhile.
		m.policyDelay.Observe(max(at.Sub(time.Unix(0, r.TimeNS)).Seconds(), 0))
		m.rounds.notePolicy(r.Revision)
		return nil
	})
}

// Prefixes of the streams that Follow looks at.
var (
	policyStream = []byte("policy/")
	nodeStream   = []byte("node/")
)

// isPolicy tells whether an event is about a policy. It decodes only the name of the stream, since Follow
// checks every event.
func isPolicy(event []byte) bool { return bytes.HasPrefix(log.PeekStream(event), policyStream) }

// noteNode counts an event about a node. known has the names of the nodes in the cluster.
func (m *Metrics) noteNode(r *log.Record, known map[string]bool) {
	name, ok := bytes.CutPrefix(log.PeekStream(r.Event), nodeStream)
	if !ok || r.Outcome != log.OutcomeApplied {
		return
	}
	e, err := log.Unmarshal(r.Event)
	if err != nil {
		return
	}
	kind := nodeUpdate
	switch {
	case e.GetNodeLeft() != nil:
		kind = nodeDelete
	case !known[string(name)]:
		kind = nodeAdd
	}
	known[string(name)] = kind != nodeDelete
	m.nodeEvents.WithLabelValues(kind, sourceLog).Inc()
}
