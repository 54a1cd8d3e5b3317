package owners

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/agent/internal/owners/placement"
	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/bgp/plan"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/internal/view/index"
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
		case missing || inUse(view) || plan.InUse(view) || hasConditions(view):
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

// inUse reports whether a cluster announces addresses, or has done so.
func inUse(view fsm.View) bool {
	for range view.Announcers() {
		return true
	}
	return placement.HasPolicies(view)
}

// term is one time of this node as the leader. What it has learnt about the nodes ends with it.
type term struct {
	*Owners
	running sync.WaitGroup
	// wake is for [term.step], and wakeAssess for [term.assess].
	wake, wakeAssess chan struct{}
	unrecorded       atomic.Pointer[error] // why the last finding was not appended; nil: it was

	// Only [term.step] uses these.
	exposed  *index.Index[fsm.Service]
	seen     fsm.View
	relevant map[fsm.ServiceRef]*fsm.Service // the services that exposed had at the last survey
	lists    map[fsm.BackendsRef]bool        // their backend lists, if the policy is Local

	mu          sync.Mutex
	watches     map[string]*watch
	addresses   []placement.Address // only [term.survey] replaces them
	missing     []string
	onlyVoter   string
	unpluggedAt time.Time
	owners      int          // how many nodes own addresses
	moved       log.Revision // of the last move, or of the term's start
	resurvey    bool         // what the last survey has read here has changed
}

// lead runs a term, until ctx ends or the leader changes.
func (o *Owners) lead(ctx context.Context, leaderChanged <-chan struct{}) {
	t := &term{Owners: o, wake: make(chan struct{}, 1), wakeAssess: make(chan struct{}, 1), exposed: index.Services(placement.Exposed)}
	t.watches, t.onlyVoter = map[string]*watch{}, o.onlyVoter()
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
	return timing.Sleep(ctx, part.Retry)
}

// concerns reports whether the events since the last View may have changed the addresses or their candidates.
func (t *term) concerns(view fsm.View) bool {
	changes, known := view.ChangesSince(t.seen)
	return !known || slices.ContainsFunc(changes, func(c fsm.Change) bool {
		switch c.Kind {
		case fsm.ChangeEdge, fsm.ChangeAnnouncer, fsm.ChangeNode, fsm.ChangeCondition:
			return true
		case fsm.ChangeService:
			x, ok := view.Service(c.Service())
			return (ok && placement.Exposed(x)) || t.relevant[c.Service()] != nil
		case fsm.ChangeBackend:
			ref, _ := c.Backend()
			l, ok := view.BackendList(ref)
			externalLocal := ok && t.relevant[l.ServiceRef()] != nil && t.relevant[l.ServiceRef()].Set.ExternalLocal
			return t.lists[ref] || externalLocal
		}
		return false
	})
}

// survey updates the addresses and the watched nodes. It returns false if nothing has changed for them.
func (t *term) survey(ctx context.Context, view fsm.View) bool {
	needed := t.concerns(view)
	t.seen = view
	unable := placement.Unable{}
	t.mu.Lock()
	others, onlyVoter := t.missing, t.onlyVoter
	needed, t.resurvey = needed || t.resurvey, false
	if needed {
		for name, w := range t.watches {
			unable[name] = w.unable
		}
	}
	t.mu.Unlock()
	if !needed {
		return false
	}
	var services []*fsm.Service
	if inUse(view) {
		services = t.exposed.In(view)
	}
	t.relevant, t.lists = map[fsm.ServiceRef]*fsm.Service{}, map[fsm.BackendsRef]bool{}
	for _, x := range services {
		t.relevant[x.Ref] = x
		if x.Set.ExternalLocal {
			for l := range view.BackendListsOf(x.Ref) {
				t.lists[l.Ref] = true
			}
		}
	}
	addresses, offered := placement.Survey(view, services, unable, onlyVoter)
	speakers := plan.Speakers(view)
	names := slices.Concat(offered, speakers, others)
	for found := range view.Conditions() {
		names = append(names, found.Node)
	}
	names = slices.DeleteFunc(names, func(name string) bool { // nobody can ask a node that only an event has described
		n, ok := view.Node(name)
		if !ok || n.Left {
			return true
		}
		onlyDescribed := n.ServerID == "" || n.PeerAddress == ""
		return onlyDescribed && name != t.cfg.Node && !has(offered, name)
	})
	slices.Sort(names)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addresses = addresses
	t.watchNodes(ctx, view, slices.Compact(names))
	for name, w := range t.watches {
		w.offered, w.speaks = has(offered, name), has(speakers, name)
	}
	return true
}

