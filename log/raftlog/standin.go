package raftlog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/offload"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// stuckEvery is how often a voter checks whether Raft can store entries.
const stuckEvery = 500 * time.Millisecond

// FollowWhileStuck keeps the state of a voter up to date while its disk hangs or is full, or the leader cannot
// connect to it, until ctx ends. Raft tells
// a server only about entries that it has stored, so the voter follows another one meanwhile, as a worker does. It
// stores and acknowledges nothing of this. Raft gives it the same records later, and these go to the history.
//
// connect is called each time that the disk gets stuck, and release when it works again.
func (l *Log) FollowWhileStuck(ctx context.Context, connect func() (source Source, release func())) {
	for range timing.Ticks(ctx, stuckEvery) {
		reason := l.stuck()
		if reason == nil || !l.hasOtherMembers() {
			continue
		}
		l.config.Logger.Warn("this voter cannot store events; it gets them from another voter, so that it still enforces them", "reason", reason)
		source, release := connect()
		l.standIn(ctx, source)
		release()
	}
}

// stuck returns why Raft cannot store entries, or nil.
func (l *Log) stuck() error {
	if err := l.CheckHang(); err != nil {
		return err
	}
	if b := l.bypassed.Load(); b != nil && b.last.Sub(b.first) > bypassedAfter {
		if leader, _ := l.Leader(); leader == "" {
			return errors.New("there is a leader, but it cannot connect to this voter")
		}
	}
	return l.refusalReason()
}

// bypass is a time in which a leader answered this voter's calls, but sent it nothing with Raft.
type bypass struct{ first, last time.Time }

// bypassedAfter is how long that may be so before the voter follows another one.
const bypassedAfter = 3 * time.Second

// LeaderAnswered tells a voter that a leader has answered one of its calls. If Raft still knows no leader, the leader
// cannot connect to this voter, and FollowWhileStuck gets the records. Only one goroutine may call it.
func (l *Log) LeaderAnswered() {
	self := string(l.config.Raft.LocalID)
	if leader, _ := l.Leader(); leader != "" || !slices.ContainsFunc(l.Members(), func(m Member) bool { return m.ID == self && m.Voter }) {
		l.bypassed.Store(nil)
		return
	}
	b := bypass{time.Now(), time.Now()}
	if before := l.bypassed.Load(); before != nil {
		b.first = before.first
	}
	l.bypassed.Store(&b)
}

// hasOtherMembers asks the state, because Raft may not answer.
func (l *Log) hasOtherMembers() bool {
	for n := range l.View().Nodes() {
		if !n.Left && !n.Worker && n.ServerID != string(l.config.Raft.LocalID) {
			return true
		}
	}
	return false
}

// standIn follows a source until the log is no longer stuck, or ctx ends.
func (l *Log) standIn(ctx context.Context, source Source) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for timing.Sleep(ctx, stuckEvery) && l.Err() == nil && l.stuck() != nil {
		}
	}()
	w := &worker{log: l, source: source, state: fsm.Resume(l.View()), standIn: true}
	w.follow(ctx)
}

// publishIfSlow calls write, which stores committed records, and publishes them meanwhile if that takes long.
func (l *Log) publishIfSlow(view fsm.View, records []log.Record, write func() error) error {
	published := make(chan struct{})
	slow := time.AfterFunc(offload.Patience, func() {
		defer close(published)
		l.publish(view, records)
	})
	err := write()
	if !slow.Stop() {
		<-published // the caller reuses records
	}
	return err
}
