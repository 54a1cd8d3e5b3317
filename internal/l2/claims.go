//go:build linux

package l2

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/dchest/siphash"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// A node whose log is behind may answer for addresses that it has lost. It is silenced like this:
//
//	owner                                        the programs of a node that is behind
//	  hello, to all: "the newest move is at 30"  -->
//	                                             <--  hello: "I am at 10"
//	  claim: the moves after 10, with a tag      -->  notes them, and answers no more
//	                                             <--  released, to all
//	  announces its addresses again

const (
	// helloEvery is how often an owner says hello. A partition that has healed is noticed after this time.
	helloEvery = time.Second
	// claimPause is the shortest time between the claims to one node, since anybody can forge a hello.
	claimPause = 100 * time.Millisecond
	// claimPatience is how long a node may leave claims unconfirmed before that is reported.
	claimPatience = 5 * time.Second
	// releaseRepeats is how often a node tells each owner that it has lost addresses.
	releaseRepeats = 2
)

// claims is what this node knows of the others from their messages.
type claims struct {
	helloAt time.Time
	peers   map[uint64]*peer
	// lostAfter is a revision at which this node had addresses that it has lost since; 0: there are none.
	lostAfter log.Revision
	told      map[uint64]int // how often each owner was told so
}

// peer is another node.
type peer struct {
	heard time.Time
	// revision is what its last hello has said, at helloAt.
	revision uint64
	helloAt  time.Time
	macs     map[uint32][6]byte // by the interface of this node

	claimed   time.Time
	confirmed map[uint64]bool // for the tag of each claim that it needs
	waiting   time.Time       // since when some are unconfirmed; zero: none is
}

// ignoresClaims reports whether the peer is there, and does not accept what this node sends.
func (p *peer) ignoresClaims() bool {
	return !p.waiting.IsZero() && p.claimed.Sub(p.waiting) > claimPatience && time.Since(p.claimed) < claimPatience
}

// message returns the frame for m and its moves. If secret is not nil, it has a tag.
func (a *Announcer) message(to frame, m abi.L2Message, secret *abi.L2Secret, moves ...abi.L2Move) frame {
	m.Cluster, m.Node, m.Moves = a.plan.spec.Config.Cluster, a.plan.spec.Config.Node, uint16(len(moves))
	b, _ := binary.Append(nil, le, m)  // both types have a fixed size
	b, _ = binary.Append(b, le, moves) // as above
	if secret != nil {
		le.PutUint64(b, tag(*secret, b))
	}
	return frame{to.ifindex, to.peer, abi.L2EtherType, b}
}

func tag(secret abi.L2Secret, message []byte) uint64 {
	return siphash.Hash(secret.K0, secret.K1, message[8:])
}

// hello tells the other nodes how far the log is, if this node owns an address or stands guard.
func (a *Announcer) hello() {
	a.helloAt = time.Now().Add(helloEvery)
	ownsOrGuards := len(a.plan.owned) > 0 || a.plan.guards
	if !ownsOrGuards || len(a.plan.peers)+len(a.keyring.former) == 0 || a.moves.newest() == 0 {
		return
	}
	m := abi.L2Message{
		Kind:     abi.L2Hello,
		Session:  a.session,
		Revision: uint64(a.plan.revision),
		About:    uint64(a.moves.newest()),
	}
	a.tellAll(m)
}

func (a *Announcer) tellAll(m abi.L2Message) {
	for _, l := range a.plan.up(0) {
		a.send(a.message(frame{ifindex: l.Index, peer: broadcast}, m, nil))
	}
}

