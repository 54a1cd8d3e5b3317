package owners

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/l2/placement"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// lookEvery is how often the leader looks for missing nodes.
	lookEvery = time.Second
	// sessionWait is how long a node may lack a BGP session before the log says so.
	sessionWait = 3 * time.Second
	// backendWait is how long the backends of a silent machine may take to accept a connection. So a shorter fault of the
	// network costs no backend.
	backendWait = time.Second
	// backendsProbed is how many of them are tried.
	backendsProbed = 3
)

// life is what the last probe of a machine's backends has found.
type life uint8

const (
	unprobed life = iota
	living
	lifeless
)

// assess keeps the conditions of the nodes in the log true, until ctx ends. It may replay the log, so it runs beside the moves.
func (t *term) assess(ctx context.Context) {
	for ctx.Err() == nil {
		began, pause := time.Now(), lookEvery
		due, well := t.lookAround()
		var failed error
		for _, w := range due {
			view := t.cfg.Log.View()
			want, unwell := t.assessNode(ctx, view, w, well)
			err := t.record(ctx, view, w.name, want)
			failed = errors.Join(failed, err)
			if unwell {
				pause = 2 * probeRound
			}
			t.mu.Lock()
			mayLoseSession := !w.noSessionSince.IsZero() && !want.NoSession
			if unwell || err != nil || mayLoseSession {
				t.unassessed[w.name] = true
			}
			t.mu.Unlock()
		}
		if failed == nil || errors.Is(failed, log.ErrNotLeader) || ctx.Err() != nil {
			t.unrecorded.Store(nil)
		} else {
			pause = lookEvery
			if t.unrecorded.Swap(&failed) == nil {
				t.cfg.Logger.Warn("the log does not take what was found about a node; it is tried again", "error", failed)
			}
		}
		select {
		case <-ctx.Done():
		case <-t.wakeAssess:
		case <-time.After(max(pause, 4*time.Since(began))):
		}
	}
}

// lookAround has missing nodes watched. It returns the watches that need a look, and the names of the nodes that are well, both sorted.
func (t *term) lookAround() (due []*watch, well []string) {
	missing, onlyVoter := t.cfg.Missing(), t.Owners.onlyVoter()
	t.mu.Lock()
	defer t.mu.Unlock()
	if !slices.Equal(missing, t.missing) || onlyVoter != t.onlyVoter {
		for _, name := range slices.Concat(missing, t.missing) {
			t.unreviewed[name] = true
		}
		t.resurvey = t.resurvey || onlyVoter != t.onlyVoter
		t.missing, t.onlyVoter = missing, onlyVoter
		timing.Wake(t.wake)
	}
	for _, name := range slices.Sorted(maps.Keys(drain(&t.unassessed))) {
		if w := t.watches[name]; w != nil {
			due = append(due, w)
		}
	}
	return due, t.well
}

// assessNode returns the condition that the log should have for a node, and whether its agent is away.
func (t *term) assessNode(ctx context.Context, view fsm.View, w *watch, well []string) (want fsm.Condition, unwell bool) {
	t.mu.Lock()
	node, inForce, seen, speaks := w.Node, w.Enforced, w.signs, w.speaks
	t.mu.Unlock()
	want = view.Condition(w.name)
	switch {
	case node.State == placement.Unknown:
		return want, true
	case seen.answering:
		want.Dead, want.Leaving = false, seen.handingOver
		want.NoSession = !seen.noSessionSince.IsZero() && (want.NoSession || time.Since(seen.noSessionSince) > sessionWait)
	default:
		want.Dead = t.isDead(ctx, view, w)
		want.NoSession = t.lacksSession(w, want)
	}
	want.Leaving, want.NoSession = want.Leaving && speaks, want.NoSession && speaks // only routes follow them
	if node.State == placement.Away {
		t.checkTables(ctx, view, w, well, &want)
	} else if t.forgetTables(w); node.State != placement.Dead && inForce >= want.Revision {
		want.Stale, want.StaleReason, want.Wrong = nil, "", ""
	}
	return want, node.State <= placement.Away || len(want.Stale) > 0 || want.Wrong != ""
}

