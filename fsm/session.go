package fsm

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Limits of sessions.
const (
	// sessionWindow is how many of its newest numbers a session remembers at least.
	sessionWindow = 4096
	// sessionNS is how long an unused session lives, in the log's time.
	sessionNS = 24 * 60 * 60 * 1_000_000_000
	// usedStepNS is the precision with which a session's last use is recorded. Recording
	// every use would change the session's row at each event.
	usedStepNS = 60 * 1_000_000_000
	// maxSessions limits the memory of sessions; a full one takes some 40 KiB. If there are
	// more, the client with the most sessions loses its least recently used one.
	maxSessions = 4096
)

// session makes sure that a client's events are applied only once: the client numbers them
// (Ongaro, "Consensus: Bridging Theory and Practice", 6.3). A client never has more than
// sessionWindow numbers from the first unanswered one to its newest. So a number that is
// older than those remembered can only be a late duplicate, and is refused.
//
//	refused as expired   | remembered: repeated | not seen yet: applied
//	1 2 3 ...            | blocks of answers    | last block ...
type session struct {
	id     log.Revision // the revision that opened it
	owner  string
	usedNS int64  // effective time of the last use, with the precision of usedStepNS
	last   uint64 // the number of its newest block of answers
}

// answers is a row with the results of blockAnswers events with consecutive numbers.
type answers struct {
	session   log.Revision
	block     uint64 // its first number is block * blockAnswers
	revisions [blockAnswers]log.Revision
	rejected  uint32 // one bit for each event
}

const (
	blockAnswers = 32
	keptBlocks   = sessionWindow / blockAnswers // without the newest one
)

// answersKey makes the blocks of one session neighbours in the table.
func answersKey(b []byte, session log.Revision, block uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(session)), block)
}

// certActorPrefix is the prefix of the name of an actor with a certificate.
const certActorPrefix = "tls:"

// sessionOwner returns the owner of a session that an event opens. That is a node, the holder of a certificate, or a
// user of one node (any process of that user). The holder of a certificate may continue at any node, so a retry is
// applied only once even if the first node is gone.
func sessionOwner(e *eventpb.Event) string {
	if e.GetActor().GetRole() == eventpb.Role_ROLE_NODE {
		return "node/" + e.GetOrigin().GetNode()
	}
	if name := e.GetActor().GetName(); strings.HasPrefix(name, certActorPrefix) {
		return "/" + name
	}
	return e.GetOrigin().GetNode() + "/" + userOf(e)
}

// userOf returns the actor without the part that differs between the user's processes.
func userOf(e *eventpb.Event) string {
	user, _, _ := strings.Cut(e.GetActor().GetName(), ",")
	return user
}

// mayUse reports whether an event may have a number in the session. A node may use its own
// session for events that it forwards.
func (x *session) mayUse(e *eventpb.Event) bool {
	node, user, _ := strings.Cut(x.owner, "/")
	if strings.HasPrefix(user, certActorPrefix) && node == "" && user == e.GetActor().GetName() {
		return e.GetActor().GetRole() != eventpb.Role_ROLE_NODE // a node chooses the name in its events itself
	}
	origin := e.GetOrigin().GetNode()
	return node == origin && user == userOf(e) || node == "node" && user == origin
}

// sessionResult returns the result of an event that has a number in a session. It returns false
// if the event is new.
func (s *State) sessionResult(e *eventpb.Event) (log.Result, bool) {
	id := log.Revision(e.Session)
	c, ok := findCell(&s.write.session, s.sessions, id)
	if !ok || !c.row.mayUse(e) {
		return s.expiredResult("session %d: it has ended, or belongs to somebody else; open a new one", id), true
	}
	block := e.SessionSeq / blockAnswers
	if block+keptBlocks < c.row.last {
		return s.expiredResult("session_seq %d: only the newest %d numbers of session %d are remembered", e.SessionSeq, sessionWindow, id), true
	}
	a, ok := s.answersOf(id, block)
	if !ok {
		return log.Result{}, false
	}
	i := e.SessionSeq % blockAnswers
	r := log.Result{Outcome: log.OutcomeRepeat, Revision: a.row.revisions[i], Head: s.revision}
	if a.row.rejected>>i&1 == 1 {
		r.Reason = fmt.Sprintf("was rejected at revision %d; the record of that revision says why", r.Revision)
	}
	return r, r.Revision != 0
}

