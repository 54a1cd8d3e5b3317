//go:build linux

package proxy

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/policy"
)

const (
	// lookEvery is how long new connections are gathered before conntrack is asked about them.
	lookEvery = 100 * time.Millisecond
	// replyPatience is how long a server may take. It includes the first retransmission of a SYN.
	replyPatience = 2500 * time.Millisecond
	// maxWaiting limits the connections that wait. The results of further ones are not known.
	maxWaiting = 8192
	// A failed connection may get a reply later. Of maxFailed servers, the last one is read again every recheckEvery.
	maxFailed    = 1024
	recheckEvery = 10 * time.Second
)

// replies finds out what servers do with new connections, and adds that to the flow record (ADR 136). It reads a
// connection's record soon after its event. Without a reply, it reads the record again after replyPatience.
type replies struct {
	ask    func(context.Context, datapath.Opening) (datapath.Reply, error)
	record *flows.Store
	logger *slog.Logger
	added  chan struct{}

	mu      sync.Mutex
	fresh   []opening
	waiting int
	held    map[int]int // waiting connections, by holder

	looking sync.Mutex
	slow    []opening // without a reply at the first look; the oldest first
	spare   []opening // the memory of an earlier fresh
	failing bool      // the last question to the kernel has failed
	failed  map[flows.Key]*opening
	checked time.Time // when failed was last read
}

// opening is a connection whose result is not known yet.
type opening struct {
	datapath.Opening
	flow   flows.Flow
	holder int
	read   time.Time // when the agent got its event
}

func newReplies(c MonitorConfig) *replies {
	return &replies{
		ask:    c.Reply,
		record: c.Recorded,
		logger: c.Logger,
		added:  make(chan struct{}, 1),
		held:   map[int]int{},
		failed: map[flows.Key]*opening{},
	}
}

// add notes the connection of an allowed flow. A holder may have only as many as are still free.
func (r *replies) add(e *flows.ExplainedEvent, f *flows.Flow, holder int) {
	hasPorts := e.Protocol == policy.ProtoTCP || e.Protocol == policy.ProtoUDP || e.Protocol == policy.ProtoSCTP
	if r.ask == nil || !hasPorts {
		return
	}
	connection := datapath.Opening{
		Src:            netip.AddrPortFrom(e.Src, e.SrcPort),
		Dst:            netip.AddrPortFrom(e.Dst, e.DstPort),
		Protocol:       e.Protocol,
		MayBeForwarded: e.Direction == abi.Ingress && e.Dest.Endpoint != nil,
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting+r.held[holder] >= maxWaiting {
		return
	}
	r.waiting++
	r.held[holder]++
	r.fresh = append(r.fresh, opening{connection, *f, holder, time.Now()})
	timing.Wake(r.added)
}

// run looks at connections until ctx ends. It sleeps while there are none.
func (r *replies) run(ctx context.Context) {
	var recheck <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.added:
		case <-recheck:
		}
		for busy := true; busy && timing.Tick(ctx, lookEvery); {
			r.looking.Lock()
			busy = r.look(ctx, false)
			recheck = nil
			if !busy && len(r.failed) > 0 {
				recheck = time.After(recheckEvery)
			}
			r.looking.Unlock()
		}
	}
}

// look asks about the new connections, and about the slow ones that are due, or about all. It returns false if there
// were none. The caller must hold r.looking.
func (r *replies) look(ctx context.Context, all bool) bool {
	r.mu.Lock()
	fresh := r.fresh
	r.fresh = r.spare[:0]
	idle := r.waiting == 0
	if idle { // a burst keeps no memory
		fresh, r.fresh = nil, nil
		r.slow = nil
	}
	r.mu.Unlock()
	r.spare = fresh
	slow := r.slow[:0]
	for i := range r.slow {
		o := &r.slow[i]
		due := time.Since(o.read) >= replyPatience
		if (!due && !all) || !r.settle(ctx, o, due) {
			slow = append(slow, *o)
		}
	}
	for i := range fresh {
		if !r.settle(ctx, &fresh[i], false) {
			slow = append(slow, fresh[i])
		}
	}
	r.slow = slow
	if all || time.Since(r.checked) >= recheckEvery {
		r.recheck(ctx)
	}
	return !idle
}