func has(sorted []string, name string) bool {
	_, found := slices.BinarySearch(sorted, name)
	return found
}

// onlyVoter returns the name of this node if no other one votes.
func (o *Owners) onlyVoter() string {
	if slices.ContainsFunc(o.cfg.Peers.Voters(), func(v member.Peer) bool { return v.Name != o.cfg.Node }) {
		return ""
	}
	return o.cfg.Node
}

// watchNodes makes sure that exactly the nodes with these sorted names are watched. The caller holds t.mu.
func (t *term) watchNodes(ctx context.Context, view fsm.View, names []string) {
	owners, before := map[string]bool{}, t.moved
	for i := range t.addresses {
		if a := &t.addresses[i]; a.Node != "" {
			owners[a.Node], t.moved = true, max(t.moved, a.Revision)
		}
	}
	t.owners = len(owners)
	for name, w := range t.watches {
		n, _ := view.Node(name)
		if !has(names, name) || n.ServerID != w.id || n.PeerAddress != w.address {
			w.stop()
			delete(t.watches, name)
		}
	}
	for _, name := range names {
		w := t.watches[name]
		if w == nil {
			n, _ := view.Node(name)
			watching, stop := context.WithCancel(ctx)
			w = &watch{
				name:    name,
				id:      n.ServerID,
				address: n.PeerAddress,
				added:   time.Now(),
				stop:    stop,
				poke:    make(chan struct{}, 1),
				wanted:  t.moved,
			}
			w.confirmed = view
			t.watches[name] = w
			t.running.Go(func() { t.follow(watching, w) })
		}
		w.owns, w.owned = owners[name], w.owned || owners[name]
	}
	for i := range t.addresses { // the question also makes a new owner act at once
		if a := &t.addresses[i]; a.Revision > before && t.watches[a.Node] != nil {
			timing.Wake(t.watches[a.Node].poke)
			if a.Reason == placement.ReasonSpread {
				t.cfg.Moved(string(placement.CauseBalance))
			}
		}
	}
}

// snapshot returns the states of the nodes, and how long it is until one changes by itself; 0: never. ready is false
// while the first answer of a node is awaited.
func (t *term) snapshot() (nodes map[string]placement.Node, wait time.Duration, ready bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	nodes, ready = make(map[string]placement.Node, len(t.watches)), true
	pending := func(left time.Duration) bool {
		if left > 0 && (wait == 0 || left < wait) {
			wait = left
		}
		return left > 0
	}
	for name, w := range t.watches {
		n := w.Node
		switch {
		case n.State == placement.Unknown && w.offered && pending(firstAnswerWait-time.Since(w.added)):
			ready = false
		case n.State != placement.Well:
		case w.late:
			n.State = placement.Unknown
		case !pending(t.cfg.SettleAfter - time.Since(w.wellSince)):
			n.State = placement.Settled
		}
		nodes[name] = n
	}
	return nodes, wait, ready
}

// step appends the moves that are due. It returns when it must be called again at the latest; 0: only after a change.
func (t *term) step(ctx context.Context) (time.Duration, error) {
	nodes, wait, ready := t.snapshot()
	if !ready {
		return wait, nil
	}
	moves := placement.Place(t.addresses, nodes)
	if len(moves) == 0 {
		t.releaseLeaving(nodes)
		return wait, nil
	}
	return wait, t.append(ctx, moves)
}

// releaseLeaving tells leaving nodes that they may go, once the new owners of their addresses have acted.
func (t *term) releaseLeaving(nodes map[string]placement.Node) {
	needed := map[string]bool{}
	for i := range t.addresses {
		a := &t.addresses[i]
		owner := nodes[a.Node]
		mayAct := owner.State != placement.Away || (owner.InForce != 0 && owner.Outdated[a.Addr] == "")
		if owner.State == placement.Leaving { // it may still find a successor
			needed[a.Node] = needed[a.Node] || slices.ContainsFunc(a.Candidates, func(c placement.Candidate) bool {
				return nodes[c.Node].State == placement.Unknown
			})
		} else if a.Node != "" && owner.InForce < a.Revision && mayAct {
			needed[a.Previous] = true
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, w := range t.watches {
		leaving := nodes[name].State == placement.Leaving && w.State == placement.Leaving
		if leaving && !needed[name] && !w.released {
			w.released = true
			timing.Wake(w.poke)
		}
	}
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