// receive handles a frame from the network. Only confirmations are authentic. The other messages can cause nothing but
// true claims and announcements, at a limited rate.
func (a *Announcer) receive(f frame) {
	var m abi.L2Message
	size, err := binary.Decode(f.payload, le, &m)
	secret, known := a.plan.spec.Secrets[m.Node]
	if former := a.keyring.former[m.Node]; !known && former != nil && former.secret() != nil {
		secret, known = *former.secret(), true
	}
	fromCluster := err == nil && known && m.Cluster == a.plan.spec.Config.Cluster
	fromMulticast := f.peer[0]&1 != 0
	if !fromCluster || fromMulticast || !slices.ContainsFunc(a.plan.sets[0], func(l dataplane.L2Link) bool { return l.Index == f.ifindex }) {
		return
	}
	p := a.peers[m.Node]
	if p == nil {
		p = &peer{macs: map[uint32][6]byte{}}
		a.peers[m.Node] = p
	}
	p.heard, p.macs[f.ifindex] = time.Now(), f.peer
	a.prolongHandover(a.plan.peers[m.Node])
	switch m.Kind {
	case abi.L2Hello:
		p.revision, p.helloAt = m.Revision, p.heard
		a.claim(p, f, m, secret)
		if m.About != 0 && a.lostAfter != 0 && a.told[m.Node] < releaseRepeats {
			a.told[m.Node]++
			a.send(a.message(f, abi.L2Message{Kind: abi.L2Released, Revision: uint64(a.lostAfter)}, nil))
		}
	case abi.L2Released:
		a.announceAgain(m.Revision)
		fallthrough
	case abi.L2Taken:
		if _, needed := p.confirmed[m.About]; needed && m.Tag == tag(secret, f.payload[:size]) {
			p.confirmed[m.About] = true
		}
	}
}

// claim answers a hello with the moves that its sender lacks, unless it has confirmed them. It also names the addresses
// of other owners, because their agents may be stopped, or their keys unknown to the sender.
func (a *Announcer) claim(p *peer, from frame, hello abi.L2Message, secret abi.L2Secret) {
	now := time.Now()
	if now.Sub(p.claimed) < claimPause {
		return
	}
	var moves []abi.L2Move
	for _, m := range a.moves.after(log.Revision(hello.Revision)) {
		if m.Node == "" || m.Node != a.plan.peers[hello.Node] {
			moves = append(moves, abi.L2Move{Addr: abi.AddrFrom(m.Addr), Revision: uint64(m.Revision)})
		}
	}
	confirmed, ignored, sent := p.confirmed, p.ignoresClaims(), true
	p.confirmed = map[uint64]bool{}
	for batch := range slices.Chunk(moves, abi.L2MovesMax) {
		f := a.message(from, abi.L2Message{Kind: abi.L2Claim, Session: hello.Session, About: hello.Revision}, &secret, batch...)
		id := le.Uint64(f.payload)
		p.confirmed[id] = confirmed[id]
		if !confirmed[id] && sent {
			p.claimed, sent = now, a.send(f)
			a.Metrics.CountClaim()
		}
	}
	if !p.claimed.Equal(now) {
		p.waiting = time.Time{}
	} else if p.waiting.IsZero() {
		p.waiting = now
	}
	if !ignored && p.ignoresClaims() {
		a.Logger.Warn("a node is behind the log and does not accept this node's claims, so it may answer for addresses that it has lost; "+
			"start its agent",
			"node", a.nameOf(hello.Node))
	}
}

// nameOf returns the name of the node with a number.
func (a *Announcer) nameOf(number uint64) string {
	if f := a.keyring.former[number]; f != nil {
		return f.node
	}
	return a.plan.peers[number]
}

// noteLosses tells the others if the next plan takes addresses from this node. Its neighbours may have missed the new
// owner's announcements, so it asks for more: now, and when it hears an owner, which proves that the two are connected.
func (a *Announcer) noteLosses(next plan) {
	// An earlier agent may have had any address.
	isFirst := a.plan.owned == nil && a.plan.revision != 0
	lost := isFirst && slices.ContainsFunc(a.moves.after(a.plan.revision), func(m *fsm.Announcer) bool { return m.Node != a.Node })
	for addr := range a.plan.owned {
		_, kept := next.owned[addr]
		lost = lost || !kept
	}
	if !lost {
		return
	}
	if a.lostAfter == 0 || len(a.told) > 0 {
		a.lostAfter = a.plan.revision
	}
	clear(a.told)
	if len(a.plan.peers) > 0 {
		a.tellAll(abi.L2Message{Kind: abi.L2Released, Revision: uint64(a.plan.revision)})
	}
}
