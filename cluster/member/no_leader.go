package member

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// maxNamedNodes is how many nodes the error of [Peers.noLeader] names.
const maxNamedNodes = 5

// noLeaderError is the error of [Peers.noLeader].
type noLeaderError string

func (e noLeaderError) Error() string { return string(e) }

// noLeader says why no leader was found. answers has the last error of each node that was asked, by its id. The
// result wraps none of them, since the API would show only that one.
func (p *Peers) noLeader(answers map[string]error) error {
	var said []string
	for _, n := range p.all() { // the voters come first
		err, asked := answers[n.ID]
		if !asked || len(said) == maxNamedNodes {
			continue
		}
		text := "does not answer: " + err.Error()
		if c, ok := errors.AsType[*connect.Error](err); ok && connect.IsWireError(err) {
			text = "answers: " + c.Message()
		} else if u, ok := errors.AsType[*url.Error](err); ok {
			text = "does not answer: " + u.Err.Error() // the URL has only the node's id
		} else if c != nil {
			text = "does not answer: " + c.Message()
		}
		if leader, ok := detail[*varvev1.Peer](err); ok {
			text = "knows of no leader"
			if named, err := p.peer(leader.GetId()); err == nil {
				text = "says that node " + named.Name + " leads"
			}
		}
		said = append(said, fmt.Sprintf("node %s at %s %s", n.Name, n.Address, text))
	}
	if len(said) == 0 {
		return noLeaderError("no voter is known")
	}
	slices.Sort(said)
	return noLeaderError(
		"no leader answers; check that most of the voters run, and that all nodes can connect to them (" + strings.Join(said, "; ") + ")",
	)
}

// namedFor is how long the result of [Peers.NamedLeader] lasts. A node without a leader asks more often.
const namedFor = 4 * time.Second

// NamedLeader returns the id of the leader that another node has just named, even if it does not answer; or "".
func (p *Peers) NamedLeader() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.namedAt) > namedFor {
		return ""
	}
	return p.named
}
