package audit

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit/trial"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	// maxTried limits the changes that a diagnosis undoes one after the other.
	maxTried = 1000
	// maxTriedAlone limits those that it then undoes each by itself.
	maxTriedAlone = 32
)

// diagnoser tries changes for one question. After an error, its methods return zero values.
type diagnoser struct {
	*Auditor
	ctx   context.Context // of the one question
	q     Query
	flip  *Flip
	in    *inquiry // nil: there is no evidence
	keep  *recordFilter
	ends  *traits
	whole fsm.View
	now   fsm.View // an excerpt of whole

	// toService says that only a service can answer at the destination.
	toService bool
	// ports are those of the backends now.
	ports []uint16
	// avoidsServers says that the connection is allowed, and works only without the servers that fail.
	avoidsServers bool
	// oldest is the revision after which changes are tried.
	oldest log.Revision
	// undone are the changes that the remedy undoes.
	undone []*trial.Change
	// keepsLater says that undoing takes back only the changed fields of objects, and no later change of them.
	keepsLater bool

	changes []*trial.Change // the newest first, with runs of harmless edits
	seen    map[string]log.Revision
	names   lookedUp
	// searched is as in nameFinder, and readFrom the revision after which all records were read.
	searched string
	readFrom log.Revision
	err      error
}

func (a *Auditor) newDiagnoser(ctx context.Context, q Query, view fsm.View, flip *Flip, in *inquiry) (*diagnoser, error) {
	keep, err := a.filterFor(ctx, q, view, view.Revision())
	if err != nil {
		return nil, err
	}
	to, _ := q.To.Find(view) // zero if the state lacks it
	isOutside := to.Addr.IsValid() && to.Endpoint == nil && len(keep.services) == 0
	if _, needsLookup := in.lookup(q); isOutside || needsLookup {
		// The client may know the address by a name, so its DNS server matters.
		dns, err := a.filterFor(ctx, Query{}.Between(peerref.Pair{From: q.From, To: peerref.OfDNSName("name.invalid.")}), view, view.Revision())
		if err != nil {
			return nil, err
		}
		for ref := range dns.services {
			keep.addService(ref)
		}
	}
	now := keep.excerpt(view).View() // only the history needs the other pods of the workloads
	for p := range now.Policies() {
		p.Policy.RefersTo(func(peer *policy.Peer) bool {
			if peer.Service != nil {
				keep.named = append(keep.named, peer.Service)
			}
			return false
		})
	}
	keep.workloads = map[string]bool{}
	for _, ref := range keep.endpoints {
		keep.workloads[workload.NameOf(ref.String())] = true
	}
	q.TimeNS = q.time(view)
	d := &diagnoser{
		Auditor: a,
		ctx:     ctx,
		q:       q,
		flip:    flip,
		in:      in,
		keep:    keep,
		whole:   view,
		now:     now,
		seen:    map[string]log.Revision{},
		names:   lookedUp{},
	}
	d.oldest, d.ends = a.Past.Oldest(), newTraits(q, keep)
	d.ends.addAll(now)
	answer, err := d.ask(now)(q)
	if err == nil && answer.Service != nil {
		x, exists := now.Service(answer.Service.Ref)
		d.toService = !exists || !slices.Contains(x.ExternalIPs, q.To.Addr)
		for _, b := range answer.Service.Backends {
			d.ports = append(d.ports, b.Port)
		}
	}
	return d, err
}

