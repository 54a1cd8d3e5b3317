package nodes

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
)

// The code in twin*.go keeps two machines from being one node (ADR 126). A clone has the node's keys, and a machine that was
// installed again has its name.

const (
	// goneAfter is how long the other machine must be silent before a refused one continues. Its agent may only restart.
	goneAfter = 30 * time.Second
	// onlyVoterGoneAfter also outlasts a reboot, because the clone may lack events that only the original has.
	onlyVoterGoneAfter = 3 * time.Minute
	// busyTimeout is how long a machine may take to answer if its kernel accepts connections.
	busyTimeout = 10 * time.Second
	// maxAsked is how many other nodes a machine asks for its duplicate.
	maxAsked = 5
)

// memory is what a process knows about its node. It is never stored, because a clone would have it too.
type memory struct {
	instance string // random; it tells this agent from others with the same keys

	mu        sync.Mutex
	former    string    // the recorded address, if the machine did not have it at its start
	duplicate string    // the address of the machine for which this one waits
	seen      time.Time // when that machine last answered
}

// memories has a *memory for each state directory and server id. They outlast restarts of the agent's parts.
var memories sync.Map

func memoryOf(stateDir string, id cluster.Identity) *memory {
	v, _ := memories.LoadOrStore(filepath.Join(stateDir, id.ServerID), &memory{instance: rand.Text()})
	m, _ := v.(*memory)
	return m
}

func (m *memory) addresses() (former, duplicate string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.former, m.duplicate
}

// note stores the result of a search, and returns the address of the machine for which this one must wait.
func (m *memory) note(found string, now time.Time, patience time.Duration) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case found != "":
		m.duplicate = found
		m.seen = now
	case m.duplicate != "" && now.Sub(m.seen) >= patience:
		m.duplicate = ""
	}
	return m.duplicate
}

// FindTwin returns the address at which another machine runs as this node, or "". view is the stored state of the stopped
// node. Find asks at the recorded address, and asks other nodes, which can take some seconds. The other machine learns of
// this one. Find writes nothing. The node's port must stay closed while the result is not empty.
//
// Once this process has seen a duplicate, Find returns it until it has been silent for longer than a restart takes.
// Otherwise Find returns at once if the recorded address is this machine's own.
func FindTwin(ctx context.Context, stateDir string, id cluster.Identity, view fsm.View) (address string) {
	if view.Revision() == 0 {
		return ""
	}
	self, ok := view.NodeByServer(id.ServerID)
	if !ok || self.PeerAddress == "" {
		return ""
	}
	m := memoryOf(stateDir, id)
	_, known := m.addresses()
	if known == "" {
		if isOwn(self.PeerAddress) {
			return ""
		}
		m.mu.Lock()
		m.former = self.PeerAddress
		m.mu.Unlock()
	}
	credentials, err := trust.Open(filepath.Join(stateDir, member.CredentialsFile))
	if err != nil {
		return "" // without keys, the machine cannot act as the node
	}
	s := search{credentials: credentials, id: id.ServerID, instance: m.instance, view: view, voters: storedVoters(stateDir)}
	patience := goneAfter
	if member.Votes(stateDir) && len(s.voters) == 0 {
		patience = onlyVoterGoneAfter
	}
	return m.note(s.find(ctx, cmp.Or(known, self.PeerAddress)), time.Now(), patience)
}

// storedVoters returns the other voters. If their file cannot be read, the nodes of the log must do.
func storedVoters(stateDir string) []member.Peer {
	s, err := member.OpenSurvivor(stateDir)
	if err != nil {
		return nil
	}
	return s.Voters
}

// isOwn reports whether an interface of this machine has the IP address in "HOST:PORT".
func isOwn(address string) bool {
	all, _ := net.InterfaceAddrs() // after an error, the caller asks the network
	return slices.ContainsFunc(all, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr() == twinHostOf(address)
	})
}

// search looks for another machine with the id of this node.
type search struct {
	credentials  *trust.Credentials
	id, instance string
	view         fsm.View
	voters       []member.Peer
}

// find asks at an address, and asks other nodes meanwhile.
func (s search) find(ctx context.Context, address string) string {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	relayed := make(chan opinion, 1)
	go func() { relayed <- s.askOthers(ctx) }()
	if _, ok := s.probe(ctx, address); ok {
		return address
	}
	return (<-relayed).Duplicate
}

// probe reports whether another agent runs as this node at an address.
func (s search) probe(ctx context.Context, address string) (uptime time.Duration, ok bool) {
	r, err := call(ctx, clientConfig(s.credentials, s.id), address, query{Instance: s.instance}, probeTimeout)
	if errors.Is(err, errSlow) {
		r, err = call(ctx, clientConfig(s.credentials, s.id), address, query{Instance: s.instance}, busyTimeout)
	}
	return r.Uptime, occupantOf(r, err, s.instance) == otherAgent
}

// opinion is the response of another node. Its Revision is 0 if there is none.
type opinion struct {
	response
	worker bool // the node never votes
}

// askOthers returns the opinion of the node with the newest record of this one. Of equals, one with a duplicate wins.
func (s search) askOthers(ctx context.Context) opinion {
	nodes := s.others()
	opinions := make([]opinion, len(nodes)+1)
	var asking sync.WaitGroup
	for i, n := range nodes {
		asking.Go(func() {
			r, err := call(ctx, clientConfig(s.credentials, n.ServerID), n.PeerAddress, query{Instance: s.instance}, relayTimeout)
			if err == nil && !strings.ContainsFunc(r.Duplicate, func(c rune) bool { return c <= ' ' || c > '~' }) {
				opinions[i] = opinion{response: r, worker: n.Worker}
			}
		})
	}
	asking.Wait()
	return slices.MaxFunc(opinions, func(a, b opinion) int {
		return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Duplicate, b.Duplicate))
	})
}

// others returns the nodes to ask: the other voters, or any nodes if there are none.
func (s search) others() (nodes []*fsm.Node) {
	add := func(n *fsm.Node) {
		if n.ServerID != s.id && n.PeerAddress != "" && len(nodes) < maxAsked {
			nodes = append(nodes, n)
		}
	}
	for _, v := range s.voters {
		if n, ok := s.view.NodeByServer(v.ID); ok {
			add(n)
		}
	}
	if len(s.voters) == 0 {
		all := addressed.In(s.view)
		for _, n := range all[:min(len(all), maxAsked+1)] {
			add(n)
		}
	}
	return nodes
}

var addressed = index.Nodes(func(n *fsm.Node) bool { return n.PeerAddress != "" })