// recheck records the replies that failed connections have got since. A socket for UDP often sends again.
func (r *replies) recheck(ctx context.Context) {
	r.checked = time.Now()
	for key, o := range r.failed {
		reply, _ := r.ask(ctx, o.Opening) // settle reports errors
		if reply == datapath.ReplyAnswered {
			o.flow.Replies = flows.Replies{AtServer: o.flow.Replies.AtServer}
			o.flow.LastNS = r.checked.UnixNano()
			setReply(&o.flow, reply)
			r.record.AddReplies(&o.flow, o.holder)
		}
		if reply == datapath.ReplyAnswered || reply == datapath.ReplyUnknown {
			delete(r.failed, key)
		}
	}
}

// settle records the result of a connection. It returns false if the connection must wait longer.
func (r *replies) settle(ctx context.Context, o *opening, due bool) bool {
	reply, err := r.ask(ctx, o.Opening)
	if err != nil && !r.failing && ctx.Err() == nil {
		r.logger.Warn("the flow record lacks what servers have answered", "error", err)
	}
	r.failing = err != nil
	if reply == datapath.ReplyNone && !due {
		return false
	}
	if reply != datapath.ReplyUnknown {
		setReply(&o.flow, reply)
		r.record.AddReplies(&o.flow, o.holder)
	}
	delete(r.failed, o.flow.Key)
	mayRecover := reply == datapath.ReplyNone || (reply == datapath.ReplyRefused && o.Protocol == policy.ProtoUDP)
	if mayRecover && len(r.failed) < maxFailed {
		r.failed[o.flow.Key] = new(*o)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting--
	r.held[o.holder]--
	if r.held[o.holder] == 0 {
		delete(r.held, o.holder)
	}
	return true
}

// setReply gives all connections of a flow one result.
func setReply(f *flows.Flow, reply datapath.Reply) {
	all := flows.Tally{Count: f.Count, LastNS: f.LastNS, Revision: f.LastRevision}
	switch reply {
	case datapath.ReplyAnswered:
		f.Replies.Answered = all
	case datapath.ReplyRefused:
		f.Replies.Refused = all
	case datapath.ReplyNone:
		f.Replies.Unanswered = all
	case datapath.ReplyUnknown:
	}
}

// replyTo returns what the server did with a request that a proxy has passed on.
func replyTo(r *flows.Request) datapath.Reply {
	dialFailed := strings.HasPrefix(r.Problem, "dial ") // as package net words it
	switch problem := relay.Problem(r.Problem); {
	case problem == relay.ServerGone, dialFailed && strings.HasSuffix(r.Problem, "connection refused"):
		return datapath.ReplyRefused
	case problem == relay.ServerSilent, problem == relay.ServerAbsent, dialFailed:
		return datapath.ReplyNone
	case problem == relay.NoProblem:
		return datapath.ReplyAnswered
	}
	return datapath.ReplyUnknown
}

// WithWaiting records all replies that have come by now. Then it calls fn with the connections that still wait, each
// as unanswered. No result is recorded until fn returns.
func (x *MonitorEvents) WithWaiting(ctx context.Context, fn func([]flows.Flow) error) error {
	r := x.replies
	r.looking.Lock()
	defer r.looking.Unlock()
	r.look(ctx, true)
	waiting := make([]flows.Flow, len(r.slow))
	for i := range r.slow {
		waiting[i] = r.slow[i].flow
		setReply(&waiting[i], datapath.ReplyNone)
		waiting[i].Count = 0 // the record has counted it
	}
	return fn(waiting)
}
