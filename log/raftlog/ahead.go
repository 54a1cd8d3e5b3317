package raftlog

import (
	"sync"

	"github.com/hashicorp/raft"
)

// earlySender sends a leader's new entries to its followers while the leader's own disk is still writing them. Raft allows
// this (Ongaro's thesis, 10.2.1): an entry is committed when a majority of servers has stored it, in any order.
// hashicorp/raft sends entries only after its own store has returned. ahead then gives Raft the responses to the early
// requests, which have arrived or will soon:
//
//	StoreLogs     |-- the leader's disk --|
//	send          |-- network -- a follower's disk -- network --|
//	AppendEntries                         |----- waits for -----|
//
// ahead sends only to followers that have all earlier entries. Raft itself updates the
// others.
type earlySender struct {
	send      func(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error
	mu        sync.Mutex
	followers map[raft.ServerID]*followerProgress
}

// followerProgress describes what a follower has, according to its last answer, and what is being
// sent to it.
type followerProgress struct {
	address raft.ServerAddress
	request raft.AppendEntriesRequest // the last answered request, without its entries
	last    entryID
	sent    *earlyRequest // or nil
}

// entryID identifies an entry. No two entries have the same one.
type entryID struct{ term, index uint64 }

// earlyRequest is an AppendEntries request that ahead sent before Raft asked for it.
type earlyRequest struct {
	term     uint64 // term of the leader
	last     entryID
	done     chan struct{} // closed when there is an answer
	response raft.AppendEntriesResponse
	err      error
}

func newEarlySender(t raft.Transport) *earlySender {
	return &earlySender{send: t.AppendEntries, followers: map[raft.ServerID]*followerProgress{}}
}

// start sends entries, which Raft as the leader is about to store, to each follower that
// has all earlier ones. It reports whether there is such a follower.
func (a *earlySender) start(entries []*raft.Log, committed uint64) bool {
	first, last := entries[0], entries[len(entries)-1]
	a.mu.Lock()
	defer a.mu.Unlock()
	some := false
	for id, f := range a.followers {
		if f.request.Term != first.Term || f.last.index != first.Index-1 {
			continue
		}
		request := f.request
		request.Entries, request.LeaderCommitIndex = entries, committed
		request.PrevLogEntry, request.PrevLogTerm = f.last.index, f.last.term
		s := &earlyRequest{term: first.Term, last: entryID{last.Term, last.Index}, done: make(chan struct{})}
		to := f.address
		f.sent, some = s, true
		go func() {
			defer close(s.done)
			s.err = a.send(id, to, &request, &s.response)
		}()
	}
	return some
}

// appendEntries handles an AppendEntries request of Raft. If ahead has sent the entries already, answer waits for that
// response. Otherwise it sends the request.
func (a *earlySender) appendEntries(id raft.ServerID, to raft.ServerAddress, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	s := a.take(id, request)
	if s == nil {
		err := a.send(id, to, request, response)
		a.remember(id, to, request, err == nil && response.Success)
		return err
	}
	<-s.done
	*response = s.response
	a.remember(id, to, request, s.err == nil && response.Success)
	return s.err
}

// take returns the earlier request that ended with the same entry, or nil. A follower that
// has this entry has all earlier ones too.
func (a *earlySender) take(id raft.ServerID, request *raft.AppendEntriesRequest) *earlyRequest {
	if len(request.Entries) == 0 {
		return nil
	}
	last := request.Entries[len(request.Entries)-1]
	a.mu.Lock()
	defer a.mu.Unlock()
	f := a.followers[id]
	if f == nil || f.sent == nil || f.sent.term != request.Term || f.sent.last != (entryID{last.Term, last.Index}) {
		return nil
	}
	s := f.sent
	f.sent = nil
	return s
}

// remember records the last entry that a follower has, or forgets the follower if has is false. It ignores successful
// heartbeats, which name no entry.
func (a *earlySender) remember(id raft.ServerID, to raft.ServerAddress, request *raft.AppendEntriesRequest, has bool) {
	last := entryID{request.PrevLogTerm, request.PrevLogEntry}
	if n := len(request.Entries); n > 0 {
		last = entryID{request.Entries[n-1].Term, request.Entries[n-1].Index}
	}
	if has && last.index == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !has {
		delete(a.followers, id)
		return
	}
	f := a.followers[id]
	if f != nil && f.request.Term == request.Term && f.last.index > last.index {
		return // a late answer
	}
	kept := *request
	kept.Entries = nil
	if f == nil {
		f = new(followerProgress)
		a.followers[id] = f
	}
	f.address, f.request, f.last = to, kept, last
}

// sendAhead implements store.sendAhead.
func (l *Log) sendAhead(entries []*raft.Log) bool {
	r := l.currentRaft() // nil while Raft is starting
	return r != nil && r.State() == raft.Leader && l.transport.ahead.start(entries, r.CommitIndex())
}
