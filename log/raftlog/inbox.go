package raftlog

import (
	"slices"

	"github.com/hashicorp/raft"
)

// inbox passes the messages of other servers on to Raft, and corrects whom Raft votes for.
type inbox struct {
	log  *Log
	loss *loss // nil: this server has lost no entries
}

// run returns when the log stops.
func (in inbox) run() {
	for {
		select {
		case rpc := <-in.log.transport.Transport.Consumer():
			if _, asksOthers := rpc.Command.(*raft.RequestVoteRequest); asksOthers && in.loss != nil {
				in.log.background.Go(func() { in.handle(rpc) })
			} else {
				in.handle(rpc)
			}
		case <-in.log.stopped:
			return
		}
	}
}

func (in inbox) handle(rpc raft.RPC) {
	if in.loss != nil {
		if err := in.loss.check(rpc.Command); err != nil {
			rpc.Respond(nil, err)
			return
		}
	}
	switch request := rpc.Command.(type) {
	case *raft.RequestPreVoteRequest:
		own := *request // servers in one process share a request
		own.ID = in.candidateID(own.ID, position{own.LastLogTerm, own.LastLogIndex})
		rpc.Command = &own
	case *raft.RequestVoteRequest:
		own := *request
		own.ID = in.candidateID(own.ID, position{own.LastLogTerm, own.LastLogIndex})
		rpc.Command = &own
	}
	select {
	case in.log.transport.requests <- rpc:
	case <-in.log.stopped:
		rpc.Respond(nil, raft.ErrRaftShutdown)
	}
}

// candidateID returns the id under which Raft gets a request for a vote.
//
// hashicorp/raft refuses a candidate that is no voter in this server's log. But the entry that made it one may be among
// those that this server lacks, and the candidate may need its vote (Ongaro's thesis, 4.1). So a candidate with a newer log gets
// the id of a known voter. Raft uses the id only for that check, and stores its vote by the address.
func (in inbox) candidateID(id []byte, candidate position) []byte {
	known := slices.DeleteFunc(in.log.Members(), func(m Member) bool { return !m.Voter })
	if slices.ContainsFunc(known, func(m Member) bool { return m.ID == string(id) }) {
		return id
	}
	other := slices.IndexFunc(known, func(m Member) bool { return m.ID != string(in.log.config.Raft.LocalID) })
	if other < 0 { // the only voter misses no change, and after Recover it must not elect an earlier member
		return id
	}
	last, err := in.log.lastPosition()
	if err != nil { // Raft is just removing entries, and the candidate asks again
		return id
	}
	if !last.before(candidate) {
		return id
	}
	if in.loss != nil && candidate.before(in.loss.had) { // only all voters could accept it, and this server does not know them
		return id
	}
	return []byte(known[other].ID)
}
