package overlay

import (
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/internal/x/mark"
)

const (
	// challengePorts is the number of connections of a challenge. Each has another source port, so routers that share
	// the traffic each forward some of the replies.
	challengePorts = 4
	// challengeInterval is the least time between two challenges. It is below that between two SYNs of a client.
	challengeInterval = 500 * time.Millisecond
)

// Challenger makes other nodes send the packets from which the programs learn the MAC addresses of routers. See
// bpf/include/peer/router.h.
type Challenger struct {
	node    *kernel.Node
	refused chan netip.Addr
}

// NewChallenger returns a Challenger. It does nothing until Run is called.
func NewChallenger(node *kernel.Node) *Challenger {
	return &Challenger{node: node, refused: make(chan netip.Addr, 1)}
}

// Refused tells of a packet that did not come from the node of its source address. It does not block.
func (c *Challenger) Refused(source netip.Addr) {
	select {
	case c.refused <- source:
	default: // the next refused packet tries again
	}
}

// Run challenges the nodes of refused packets until ctx ends.
func (c *Challenger) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case source := <-c.refused:
			c.challenge(ctx, source)
		}
	}
}

// challenge connects to the cluster port of the node that has an address. It takes challengeInterval.
func (c *Challenger) challenge(ctx context.Context, source netip.Addr) {
	from, to, ok := c.ends(source)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, challengeInterval)
	defer cancel()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: from.AsSlice()}, Control: mark.Cluster}
	var dialling sync.WaitGroup
	for range challengePorts {
		dialling.Go(func() {
			_ = c.node.Do(func() error { // only the first reply counts, and a refusal is one too
				conn, err := dialer.DialContext(ctx, "tcp", to.String())
				if err != nil {
					return err
				}
				return conn.Close()
			})
		})
	}
	<-ctx.Done()
	dialling.Wait()
}

// ends returns this node's address, and the cluster port of the node that has source. They are read from the maps, so they
// are what the programs compare.
func (c *Challenger) ends(source netip.Addr) (from netip.Addr, to netip.AddrPort, ok bool) {
	var (
		other   abi.Tunnel
		open    abi.KeptOpen
		framing abi.Framing
		ipv6    abi.Addr
	)
	maps := c.node.Objs.Maps()
	if c.node.Objs.Tunnels.Lookup(&abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(source)}, &other) != nil {
		return from, to, false
	}
	for name, value := range map[string]any{"kept_open": &open, "framing": &framing, "tunnel_source": &ipv6} {
		if maps[name].Lookup(uint32(0), value) != nil {
			return from, to, false
		}
	}
	from, machine := netip.AddrFrom4(framing.IPv4), netip.AddrFrom4(other.IPv4)
	if machine.IsUnspecified() {
		from, machine = ipv6.Addr(), netip.AddrFrom16(other.IPv6)
	}
	to = netip.AddrPortFrom(machine, binary.BigEndian.Uint16(open.ClusterBE[:]))
	return from, to, other.Flags&abi.TunnelHere == 0 && !machine.IsUnspecified() && to.Port() != 0
}