// record appends a condition, unless the log has it.
func (t *term) record(ctx context.Context, view fsm.View, name string, want fsm.Condition) error {
	had := view.Condition(name)
	had.Node, want.Node = name, name
	if n, ok := view.Node(name); !ok || n.Left || proto.Equal(had.PB(), want.PB()) {
		return nil
	}
	revision, err := t.commit(ctx, &eventpb.Event{Payload: &eventpb.Event_NodeAssessed{NodeAssessed: want.PB()}})
	if err == nil {
		t.cfg.Logger.Info("the condition of a node has changed", "node", name, "revision", revision,
			"dead", want.Dead, "leaving", want.Leaving, "no_session", want.NoSession, "stale_prefixes", len(want.Stale))
	}
	return err
}

// lacksSession reports whether a node whose agent does not answer has no BGP session that the leader knows of.
func (t *term) lacksSession(w *watch, now fsm.Condition) bool {
	last, asks := t.speakerWord(w.name)
	if asks {
		return last.noSession
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	// A node that reports only has a closed port. A death says enough.
	if !slices.Contains(t.missing, w.name) || now.Dead || w.State == placement.Dead {
		return now.NoSession
	}
	return now.NoSession || min(time.Since(last.at), time.Since(w.answeredAt), time.Since(w.added)) > wordLife+sessionWait
}

// isDead reports whether the machine of a node whose agent does not answer counts as dead. Every sign of life says no:
// a firewall may hide a node that works. A machine that answers again may have booted, so its backends must answer too.
func (t *term) isDead(ctx context.Context, view fsm.View, w *watch) bool {
	was, voter := view.Condition(w.name).Dead, slices.ContainsFunc(t.cfg.Peers.Voters(), func(v member.Peer) bool { return v.Name == w.name })
	_, speakerAsks := t.speakerWord(w.name)
	t.mu.Lock()
	defer t.mu.Unlock()
	recent := func(at time.Time) bool { return time.Since(at) < t.cfg.SettleAfter/3 } // too recent for it to be missing
	tooEarlyToMiss := recent(w.answeredAt) || (was && recent(w.added))
	unheard := voter || slices.Contains(t.missing, w.name) || tooEarlyToMiss
	seemsDead := w.State == placement.Dead || was
	if !unheard || speakerAsks || !seemsDead {
		w.backends = unprobed
		return false
	}
	if !w.probing {
		w.probing = true
		silent, speaks := w.State == placement.Dead, w.speaks
		t.running.Go(func() {
			found := t.probeBackends(ctx, view, w.name, silent, speaks)
			t.mu.Lock()
			defer t.mu.Unlock()
			w.probing = false
			if !w.answering && w.backends != found {
				w.backends = found
				timing.Wake(t.wakeAssess)
			}
		})
	}
	return w.backends == lifeless || (was && w.backends == unprobed)
}

// probeBackends tries some backends of a node, for backendWait. A node counts as living if its death would change nothing.
func (t *term) probeBackends(ctx context.Context, view fsm.View, node string, silent, speaks bool) life {
	ctx, cancel := context.WithTimeout(ctx, backendWait)
	defer cancel()
	targets, hasBackends := backendsToProbe(view, t.cfg.Node, node)
	matters := speaks || hasBackends
	accepted := anyAccepts(ctx, targets, t.accepts)
	<-ctx.Done()
	noEvidence := !silent && len(targets) == 0
	if !matters || accepted || noEvidence {
		return living
	}
	return lifeless
}

func ownsRangeOf(view fsm.View, node string, a netip.Addr) bool {
	n, ok := view.Node(node)
	return ok && slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(a) })
}
