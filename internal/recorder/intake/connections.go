package intake

import (
	"math"
	"net/netip"
	"time"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

const (
	// settleTime is how long a new connection waits for its reply, and for its drop at the server's node.
	settleTime = 2 * time.Second
	// idleTime is how long a connection without packets is remembered at least. Cilium reports a busy one every 5 s.
	idleTime = time.Minute
	// maxRemembered is how many connections one generation has at most.
	maxRemembered = 1 << 17
	// endOfFlows is the time at which all that waits is due, since no more flows come.
	endOfFlows = math.MaxInt64 - int64(podWithin)
)

// tuple identifies a connection. The port of an ICMP message is its type.
type tuple struct {
	src, dst         [16]byte
	srcPort, dstPort uint16
	protocol         uint8
}

func (t tuple) reversed() tuple { return tuple{t.dst, t.src, t.dstPort, t.srcPort, t.protocol} }

// end is one side of a connection.
type end struct {
	addr netip.Addr
	pod  string // as Hubble names it; may be empty
	// reserved is the identity if Hubble names a node, Cilium's proxy for Ingress, or a pod of another cluster; else 0.
	reserved uint32
}

// connection is what several of Hubble's flows say about one connection, or one request.
type connection struct {
	flows.Flow
	client, server end
	dial           dial // set when it is due
	// counts is for a source that sums up connections: what the client's node has counted, and the server's.
	counts [2]uint64
	closed bool
	opened bool // its SYN was seen
}

// connections joins the flows of each connection: those of several trace points and nodes, replies, and later packets.
type connections struct {
	// young and old are two generations. A connection that has been recorded is one of two shared values.
	young, old map[tuple]*connection
	youngNS    int64
	waiting    []waiter // the oldest first
	// hasReplies says that the source shows handshakes. An export may be filtered, and have only the first packets.
	hasReplies bool
}

type waiter struct {
	tuple
	*connection
	dueNS int64
}

// These stand for connections that have been recorded.
var (
	recordedOpen   = &connection{}
	recordedClosed = &connection{closed: true}
)

func (c *connection) isRecorded() bool { return c == recordedOpen || c == recordedClosed }

func (all *connections) find(t tuple) *connection {
	if c := all.young[t]; c != nil {
		return c
	}
	c := all.old[t]
	if c != nil {
		all.young[t] = c
	}
	return c
}

// add takes a flow of packets. nowNS is when it has arrived.
func (all *connections) add(p *packet, nowNS int64) {
	if all.young == nil || nowNS-all.youngNS >= int64(idleTime) || len(all.young) >= maxRemembered {
		all.young, all.old, all.youngNS = map[tuple]*connection{}, all.young, nowNS
	}
	t, isReply, known := all.orient(p)
	if !known {
		return
	}
	c := all.find(t)
	opens := !isReply && p.flags.GetSYN()
	all.hasReplies = all.hasReplies || (isReply && p.flags.GetSYN())
	droppedRequest := p.reason != 0 && !isReply
	startsAnew := c.isRecorded() && ((opens && c.closed) || droppedRequest)
	if c == nil || startsAnew {
		c = p.newConnection(isReply)
		all.young[t] = c
		all.waiting = append(all.waiting, waiter{t, c, nowNS + int64(settleTime)})
	}
	ends := p.flags.GetFIN() || p.flags.GetRST()
	switch {
	case !c.isRecorded():
		c.note(p, isReply)
		c.closed = c.closed || ends
	case ends:
		all.young[t] = recordedClosed
	}
}

// orient returns the tuple from the client to the server. It is false if nothing says who has opened the connection.
func (all *connections) orient(p *packet) (t tuple, isReply, known bool) {
	const firstEphemeral = 32768
	toEphemeralPort := p.srcPort != 0 && p.srcPort < firstEphemeral && p.dstPort >= firstEphemeral
	fromServer := p.flags != nil && !p.flags.GetSYN() && toEphemeralPort
	switch {
	case fromServer && p.reason == 0 && all.find(p.tuple) == nil: // Cilium takes a reply for a request if it has lost the connection
		isReply = true
	case p.isReply != nil:
		isReply = *p.isReply
	case p.flags.GetSYN():
		isReply = p.flags.GetACK()
	case all.find(p.tuple) != nil:
	case all.find(p.reversed()) != nil:
		isReply = true
	case p.reason == 0:
		return t, false, false
	}
	if !isReply {
		return p.tuple, false, true
	}
	// A reply says nothing about the type of its ICMP request, and a dropped one nothing about policy for new connections.
	return p.reversed(), true, p.reason == 0 && p.protocol != policy.ProtoICMP && p.protocol != policy.ProtoICMPv6
}

// note adds what one flow says.
func (c *connection) note(p *packet, isReply bool) {
	side := 0
	if p.direction == abi.Ingress {
		side = 1
	}
	c.counts[side] += p.count
	c.Count = max(1, c.counts[0], c.counts[1])
	c.FirstNS = min(c.FirstNS, p.ns)
	switch {
	case isReply && c.Replies.Answered.Count > 0:
	case isReply && p.flags.GetRST():
		if !c.Untracked {
			c.Replies.Refused.Count = 1
		}
	case isReply:
		c.Replies = flows.Replies{Answered: flows.Tally{Count: 1}}
	case p.reason != 0:
		c.Verdict, c.Reason, c.Direction = flows.Dropped, p.reason, p.direction
	case p.audited && c.Verdict == flows.Forwarded:
		c.Verdict, c.Reason, c.Direction = flows.Audited, abi.PolicyDefaultDeny, p.direction
	}
	if !isReply && p.flags.GetSYN() {
		c.Untracked, c.opened = false, true
	}
	if !isReply && len(p.names) > 0 {
		c.DstNames = p.names
	}
}

// due calls fn for each connection that has waited long enough, in their order.
func (all *connections) due(nowNS int64, fn func(waiter)) {
	for len(all.waiting) > 0 && (all.waiting[0].dueNS <= nowNS || len(all.waiting) >= maxRemembered) {
		w := all.waiting[0]
		all.waiting[0] = waiter{}
		all.waiting = all.waiting[1:]
		all.retire(w)
		hasWaited := w.dueNS <= nowNS && nowNS < endOfFlows
		lacksReply := all.hasReplies && w.opened && w.Replies == flows.Replies{}
		if hasWaited && lacksReply {
			w.Replies.Unanswered.Count = 1
		}
		fn(w)
	}
}

// retire remembers only that a connection was recorded. Without a source port, the next flow is another connection.
func (all *connections) retire(w waiter) {
	for _, generation := range []map[tuple]*connection{all.young, all.old} {
		switch {
		case generation[w.tuple] != w.connection:
		case w.srcPort == 0, w.Verdict == flows.Dropped: // a later attempt may pass
			delete(generation, w.tuple)
		case w.closed:
			generation[w.tuple] = recordedClosed
		default:
			generation[w.tuple] = recordedOpen
		}
	}
}

// packet is what matters in a flow of Hubble.
type packet struct {
	tuple
	from, to  end
	ns        int64
	flags     *flow.TCPFlags // nil without TCP
	isReply   *bool          // nil: not known
	direction abi.Direction
	reason    abi.Reason // 0 unless it was dropped
	audited   bool
	count     uint64   // 0 unless the source sums up connections
	names     []string // of the destination
}

func (p *packet) newConnection(isReply bool) *connection {
	c := &connection{client: p.from, server: p.to}
	c.Key = flows.Key{Protocol: p.protocol, Port: p.dstPort, Verdict: flows.Forwarded}
	c.FirstNS = p.ns
	midStream := p.protocol == policy.ProtoTCP && !p.flags.GetSYN() && p.flags != nil
	refused := isReply && p.flags.GetRST()
	c.Untracked = midStream && !refused
	if isReply {
		c.client, c.server, c.Port = p.to, p.from, p.srcPort
	}
	return c
}
