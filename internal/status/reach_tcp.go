//go:build linux

package status

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/probe"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/echo"
	"github.com/varve-net/varve/internal/x/mark"
	"github.com/varve-net/varve/projections"
)

// This file probes TCP to other nodes. A host's firewall may drop TCP that no container needs. So a lost probe counts only
// if the other node says that it resets probes before its firewall sees them (dataplane/netfilter/probes.go).

// tcpProbes sends the packets.
type tcpProbes struct {
	query   func(ctx context.Context, to netip.Addr, payload string) (time.Duration, error)
	connect func(ctx context.Context, to netip.AddrPort) probe.TCP
	// connectByTunnel is nil if the tunnel is the path of connect, or containers cannot use it.
	connectByTunnel func(ctx context.Context, to netip.AddrPort) probe.TCP
}

// tcpRound has the TCP probes of one round to a node.
type tcpRound struct {
	resets         bool // the node resets probes
	queryLost      bool // resets is from an earlier round
	direct, tunnel probe.TCP
}

// conclusive removes the losses that the other node's firewall may have caused. answersPings is of the same round.
func (t tcpRound) conclusive(answersPings bool) tcpRound {
	if t.resets && (answersPings || !t.queryLost) {
		return t
	}
	return tcpRound{resets: t.resets}
}

// probeTCP sends the TCP probes of one round. With alsoTunnel, a native node sends another one through the tunnel.
func (r *Prober) probeTCP(ctx context.Context, at probedNode, alsoTunnel bool) (round tcpRound) {
	port, ok := r.tcpPort(at)
	if !ok {
		return round
	}
	to := netip.AddrPortFrom(at.host.to, port)
	var connecting sync.WaitGroup
	connect := func() {
		connecting.Go(func() { round.direct = r.tcp.connect(ctx, to) })
		// The mark for the tunnel replaces the one that passes host policies, so that probe needs the cluster port.
		if alsoTunnel && r.tcp.connectByTunnel != nil && port != 0 {
			connecting.Go(func() { round.tunnel = r.tcp.connectByTunnel(ctx, to) })
		}
	}
	if at.resetsTCP {
		connect()
	}
	_, err := r.tcp.query(ctx, at.host.to, mark.TCPQuery)
	isRefused := errors.Is(err, echo.ErrRefused)
	if isRefused && !at.resetsTCP {
		connect()
	}
	connecting.Wait()
	round.queryLost = err != nil && !isRefused
	round.resets = isRefused || (round.queryLost && at.resetsTCP)
	// Outside of the tunnel, a router may drop port 0 as invalid.
	mayBeInvalid := port == 0 && r.cfg.Native && at.tcp.latency == 0
	if mayBeInvalid && round.direct.Result == probe.TCPLost {
		round.direct = probe.TCP{}
	}
	return round
}

// tcpPort returns a port at which no host policy of either node drops a probe. That is the cluster port if both have the
// same. Port 0 is open at every node, but an egress policy for this node can close the way there.
func (r *Prober) tcpPort(at probedNode) (port uint16, ok bool) {
	if at.cluster == "" && at.clusterPort != 0 && at.clusterPort == r.cfg.ClusterPort {
		return at.clusterPort, true
	}
	return 0, !filtersHostEgress(r.cfg.Tables())
}

// filtersHostEgress reports whether a policy may deny what the node itself sends. tables is nil while that is not known.
func filtersHostEgress(tables *projections.Tables) bool {
	if tables == nil {
		return true
	}
	host, isSelected := tables.Endpoints.Get(projections.EndpointKey{ID: projections.HostID})
	if !isSelected {
		return false
	}
	egress := host.Value.Egress
	hasRules := egress.ClassLens|egress.BaseLens|egress.AnyLens != 0
	return hasRules || egress.Flags&abi.PolicyEnforced != 0
}

// clusterPortOf returns the port at which other nodes reach a node's agent, or 0.
func clusterPortOf(n *fsm.Node) uint16 {
	_, text, err := net.SplitHostPort(n.PeerAddress)
	if err != nil {
		return 0
	}
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return uint16(port)
}

func (r *Prober) connectByTunnel(ctx context.Context, to netip.AddrPort) probe.TCP {
	own := r.cfg.IPv4Range
	if to.Addr().Is6() {
		own = r.cfg.IPv6Range
	}
	return probe.ConnectByTunnel(ctx, workload.Gateway(own), to)
}

// losesTCP reports whether several probes at once are all lost, although the node would answer them.
func (r *Prober) losesTCP(ctx context.Context, at probedNode) bool {
	if !at.resetsTCP {
		return false
	}
	rounds := make([]tcpRound, pingsNow)
	var probing sync.WaitGroup
	for i := range rounds {
		probing.Go(func() { rounds[i] = r.probeTCP(ctx, at, false) })
	}
	probing.Wait()
	isAnswered := slices.ContainsFunc(rounds, func(t tcpRound) bool { return t.direct.Result == probe.TCPAnswered })
	return !isAnswered && slices.ContainsFunc(rounds, func(t tcpRound) bool { return t.conclusive(false).direct.Result == probe.TCPLost })
}

// noteTCP adds a conclusive round to the node's results.
func (x *probedNode) noteTCP(t tcpRound) {
	x.resetsTCP = t.resets
	switch t.direct.Result {
	case probe.TCPAnswered:
		x.tcp.to = x.host.to
		x.tcp.note(t.direct.Latency, nil)
	case probe.TCPLost:
		x.tcp.to = x.host.to
		x.tcp.note(0, errNoAnswer)
	case probe.TCPUntested:
		x.tcp = probeStats{}
	}
}

var errNoAnswer = errors.New("no answer")
