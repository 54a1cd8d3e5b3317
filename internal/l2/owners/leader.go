package owners

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/l2/placement"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// firstAnswerWait is how long a new node's first answer delays all moves. The first to answer would else get all.
	firstAnswerWait = 5 * probeRound
	// maxEventBytes is the size at which an event takes no further move. It has room for over 14,000 addresses.
	maxEventBytes = log.MaxEventBytes / 4
)

// Run moves addresses and assesses nodes whenever this node is the leader, until ctx ends.
func (o *Owners) Run(ctx context.Context) error {
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	for missing := false; ctx.Err() == nil; {
		leaderChanged, changed := o.cfg.Log.LeaderChanged(), o.cfg.Log.Changed()
		var due <-chan time.Time
		switch view := o.cfg.Log.View(); {
		case !o.cfg.Leads():
			changed, missing = nil, false
		case missing || placement.InUse(view) || bgp.InUse(view) || hasConditions(view):
			o.lead(ctx, leaderChanged)
			continue
		case o.hasOthers(view):
			due = look.C
		}
		select {
		case <-ctx.Done():
		case <-leaderChanged:
		case <-changed:
		case <-due:
			missing = len(o.cfg.Missing()) > 0
		}
	}
	return nil
}

func (o *Owners) hasOthers(view fsm.View) bool {
	for n := range view.Nodes() {
		if !n.Left && n.Name != o.cfg.Node {
			return true
		}
	}
	return false
}

func hasConditions(view fsm.View) bool {
	for range view.Conditions() {
		return true
	}
	return false
}

// term is one time of this node as the leader. What it has learnt about the nodes ends with it.
type term struct {
	*Owners
	running sync.WaitGroup
	// wake is for [term.step], and wakeAssess for [term.assess].
	wake, wakeAssess chan struct{}
	unrecorded       atomic.Pointer[error] // why the last finding was not appended; nil: it was

	// Only [term.lead] uses these.
	found placement.Survey
	seen  fsm.Position
	nodes map[string]placement.Node // see [term.snapshot]

	mu      sync.Mutex
	watches map[string]*watch
	well    []string // the sorted names of those that are well. It is replaced, not written to
	// These have the names for which [term.survey], [term.snapshot] and [term.assess] may get another result than last time.
	unreviewed, unsettled, unassessed map[string]bool

	addresses   []placement.Address // only [term.survey] replaces them
	missing     []string
	onlyVoter   string
	unpluggedAt time.Time
	owners      map[string]bool // the nodes that own addresses
	moved       log.Revision    // of the last move, or of the term's start
	resurvey    bool            // onlyVoter has changed, or which nodes are unable
}

