package owners

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/l2/placement"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

const (
	// askLimit is how long an agent may take to answer before it is away.
	askLimit = 2 * time.Second
	// lagLimit is how long a node may take to act on a revision.
	lagLimit = 3 * time.Second
	// witnessLimit is how long another node may take to probe a machine.
	witnessLimit = time.Second
	// leastWitnesses is how many other nodes probe a machine, if there are so many. All voters do.
	leastWitnesses = 2
	// replugWait is how long other machines may take to answer a leader whose carrier has returned.
	replugWait     = 3 * time.Second
	maxUnableBytes = 200
)

// watch is what the leader knows about one node. term.mu guards the fields that change.
type watch struct {
	name, id, address string
	added             time.Time
	stop              context.CancelFunc
	poke              chan struct{} // makes it ask at once

	placement.Node // never Settled; see [term.snapshot]
	// Enforced is the newest revision that the node has acted on; 0: not known.
	Enforced  log.Revision
	late      bool // the answer to the last question is due
	wellSince time.Time
	unable    map[string]string
	owns      bool
	released  bool         // it is leaving, and the leader has nothing more to do for it
	wanted    log.Revision // the leader's revision at wantedAt
	wantedAt  time.Time
	stopped   []string // the nodes whose programs it should ask
	// offered says that an L2 policy selects it, and speaks that a configuration of BGP does.
	offered, speaks bool
	signs

	tables tables // only [term.assess] uses it
}

// signs are what [term.assess] reads of a watch.
type signs struct {
	answering, handingOver bool // of the agent, at the last question
	answeredAt             time.Time
	noSessionSince         time.Time
	// confirmed is the newest View that the leader had while the node's tables were as new; at first, that of the watch's start.
	confirmed fsm.View
	// kernel is the revision that its programs have named since the agent has last answered.
	kernel log.Revision
	// muteSince is when they fell silent. owned says that it has owned addresses since the agent has last answered.
	muteSince time.Time
	owned     bool
	backends  life
	probing   bool
}

type answer struct {
	*varvev1.AnnouncingResponse
	err error
}

// follow asks a node's agent again and again, until ctx ends. If the agent does not answer at once, it
// examines the machine.
func (t *term) follow(ctx context.Context, w *watch) {
	answers := make(chan answer, 1)
	asking, unconfirmed := false, 0
	take := func(a answer) bool {
		asking = false
		t.update(w, func() { t.note(w, a) })
		return a.err == nil
	}
	for ctx.Err() == nil {
		if !asking {
			asking = true
			t.running.Go(func() { answers <- t.ask(ctx, w) })
		}
		alive := false
		select {
		case a := <-answers:
			alive = take(a)
		case <-time.After(probeRound):
			t.update(w, func() { w.late = true })
		}
		if !alive && w.name != t.cfg.Node {
			found := t.examine(ctx, w)
			unconfirmed++
			if found != silentForLeader {
				unconfirmed = 0
			}
			if (len(answers) == 0 || !take(<-answers)) && ctx.Err() == nil {
				t.update(w, func() { w.judge(found == silentForAll || unconfirmed > 1, found == machineAnswers) })
			}
		} else {
			unconfirmed = 0
		}
		select {
		case a := <-answers:
			take(a)
		case <-time.After(t.pace(w)):
		case <-w.poke:
		case <-ctx.Done():
		}
	}
}

func (w *watch) judge(dead, alive bool) {
	if dead {
		w.State = placement.Dead
	} else if alive && w.State == placement.Dead {
		w.State = placement.Away
	}
}

// pace returns the pause between two questions to a node. In a large cluster the pauses
// grow, so that the leader asks at most 1,000 owners and 100 other nodes a second.
func (t *term) pace(w *watch) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w.owns {
		return max(2*probeRound, time.Duration(len(t.owners))*time.Millisecond)
	}
	return max(5*probeRound, time.Duration(len(t.watches))*10*time.Millisecond)
}