// walk undoes changes, the newest first, until the connection works. It returns these changes, or else the diagnosis.
// It reads the log backwards in spans that grow, since most causes are recent.
func (d *diagnoser) walk() ([]*trial.Change, *Diagnosis) {
	var state *trial.State
	idle := map[*trial.Change]bool{}  // undoing them changes nothing
	aside := map[*trial.Change]bool{} // or only rules that concern no party
	at := d.now.Revision()            // the changes after it are read
	oldest := d.oldest
	var read []*trial.Change // without runs
	hasMore := func() bool { return at > oldest || state == nil }
	for span := d.firstSpan(); hasMore() && !d.workedAfter(at) && d.err == nil; span *= spanGrowth {
		// Read the next span. It begins with a whole group of changes.
		from := at - min(at, span)
		if d.flip != nil && state == nil && d.flip.Before == Allowed {
			from = min(from, max(d.flip.Revision, 1)-1)
		}
		from = max(from, oldest)
		if at-from > d.firstSpan() {
			from = d.Past.Near(from)
		}
		from = min(from, d.groupStart(from+1)-1)
		read = append(read, d.read(from, at)...)
		at = from
		// Newly found labels and DNS names can change the earlier results, so the undoing begins again.
		d.changes, state = trial.JoinRuns(read, d.ends.essence), trial.New(d.now)
		if d.works(state, d.q, d.keep) {
			return nil, d.nothingToUndo()
		}
		// Undo the changes one by one, and evaluate the connection after each group.
		tried := 0       // how many states were evaluated
		untried := false // a change that may matter was undone since the last evaluation
		for done := 0; done < len(d.changes) && d.err == nil && !d.workedAfter(d.changes[done].Revision); done++ {
			c, was := d.changes[done], state.View()
			if state.Undo(c) != nil { // the log would refuse it, too
				d.changes = slices.Delete(d.changes, done, done+1)
				state, done = d.undo(d.changes[:done]), done-1
				continue
			}
			idle[c] = was.Revision() == state.View().Revision()
			aside[c] = idle[c] || c.Harmless || !d.mayMatter(c, was, state.View())
			untried = untried || !aside[c]
			insideGroup := done+1 < len(d.changes) && d.changes[done+1].TimeNS == c.TimeNS // that is no state of the network
			if !untried || insideGroup {
				continue
			}
			untried = false
			if d.works(state, d.q, d.keep) {
				return d.suspects(d.changes[:done+1], idle, aside), nil
			}
			tried++
			if tried == maxTried {
				return d.tryAlone(FindingUnknown, finding.Gap{Kind: finding.TooManyTried, Revisions: []log.Revision{c.Revision}})
			}
		}
	}
	if oldest > 0 && !d.workedAfter(at) {
		return d.tryAlone(FindingUnknown, finding.Gap{Kind: finding.Compacted, Revisions: []log.Revision{oldest + 1}})
	}
	return d.tryAlone(FindingNoUndoing, finding.NoUndoing)
}

// suspects leaves out the changes of other workloads' policies in one trial, unless an older change of labels makes them matter.
func (d *diagnoser) suspects(undone []*trial.Change, idle, aside map[*trial.Change]bool) []*trial.Change {
	all := slices.DeleteFunc(slices.Clone(undone), func(c *trial.Change) bool { return idle[c] })
	few := slices.DeleteFunc(slices.Clone(undone), func(c *trial.Change) bool { return aside[c] })
	if len(few) > 0 && len(few) < len(all) && d.helps(trial.WithLater(few, d.changes)) {
		return few
	}
	return all
}

func (d *diagnoser) nothingToUndo() *Diagnosis {
	a, err := d.ask(d.now)(d.q)
	toService := err == nil && a.Service != nil
	withoutNames := err == nil && len(d.names) == 0 && a.Name == nil
	if toService || withoutNames {
		return newDiagnosis(FindingNoUndoing, finding.NotFollowed)
	}
	if d.searched != "" && len(d.names) == 0 {
		if a, err := d.ask(d.now)(d.q.toward(peerref.OfDNSName(d.searched))); err != nil || a.Refused() {
			searched := strings.TrimSuffix(d.searched, ".")
			return newDiagnosis(FindingNoUndoing, finding.Autopath{Client: d.q.From.String(), Answered: searched})
		}
	}
	return newDiagnosis(FindingNotLookedUp, finding.NextQuery)
}

// workedAfter reports whether the connection has worked for good after a revision, so that no earlier change is a cause.
func (d *diagnoser) workedAfter(revision log.Revision) bool {
	f := d.flip
	if f == nil || f.Before != Allowed {
		return false
	}
	// Learned addresses, backends and their health follow a change later.
	followsLater := len(d.keep.services)+len(d.names) > 0
	if followsLater || len(d.changes) == 0 {
		return false
	}
	return revision < f.Revision && revision < d.groupStart(f.Revision)
}

// tryAlone returns the newest change that helps by itself: a later one may only have followed a fact. If there is none,
// it returns a diagnosis.
func (d *diagnoser) tryAlone(word Finding, otherwise finding.Finding) ([]*trial.Change, *Diagnosis) {
	for _, c := range d.changes[:min(len(d.changes), maxTriedAlone)] {
		if some := []*trial.Change{c}; !d.workedAfter(c.Revision) && d.helps(trial.WithLater(some, d.changes)) {
			return some, nil
		}
	}
	return nil, newDiagnosis(word, otherwise)
}