// lead runs a term, until ctx ends or the leader changes.
func (o *Owners) lead(ctx context.Context, leaderChanged <-chan struct{}) {
	t := &term{Owners: o, wake: make(chan struct{}, 1), wakeAssess: make(chan struct{}, 1), resurvey: true}
	t.watches, t.nodes, t.onlyVoter = map[string]*watch{}, map[string]placement.Node{}, o.onlyVoter()
	t.unreviewed, t.unsettled, t.unassessed = map[string]bool{}, map[string]bool{}, map[string]bool{}
	defer o.refusal.Store(nil)
	defer t.running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.running.Go(func() {
		select {
		case <-leaderChanged:
			cancel()
		case <-ctx.Done():
		}
	})
	for err := o.cfg.Log.Linearize(ctx); err != nil; err = o.cfg.Log.Linearize(ctx) { // the View may lack the last moves
		if !t.pauseAfter(ctx, err) {
			return
		}
	}
	t.moved = o.cfg.Log.View().Revision()
	t.survey(ctx, o.cfg.Log.View())
	o.term.Store(t)
	defer o.term.Store(nil)
	t.running.Go(func() { t.assess(ctx) })
	var again <-chan time.Time
	for woken := true; ctx.Err() == nil; {
		changed, view := o.cfg.Log.Changed(), o.cfg.Log.View()
		if t.survey(ctx, view) || woken {
			wait, err := t.step(ctx)
			if err != nil {
				woken = t.pauseAfter(ctx, err)
				continue
			}
			o.refusal.Store(nil)
			again = nil
			if wait > 0 {
				again = time.After(wait)
			}
		}
		woken = true
		select {
		case <-changed:
			woken = false
		case <-t.wake:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// pauseAfter reports an error of the log, and waits before the next try. It returns false if the term has ended.
func (t *term) pauseAfter(ctx context.Context, err error) bool {
	if errors.Is(err, log.ErrNotLeader) { // the term ends, or the leadership was about to be handed over
		return timing.Sleep(ctx, probeRound)
	}
	if ctx.Err() == nil && t.refusal.Swap(&err) == nil {
		t.cfg.Logger.Warn("addresses cannot move; it is tried again", "error", err)
	}
	return timing.Sleep(ctx, component.Retry)
}

// onlyVoter returns the name of this node if no other one votes.
func (o *Owners) onlyVoter() string {
	if slices.ContainsFunc(o.cfg.Peers.Voters(), func(v member.Peer) bool { return v.Name != o.cfg.Node }) {
		return ""
	}
	return o.cfg.Node
}

// snapshot updates t.nodes. It returns how long it is until a state changes by itself; 0: never. ready is false while the
// first answer of a node is awaited.
func (t *term) snapshot() (wait time.Duration, ready bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	ready = true
	for name := range drain(&t.unsettled) {
		w := t.watches[name]
		if w == nil {
			delete(t.nodes, name)
			continue
		}
		pending := func(left time.Duration) bool {
			if left > 0 {
				wait, t.unsettled[name] = min(cmp.Or(wait, left), left), true
			}
			return left > 0
		}
		n := w.Node
		switch {
		case pending(w.awaited()):
			ready = false
		case n.State == placement.Leaving:
			t.unsettled[name] = true // for [term.releaseLeaving]
		case n.State != placement.Well:
		case w.late:
			n.State = placement.Unknown
		case !pending(t.cfg.SettleAfter - time.Since(w.wellSince)):
			n.State = placement.Settled
		}
		t.nodes[name] = n
	}
	return wait, ready
}

// awaited returns how much longer all moves wait for the node's first answer.
func (w *watch) awaited() time.Duration {
	if w.State != placement.Unknown || !w.offered {
		return 0
	}
	return firstAnswerWait - time.Since(w.added)
}

// step appends the moves that are due. It returns when it must be called again at the latest; 0: only after a change.
func (t *term) step(ctx context.Context) (time.Duration, error) {
	wait, ready := t.snapshot()
	if !ready {
		return wait, nil
	}
	moves := placement.Place(t.addresses, t.nodes)
	if len(moves) == 0 {
		t.releaseLeaving()
		return wait, nil
	}
	return wait, t.append(ctx, moves)
}

// releaseLeaving tells leaving nodes that they may go, once the new owners of their addresses have acted.
func (t *term) releaseLeaving() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name := range t.unsettled {
		w := t.watches[name]
		leaving := w != nil && t.nodes[name].State == placement.Leaving && w.State == placement.Leaving
		if leaving && !w.released && !slices.ContainsFunc(t.addresses, func(a placement.Address) bool { return t.needs(&a, name) }) {
			w.released = true
			timing.Wake(w.poke)
		}
	}
}

// needs reports whether an address still needs a node that leaves. The caller holds t.mu.
func (t *term) needs(a *placement.Address, leaving string) bool {
	owner := t.nodes[a.Node]
	if owner.State == placement.Leaving { // it may still find a successor
		isDue := func(c placement.Candidate) bool { return t.nodes[c.Node].State == placement.Unknown }
		return a.Node == leaving && slices.ContainsFunc(a.Candidates, isDue)
	}
	var inForce log.Revision
	if w := t.watches[a.Node]; w != nil {
		inForce = w.Enforced
	}
	mayAct := owner.State != placement.Away || (inForce != 0 && owner.Outdated[a.Addr] == "")
	awaited := a.Node != "" && inForce < a.Revision && mayAct
	return awaited && a.Previous == leaving
}

// append appends as many moves as one event takes. The next step has the others.
func (t *term) append(ctx context.Context, moves []placement.Move) error {
	payload, taken := pack(moves)
	revision, err := t.commit(ctx, &eventpb.Event{Payload: &eventpb.Event_AddressesMoved{AddressesMoved: payload}})
	if err != nil {
		return err
	}
	for _, m := range moves[:taken] {
		if m.Cause != "" {
			t.cfg.Moved(string(m.Cause))
		}
	}
	first := moves[0]
	t.cfg.Logger.Info("addresses have moved",
		"count", taken, "revision", revision, "first", first.Addr, "to", first.Node, "reason", first.Reason)
	return nil
}

// commit appends an event of the leader.
func (t *term) commit(ctx context.Context, e *eventpb.Event) (_ log.Revision, err error) {
	e.TimeUnixNs = time.Now().UnixNano()
	e = t.cfg.OfAdmin(e)
	e.Stream, err = log.StreamOf(e)
	if err != nil {
		return 0, err
	}
	encoded, err := log.Marshal(e)
	if err != nil {
		return 0, err
	}
	results, err := t.cfg.Log.AppendEncoded(ctx, false, [][]byte{encoded})
	if err != nil {
		return 0, err
	}
	if r := results[0]; r.Outcome != log.OutcomeApplied {
		return 0, fmt.Errorf("the log has rejected the event: %s", r.Reason)
	}
	return results[0].Revision, nil
}

// pack returns an event with the first moves, and how many those are.
func pack(moves []placement.Move) (payload *eventpb.AddressesMoved, taken int) {
	payload = new(eventpb.AddressesMoved)
	groups := map[[2]string]*eventpb.AddressMove{}
	for size := 0; taken < len(moves) && size < maxEventBytes; taken++ {
		m := moves[taken]
		key := [2]string{m.Node, m.Reason}
		if groups[key] == nil {
			groups[key] = &eventpb.AddressMove{Node: m.Node, Reason: m.Reason}
			payload.Moves = append(payload.Moves, groups[key])
			size += len(m.Node) + len(m.Reason) + 12 // with tags and lengths
		}
		groups[key].Addresses = append(groups[key].Addresses, m.Addr.AsSlice())
		size += m.Addr.BitLen()/8 + 2
	}
	return payload, taken
}