// SessionRevision returns the revision of the event that has used the same number in the same session as e. It is 0 if
// the state remembers none, or if e may not use the session.
func (v View) SessionRevision(e *eventpb.Event) log.Revision {
	t, id := v.tables(), log.Revision(e.Session)
	if x, ok := lookup(t.sessions, id); !ok || !x.mayUse(e) {
		return 0
	}
	if a, ok := lookup(t.answers, string(answersKey(nil, id, e.SessionSeq/blockAnswers))); ok {
		return a.revisions[e.SessionSeq%blockAnswers]
	}
	return 0
}

func (s *State) expiredResult(format string, args ...any) log.Result {
	return log.Result{Outcome: log.OutcomeExpired, Head: s.revision, Reason: fmt.Sprintf(format, args...)}
}

// answersOf finds a block of answers without allocating a key.
func (s *State) answersOf(id log.Revision, block uint64) (*cell[string, answers], bool) {
	s.scratch = answersKey(s.scratch[:0], id, block)
	if c, ok := s.write.answers.cells[string(s.scratch)]; ok {
		return c, true
	}
	return findCell(&s.write.answers, s.answers, string(s.scratch))
}

// recordAnswer records the result of an event for which answered has returned false.
func (s *State) recordAnswer(c *change, outcome log.Outcome) {
	id, block := log.Revision(c.event.Session), c.event.SessionSeq/blockAnswers
	cell, ok := findCell(&s.write.session, s.sessions, id)
	if !ok {
		return // the event has opened another session, and that has ended this one
	}
	if block > cell.row.last || c.now-cell.row.usedNS >= usedStepNS {
		row := edit(s, s.sessions, &s.write.session, cell)
		s.forgetAnswers(row, max(block, keptBlocks)-keptBlocks)
		row.last, row.usedNS = max(row.last, block), c.now
	}
	var a *answers
	if cell, ok := s.answersOf(id, block); ok {
		a = edit(s, s.answers, &s.write.answers, cell)
	} else {
		key := string(s.scratch)
		put(s, s.answers, &s.write.answers, key, answers{session: id, block: block})
		cell, _ := findCell(&s.write.answers, s.answers, key)
		a = &cell.row
	}
	i := c.event.SessionSeq % blockAnswers
	if a.revisions[i] = c.rev; outcome == log.OutcomeRejected {
		a.rejected |= 1 << i
	}
}

// forgetAnswers removes the blocks of a session that are older than before.
func (s *State) forgetAnswers(x *session, before uint64) {
	for block := max(x.last, keptBlocks) - keptBlocks; block <= x.last && block < before; block++ {
		remove(s, s.answers, &s.write.answers, string(answersKey(s.scratch[:0], x.id, block)))
	}
}

// sessionOpened opens a session. It also ends unused sessions, and one more if there are
// too many.
func (s *State) sessionOpened(c *change) error {
	owner := sessionOwner(c.event)
	var ended []session
	have := map[string]int{owner: 1}
	last, run := owner, 0 // neighbours often have one owner, and then need no access to the map
	for x := range all(s.sessions) {
		if c.now-x.usedNS >= sessionNS {
			ended = append(ended, *x)
			continue
		}
		if x.owner != last {
			have[last] += run
			last, run = x.owner, 0
		}
		run++
	}
	have[last] += run
	if tree(s.sessions).Len()-len(ended) >= maxSessions {
		ended = append(ended, *s.sessionToEnd(have))
	}
	for i := range ended {
		s.forgetAnswers(&ended[i], ended[i].last+1)
		remove(s, s.sessions, &s.write.session, ended[i].id)
	}
	s.putSession(session{id: c.rev, owner: owner, usedNS: c.now})
	return nil
}