func (t *term) ask(ctx context.Context, w *watch) answer {
	t.mu.Lock()
	req := &varvev1.AnnouncingRequest{
		Revision: uint64(t.moved),
		Released: w.released,
		Stopped:  w.stopped,
		Lagging:  w.answering && w.State == placement.Away,
	}
	w.stopped = nil
	t.mu.Unlock()
	if w.name == t.cfg.Node {
		return answer{t.Announcing(ctx, req), nil}
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	r, err := t.cfg.Peers.Node(w.id).Announcing(ctx, connect.NewRequest(req))
	if err != nil {
		return answer{nil, err}
	}
	return answer{r.Msg, nil}
}

// update changes a watch, and has the addresses placed again if that may give another result.
func (t *term) update(w *watch, change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	state, late, confirmed := w.State, w.late, w.Enforced >= t.moved
	answering, handingOver, wellSince, noSessionSince := w.answering, w.handingOver, w.wellSince, w.noSessionSince
	change()
	t.noteWell(w.name)
	if state != w.State || answering != w.answering || handingOver != w.handingOver {
		t.unassessed[w.name] = true
		timing.Wake(t.wakeAssess)
	} else if !noSessionSince.Equal(w.noSessionSince) {
		t.unassessed[w.name] = true
	}
	if state != w.State || late != w.late || !wellSince.Equal(w.wellSince) {
		t.unsettled[w.name] = true
	}
	lateChanged := late != w.late && w.State == placement.Well
	changed := state != w.State || lateChanged || confirmed != (w.Enforced >= t.moved)
	if changed || t.resurvey {
		timing.Wake(t.wake)
	}
}

// note records an answer of a node's agent. The caller holds t.mu.
func (t *term) note(w *watch, a answer) {
	was, now := w.State, time.Now()
	w.late, w.released = false, w.released && a.GetLeaving()
	w.answering = a.err == nil
	if !w.answering {
		if was != placement.Dead {
			w.State = placement.Away
		}
		return
	}
	t.noteSigns(w, a)
	// An agent that has just started may name a revision older than what its kernel has. That must cost it no address.
	inForce := log.Revision(a.InForce)
	if inForce >= w.wanted || time.Duration(a.UptimeNs) > lagLimit {
		w.Enforced = max(w.Enforced, inForce)
	}
	if inForce >= w.wanted {
		w.wanted, w.wantedAt = t.cfg.Log.View().Revision(), now
	}
	switch {
	case a.Leaving:
		w.State = placement.Leaving
	case now.Sub(w.wantedAt) > lagLimit:
		w.State = placement.Away
	case was == placement.Unknown: // an earlier leader has watched it until now
		w.State, w.wellSince = placement.Well, now.Add(-time.Duration(a.UptimeNs))
	case was != placement.Well:
		w.State, w.wellSince = placement.Well, now
	}
	unable := map[string]string{}
	for policy, why := range a.Unable {
		unable[policy] = printable(why)
	}
	if !maps.Equal(unable, w.unable) {
		if len(w.unable) > 0 { // a link that has come back may fail again
			w.wellSince = now
		}
		w.unable, t.resurvey = unable, true
	}
}

// noteSigns records the parts of an answer that [term.assess] reads.
func (t *term) noteSigns(w *watch, a answer) {
	w.answeredAt, w.handingOver, w.kernel, w.backends = time.Now(), a.HandingOver, 0, unprobed
	w.muteSince, w.owned = time.Time{}, w.owns
	if !a.NoSession {
		w.noSessionSince = time.Time{}
	} else if w.noSessionSince.IsZero() {
		w.noSessionSince = w.answeredAt
	}
	view := t.cfg.Log.View()
	if log.Revision(a.InForce) >= view.Revision() {
		w.confirmed = view
	}
	for name, revision := range a.Kernels {
		switch other := t.watches[name]; {
		case other == nil || other.answering || log.Revision(revision) > view.Revision():
		case revision > 0:
			other.kernel, other.muteSince = max(other.kernel, log.Revision(revision)), time.Time{}
		case other.muteSince.IsZero():
			other.muteSince = time.Now()
		}
	}
}

// printable makes a node's text fit for the log, which rejects a whole event for one bad reason.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, strings.ToValidUTF8(text[:min(len(text), maxUnableBytes)], ""))
}

// finding is the result of [term.examine].
type finding uint8

const (
	machineAnswers  finding = iota // it answers the leader or another node
	silentForAll                   // it answers neither the leader nor a witness, or there is no witness
	silentForLeader                // no witness has answered, and none of them is a voter
	undecided                      // no other voter has answered, or the leader lacks a carrier, so the fault may be the leader's
)

// examine probes a machine. If it does not answer at once, other nodes probe it too.
func (t *term) examine(ctx context.Context, w *watch) finding {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	own := make(chan bool, 1)
	t.running.Go(func() { own <- t.probe(ctx, w.address, probeRounds) })
	select {
	case reached := <-own:
		if reached {
			return machineAnswers
		}
		own <- false
	case <-time.After(probeRound):
	}
	type testimony struct{ given, reached bool }
	witnesses, voters := t.witnesses(w)
	said := make(chan testimony, len(witnesses))
	for _, id := range witnesses {
		t.running.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, witnessLimit)
			defer cancel()
			r, err := t.cfg.Peers.Node(id).ProbeMachine(ctx, connect.NewRequest(&varvev1.ProbeMachineRequest{Node: w.name}))
			said <- testimony{err == nil, err == nil && r.Msg.Answers}
		})
	}
	// One witness is enough. Others that reach the machine have said so long before.
	confirmed := len(witnesses) == 0
	for open := len(witnesses); own != nil || (open > 0 && !confirmed); {
		select {
		case reached := <-own:
			own = nil
			if reached {
				return machineAnswers
			}
		case s := <-said:
			if s.reached {
				return machineAnswers
			}
			open, confirmed = open-1, confirmed || s.given
		}
	}
	switch {
	case t.wasUnplugged() && (len(witnesses) == 0 || !confirmed):
		return undecided
	case confirmed:
		return silentForAll
	case voters > 0:
		return undecided
	}
	return silentForLeader
}

// wasUnplugged reports whether this node has lacked a carrier just now. The only voter leads even then, and must not take
// all others for dead.
func (t *term) wasUnplugged() bool {
	unplugged := t.cfg.Unplugged()
	t.mu.Lock()
	defer t.mu.Unlock()
	if unplugged {
		t.unpluggedAt = time.Now()
	}
	return time.Since(t.unpluggedAt) < replugWait
}

// witnesses returns the ids of the nodes that can probe a machine for the leader, and how many of them vote.
func (t *term) witnesses(of *watch) (ids []string, voters int) {
	for _, v := range t.cfg.Peers.Voters() {
		if v.Name != t.cfg.Node && v.Name != of.name {
			ids = append(ids, v.ID)
		}
	}
	voters = len(ids)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.watches {
		if len(ids) >= leastWitnesses {
			break
		}
		isThirdNode := w != of && w.name != t.cfg.Node
		if isThirdNode && w.State == placement.Well && !slices.Contains(ids, w.id) {
			ids = append(ids, w.id)
		}
	}
	return ids, voters
}
