package raftlog

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// transport sends Raft's messages to the other servers. It sends nothing to followers while
// this server's disk hangs. Otherwise Raft would still send heartbeats and remain the
// leader, although it can commit nothing (hashicorp/raft#503). Without heartbeats the
// followers elect another leader.
//
// transport does not support Raft's pipeline: with it, a follower can hang until the leader
// restarts (hashicorp/raft#612). There is only one entry at a time in any case.
type transport struct {
	raft.Transport
	raft.WithPreVote
	requests chan raft.RPC // what the inbox passes on
	ahead    *earlySender
	hangs    func() bool
	abstains func() bool
	loss     *loss                                                               // nil: this server has lost no entries
	onStored func(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest) // called when a follower has stored entries

	lastContact sync.Map // by raft.ServerID: the time.Time at which that server last accepted a message
}

var errDiskHangs = errors.New("this server's disk does not answer, so another server must lead")

// newTransport wraps the transport of the Config. Without one, this server reaches no
// others.
func newTransport(c *Config) (*transport, error) {
	t := c.Transport
	if t == nil {
		_, t = raft.NewInmemTransport(raft.ServerAddress(c.Raft.LocalID))
	}
	preVote, ok := t.(raft.WithPreVote)
	if !ok {
		return nil, errors.New("Transport has no method RequestPreVote; without it, a server that returns would end the leader's term")
	}
	return &transport{Transport: t, WithPreVote: preVote, requests: make(chan raft.RPC), ahead: newEarlySender(t)}, nil
}

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.hangs() {
		return errDiskHangs
	}
	err := t.ahead.appendEntries(id, to, req, resp)
	if err != nil || !resp.Success {
		return err
	}
	if len(req.Entries) > 0 {
		t.onStored(id, to, req)
	}
	t.lastContact.Store(id, time.Now())
	return nil
}

// RequestPreVote implements raft.WithPreVote. An election begins with it.
func (t *transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if t.abstains() {
		return errAbstains
	}
	return t.WithPreVote.RequestPreVote(id, to, req, resp)
}

// RequestVote implements raft.Transport. This server has voted for itself, which counts only if others are asked.
func (t *transport) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if t.loss != nil {
		if err := t.loss.checkCandidate(req); err != nil {
			return err
		}
	}
	return t.Transport.RequestVote(id, to, req, resp)
}

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.requests }

// AppendEntriesPipeline implements raft.Transport.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}
