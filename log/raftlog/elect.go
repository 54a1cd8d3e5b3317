package raftlog

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/log"
)

// ErrLostEntries says that damage has taken entries that this server may have acknowledged, and no leader has sent them again.
var ErrLostEntries = errors.New("this server has lost Raft entries through damage")

// loss restricts the votes of a server that has lost entries (ADR 163). Raft itself compares a candidate only with
// the entries that are left.
type loss struct {
	log *Log
	// had is the end of the log before the damage, or a later position. The entries up to committed were committed.
	had, committed position
}

// restrictVotes gives the transport a loss, if the log ends before a position that it had.
func (l *Log) restrictVotes(last position) {
	p := &l.files.progress
	committed := p.committed().At
	had := later(p.term.Had, committed)
	if !last.before(had) {
		return
	}
	l.config.Logger.Warn("this server has lost Raft entries. Until a leader has sent them again, "+
		"it votes only for a server that has them, or that all voters accept", "last_entry", last.Index)
	l.transport.loss = &loss{log: l, had: had, committed: committed}
}

// LostEntries returns [ErrLostEntries] or nil.
func (l *Log) LostEntries() error {
	if l.transport == nil || l.transport.loss == nil {
		return nil
	}
	last, err := l.lastPosition()
	if err == nil && last.before(l.transport.loss.had) {
		return ErrLostEntries
	}
	return nil
}

// LostUpTo returns the last revision that this server had applied before it lost entries, or 0 if it has lost none. Its votes
// go only to servers that have this revision.
func (l *Log) LostUpTo() log.Revision {
	if l.LostEntries() == nil {
		return 0
	}
	return l.committed.Revision
}

// check returns an error if Raft must not get a message.
func (s *loss) check(message any) error {
	switch request := message.(type) {
	case *raft.RequestPreVoteRequest:
		return s.checkCommitted(position{request.LastLogTerm, request.LastLogIndex})
	case *raft.RequestVoteRequest:
		return s.checkCandidate(request)
	}
	return nil
}

func (s *loss) checkCommitted(last position) error {
	if last.before(s.committed) {
		return fmt.Errorf("%w, and the candidate lacks entry %d, which was committed", ErrLostEntries, s.committed.Index)
	}
	return nil
}

// checkCandidate accepts a candidate that has all that this server had. It also accepts one whose log no voter surpasses,
// because that has each committed entry of which a copy is left. The candidate may be this server.
func (s *loss) checkCandidate(request *raft.RequestVoteRequest) error {
	last := position{request.LastLogTerm, request.LastLogIndex}
	if !last.before(s.had) {
		return nil
	}
	if err := s.checkCommitted(last); err != nil {
		return err
	}
	members := s.log.Members()
	if len(members) == 0 {
		return raft.ErrRaftShutdown // it has not started
	}
	for _, m := range members {
		takesPart := m.ID == string(request.ID) || m.ID == string(s.log.config.Raft.LocalID)
		if !m.Voter || takesPart {
			continue
		}
		if err := s.ask(m, request); err != nil {
			return fmt.Errorf("%w, and server %s may have them: %w", ErrLostEntries, m.ID, err)
		}
	}
	return nil
}

// ask compares a voter's log with that of a candidate. A pre-vote does that, and changes nothing.
func (s *loss) ask(voter Member, candidate *raft.RequestVoteRequest) error {
	t, id := s.log.transport, s.log.config.Raft.LocalID
	request := raft.RequestPreVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: candidate.ProtocolVersion, ID: []byte(id), Addr: t.EncodePeer(id, t.LocalAddr())},
		Term:      candidate.Term, LastLogIndex: candidate.LastLogIndex, LastLogTerm: candidate.LastLogTerm,
	}
	var response raft.RequestPreVoteResponse
	err := t.WithPreVote.RequestPreVote(raft.ServerID(voter.ID), raft.ServerAddress(voter.Address), &request, &response)
	if err == nil && !response.Granted {
		return errors.New("it does not accept the candidate")
	}
	return err
}