// mayMatter is false if an undoing has changed only policies that select no party.
func (d *diagnoser) mayMatter(c *trial.Change, was, is fsm.View) bool {
	beyondObjects := c.Pod != nil || c.Node != nil || c.Settings != nil
	return beyondObjects || slices.ContainsFunc(c.Objects, func(x restore.Change) bool {
		ref, err := policy.ParseStream(x.Object().Stream)
		return err != nil || d.keep.selects(was, ref) || d.keep.selects(is, ref)
	})
}

// read returns the changes after one revision and up to another, the newest first. It notes the traits of the ends, and
// the names that the client has looked up.
func (d *diagnoser) read(after, until log.Revision) []*trial.Change {
	view, err := d.Past.View(d.ctx, after)
	d.err = cmp.Or(d.err, err)
	if d.err != nil {
		return nil
	}
	excerpt := d.keep.excerpt(view)
	names := newNameFinder(d.q, d.now, excerpt.View(), nil)
	h := trial.NewHistory(excerpt, d.keep.hasObject)
	d.ends.addAll(h.View())
	if after < until {
		d.err = d.readConcerning(d.ctx, after+1, until, func(r log.Record) error {
			switch {
			case bytes.HasPrefix(log.PeekStream(r.Event), []byte(dnsStreams)):
				return names.add(&r)
			case d.keep.matches(&r):
				was := h.View()
				err := h.Add(new(r)) // a copy, so that skipped records need no memory
				d.ends.follow(was, h.View())
				return err
			}
			return nil
		})
	}
	h.MarkInherited(d.whole)
	// Without the DNS service, no query is denied. But that repairs nothing.
	h.Changes = slices.DeleteFunc(h.Changes, func(c *trial.Change) bool {
		addsDNS := func(x restore.Change) bool {
			return x.To == nil && x.Object().Stream == "service/"+kubeDNS.String()
		}
		return slices.ContainsFunc(c.Objects, addsDNS)
	})
	slices.Reverse(h.Changes)
	maps.Copy(d.seen, h.Seen)
	maps.Copy(names.found, d.names) // later responses count
	d.names, d.searched, d.readFrom = names.found, cmp.Or(d.searched, names.searched), after
	return h.Changes
}

// undo returns the state without some changes; nil if the log would refuse it.
func (d *diagnoser) undo(changes []*trial.Change) *trial.State {
	state := trial.New(d.now)
	if d.undoIn(state, changes) != nil {
		return nil
	}
	return state
}

func (d *diagnoser) undoIn(state *trial.State, changes []*trial.Change) error {
	if d.keepsLater {
		return state.UndoKeepingLater(changes)
	}
	return state.UndoAll(changes)
}

// helps reports whether the connection works without some changes.
func (d *diagnoser) helps(changes []*trial.Change) bool {
	state := d.undo(changes)
	return state != nil && d.works(state, d.q, d.keep)
}

func (d *diagnoser) works(state *trial.State, q Query, keep *recordFilter) bool {
	view, _, err := state.Settled(keep.services, keep.endpoints)
	d.err = cmp.Or(d.err, d.ctx.Err())
	if err != nil || d.err != nil {
		return false
	}
	d.evaluations.Add(1)
	ask := d.ask(view)
	works, err := d.names.works(q, ask)
	if works && (d.toService || d.avoidsServers) {
		a, _ := ask(q) // works has just got the answer
		// Without the service, policy allows its address, but nobody has that.
		hasTarget := a != nil && (a.Service != nil || !d.toService)
		works = hasTarget && d.mayListen(a)
	}
	d.err = err
	return works
}

func (d *diagnoser) ask(view fsm.View) asker {
	verdicts := verdict.NewCache()
	verdicts.Follow(view)
	return d.askerOf(d.ctx, view, verdicts, 0)
}

func (d *diagnoser) eventAt(revision log.Revision) Event {
	e, err := d.event(d.ctx, revision)
	d.err = errors.Join(d.err, err)
	return e
}

func (d *diagnoser) groupStart(revision log.Revision) log.Revision {
	first, err := d.endOfGroup(d.ctx, revision, d.Past.Oldest()+1)
	d.err = cmp.Or(d.err, err)
	return first
}

func (d *diagnoser) groupEnd(revision log.Revision) log.Revision {
	last, err := d.endOfGroup(d.ctx, revision, d.now.Revision())
	d.err = cmp.Or(d.err, err)
	return last
}
