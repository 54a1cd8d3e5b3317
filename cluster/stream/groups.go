package stream

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/varve-net/varve/log"
)

// A new group is made when the others have groupSize followers each, up to maxGroups. A message to 16
// followers takes about as long as one append.
const (
	groupSize = 16
	maxGroups = 64
)

// group is a set of followers that get the same messages at the same time. NATS wakes one goroutine for each receiver
// of a message. A thousand of them at once would delay appends by milliseconds.
//
// Each group is a NATS account. So all groups have the same subjects, and followers know nothing of them.
type group struct {
	account *server.Account
	client  *nats.Conn // the Publisher's connection to this account

	// Only publish uses these.
	sent  log.Revision // the last published revision
	chain log.Hash     // its chain value
}

func (g *group) followers() int { return max(g.account.NumLocalConnections()-1, 0) }

func followersOf(groups []*group) (n int) {
	for _, g := range groups {
		n += g.followers()
	}
	return n
}

// groups has the groups of a Publisher. None is ever removed.
type groups struct {
	adding sync.Mutex // held while a group is made
	closed bool

	mu  sync.Mutex
	all []*group
}

// list returns all groups. Do not change the slice.
func (s *groups) list() []*group {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all
}

// smallest returns the group for the next follower.
func (s *groups) smallest() *group {
	return slices.MinFunc(s.list(), func(a, b *group) int { return cmp.Compare(a.followers(), b.followers()) })
}

// needMore reports whether some number of followers should have another group.
func (s *groups) needMore(followers int) bool {
	n := len(s.list())
	return n < maxGroups && followers > n*groupSize
}

func (s *groups) close() {
	s.adding.Lock()
	defer s.adding.Unlock()
	s.closed = true
	for _, g := range s.list() {
		g.client.Close()
	}
}

// addGroup makes a group, and passes its requests to p.questions.
func (p *Publisher) addGroup() (err error) {
	s := &p.groups
	s.adding.Lock()
	defer s.adding.Unlock()
	if s.closed {
		return net.ErrClosed
	}
	name, g := fmt.Sprint("group-", len(s.list())), new(group)
	g.account, _ = p.server.LookupOrRegisterAccount(name)
	if g.client, err = nats.Connect("", nats.InProcessServer(p.server), nats.UserInfo(p.key, name), nats.NoReconnect()); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if _, err = g.client.ChanSubscribe(prefixAsk+"*.*", p.questions); err == nil {
		err = g.client.Flush()
	}
	if err != nil {
		g.client.Close()
		return fmt.Errorf("%s: %w", name, err)
	}
	g.sent, g.chain = p.log.Head()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = append(s.all, g)
	return nil
}