// sessionToEnd returns the least recently used session of the owners who have the most. have counts the sessions of each owner.
func (s *State) sessionToEnd(have map[string]int) (loser *session) {
	most := 0
	// The maximum does not depend on the order of the map.
	for _, n := range have {
		most = max(most, n)
	}
	var used log.Revision
	for x := range all(s.sessions) {
		if loser != nil && x.id >= used {
			break // this session and all later ones were opened after the loser's last use
		}
		if have[x.owner] < most {
			continue
		}
		if at := s.lastAnswer(x); loser == nil || at < used {
			loser, used = x, at
		}
	}
	return loser
}

func (s *State) putSession(x session) { put(s, s.sessions, &s.write.session, x.id, x) }

// lastAnswer returns the revision at which a session was last used.
func (s *State) lastAnswer(x *session) log.Revision {
	newest := x.id
	if c, ok := s.answersOf(x.id, x.last); ok {
		for _, r := range c.row.revisions {
			newest = max(newest, r)
		}
	}
	return newest
}

func canonSession(b []byte, x *session) []byte {
	b = appendUint(b, uint64(x.id))
	b = appendString(b, x.owner)
	b = appendUint(b, uint64(x.usedNS))
	return appendUint(b, x.last)
}

// canonAnswers writes each revision as its distance from the session's, which is a short
// number.
func canonAnswers(b []byte, a *answers) []byte {
	b = appendUint(b, uint64(a.session))
	b = appendUint(b, a.block)
	b = appendUint(b, uint64(a.rejected))
	for _, r := range a.revisions {
		b = appendUint(b, uint64(max(r, a.session)-a.session))
	}
	return b
}

func (t *tables) sessionPB(x *session) *eventpb.SnapshotSession {
	pb := &eventpb.SnapshotSession{Id: uint64(x.id), Owner: x.owner, UsedUnixNs: x.usedNS}
	for block := max(x.last, keptBlocks) - keptBlocks; block <= x.last; block++ {
		if a, ok := lookup(t.answers, string(answersKey(nil, x.id, block))); ok {
			pb.Answers = a.appendTo(pb.Answers)
		}
	}
	return pb
}

func (a *answers) appendTo(list []*eventpb.SnapshotAnswer) []*eventpb.SnapshotAnswer {
	for i, r := range a.revisions {
		if r != 0 {
			list = append(list, &eventpb.SnapshotAnswer{Seq: a.block*blockAnswers + uint64(i), Revision: uint64(r), Rejected: a.rejected>>i&1 == 1})
		}
	}
	return list
}

func (l *loader) session(pb *eventpb.SnapshotSession) error {
	x := session{id: log.Revision(pb.Id), owner: pb.Owner, usedNS: pb.UsedUnixNs}
	if x.usedNS < 0 || x.usedNS > l.s.timeNS || !strings.Contains(x.owner, "/") {
		return fmt.Errorf("bad owner %.80q, or it was used at time %d, but the log ends at time %d", x.owner, x.usedNS, l.s.timeNS)
	}
	if tree(l.s.sessions).Len() == maxSessions {
		return fmt.Errorf("more than %d sessions", maxSessions)
	}
	if err := l.next(sectionSessions, fmt.Sprintf("%020d", pb.Id)); err != nil {
		return err
	}
	if n := len(pb.Answers); n > 0 {
		x.last = pb.Answers[n-1].Seq / blockAnswers
	}
	var a answers
	store := func() {
		if a.session != 0 {
			put(l.s, l.s.answers, &l.s.write.answers, string(answersKey(nil, a.session, a.block)), a)
		}
	}
	for i, p := range pb.Answers {
		block := p.Seq / blockAnswers
		if p.Seq == 0 || i > 0 && p.Seq <= pb.Answers[i-1].Seq || block+keptBlocks < x.last {
			return fmt.Errorf("answers[%d]: number %d is out of order or too old", i, p.Seq)
		}
		if p.Revision <= pb.Id || p.Revision > uint64(l.s.revision) {
			return fmt.Errorf("answers[%d]: revision %d is not from %d to %d", i, p.Revision, pb.Id+1, l.s.revision)
		}
		if a.session == 0 || block != a.block {
			store()
			a = answers{session: x.id, block: block}
		}
		at := p.Seq % blockAnswers
		if a.revisions[at] = log.Revision(p.Revision); p.Rejected {
			a.rejected |= 1 << at
		}
	}
	store()
	l.s.putSession(x)
	return l.revisions(pb.Id)
}
