package proxy

import (
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/x/mark"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

const (
	// maxChecks is how many connections and servers of health checks are remembered at least.
	maxChecks = 4096
	// checkMemory is how long the agent remembers that a backend had a health check. The agent reads an event a moment
	// after its packet, and the Service may be deleted by then.
	checkMemory = time.Minute
)

// probes finds the events of varve's own probes. It is safe for concurrent use.
type probes struct {
	// newest returns the state from which the health checks start. It is ahead of the state in force. It may be nil.
	newest func() fsm.View
	// seen is false until the first health check, so that other events need no lock.
	seen atomic.Bool

	mu sync.Mutex
	// checks has the times of recent health checks, by connection and by server alone. The proxy's log has no DSCP,
	// so its requests are recognised by their connections.
	checks, olderChecks map[monitorConnection]int64
}

type monitorConnection struct{ client, server netip.AddrPort }

// has reports whether an event belongs to a probe. It must get each event, in order.
func (p *probes) has(e *flows.ExplainedEvent) bool {
	if e.DSCP != mark.DSCP && (e.Source.Endpoint != nil || !p.seen.Load()) {
		return false
	}
	if e.Protocol != policy.ProtoTCP {
		return p.isProbe(e, false)
	}
	server := monitorConnection{server: netip.AddrPortFrom(e.Dst, e.DstPort)}
	c := monitorConnection{netip.AddrPortFrom(e.Src, e.SrcPort), server.server}
	p.mu.Lock()
	defer p.mu.Unlock()
	isRecent := func(c monitorConnection) bool {
		ns := max(p.checks[c], p.olderChecks[c])
		return ns != 0 && e.TimeNS-ns < int64(checkMemory)
	}
	if e.Request != nil {
		return isRecent(c)
	}
	if len(p.checks) >= maxChecks || p.checks == nil {
		p.checks, p.olderChecks = map[monitorConnection]int64{}, p.checks
	}
	switch {
	case p.isProbe(e, false):
		p.checks[server] = e.TimeNS
	case !isRecent(server) || !p.isProbe(e, true): // somebody else may use the port now
		delete(p.checks, c)
		delete(p.olderChecks, c)
		return false
	}
	p.checks[c] = e.TimeNS
	p.seen.Store(true)
	return true
}

func (p *probes) isProbe(e *flows.ExplainedEvent, wasChecked bool) bool {
	if e.DSCP != mark.DSCP || (e.Direction == abi.Egress && e.Endpoint != 0) {
		return false // at its egress a container has sent it, whatever its source address says
	}
	f := flows.IsOwnProbe{SrcIdentity: e.Source.Identity, Src: e.Src, Dst: e.Dst, Protocol: e.Protocol, Port: e.DstPort,
		WasChecked: wasChecked}
	if e.Protocol == policy.ProtoICMP || e.Protocol == policy.ProtoICMPv6 {
		f.Port = e.SrcPort // the ICMP type
	}
	if e.Reason == abi.NoEndpoint && e.SrcPeer == 0 && e.Tables != nil { // the probed container has just gone
		f.SrcIdentity = projections.IdentityOf(e.Tables.PeerOf(e.Src), e.Src)
	}
	return flows.IsPacket(e.View, f, e.DSCP) || (p.newest != nil && flows.IsPacket(p.newest(), f, e.DSCP))
}
