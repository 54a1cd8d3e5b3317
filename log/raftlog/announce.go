package raftlog

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// idlePause: if entries are at least this far apart, announce does not expect the next one soon.
	idlePause = 10 * time.Millisecond
	// commitPause is how long Raft may take to process an answer to its request.
	commitPause = 200 * time.Microsecond
	// announceTries limits how often announce checks whether an entry that one follower has
	// is committed.
	announceTries = 10
)

// announceCommit tells a follower that the entries which it has just stored are committed, so that it applies them now. Raft
// itself sends the commit index only with the next entry, or after CommitTimeout. If entries follow each other quickly,
// announce waits for the next one instead, which saves one message for each entry.
func (l *Log) announceCommit(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest) {
	last := req.Entries[len(req.Entries)-1]
	notice := raft.AppendEntriesRequest{
		RPCHeader: req.RPCHeader, Term: req.Term, Leader: req.Leader,
		PrevLogEntry: last.Index, PrevLogTerm: last.Term, LeaderCommitIndex: last.Index,
	}
	rest := commitPause
	if gap := time.Duration(l.store.gap.Load()); gap < idlePause {
		rest = max(rest, 2*gap)
	}
	var try func(left int)
	try = func(left int) {
		r := l.currentRaft()
		if r.LastIndex() > last.Index {
			return
		}
		if r.CommitIndex() < last.Index {
			if left > 0 {
				time.AfterFunc(rest, func() { try(left - 1) })
			}
			return
		}
		// Read the term last: as long as it is the same, no other server can have committed
		// another entry.
		if r.CurrentTerm() != req.Term {
			return
		}
		// If the message is lost, Raft sends the commit index later.
		_ = l.transport.Transport.AppendEntries(id, to, &notice, new(raft.AppendEntriesResponse))
	}
	time.AfterFunc(rest, func() { try(announceTries) })
}
