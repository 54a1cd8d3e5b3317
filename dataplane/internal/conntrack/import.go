package conntrack

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/sockdiag"
	"github.com/varve-net/varve/internal/x/system"
)

// Importer returns a function that adds the container's new connections to conntrack. It does
// nothing if the interface already has programs, which see them.
func (t *Table) Importer(s datapath.InterfaceSpec, ifindex int) (learn func(ebpf.MapUpdateFlags), err error) {
	attached, err := t.node.Attached()
	if err != nil {
		return nil, err
	}
	if slices.Contains(attached, ifindex) {
		return func(ebpf.MapUpdateFlags) {}, nil
	}
	known := map[connection]bool{}
	return func(how ebpf.MapUpdateFlags) {
		if err := t.importFlows(s, ifindex, known, how); err != nil {
			t.node.Log.Warn("cannot read the connections of a container before policy applies to it; some may break",
				"interface", s.HostName, "error", err)
		}
	}, nil
}

// connection is a connected socket of a container.
type connection struct {
	protocol      uint8
	local, remote netip.AddrPort
	accepted      bool // the remote side opened it
}

// FirstEphemeralPort is the start of net.ipv4.ip_local_port_range, from which clients get their ports.
const FirstEphemeralPort = 32768

// isUDPClient reports whether the container is certainly the client of a UDP server.
func (c connection) isUDPClient() bool {
	return c.protocol == unix.IPPROTO_UDP && c.local.Port() >= FirstEphemeralPort && c.remote.Port() < FirstEphemeralPort
}

// connections returns the connections in the calling thread's network namespace.
func connections() (out []connection, err error) {
	listeners, errListeners := sockdiag.List(unix.IPPROTO_TCP, sockdiag.Listening)
	tcp, errTCP := sockdiag.List(unix.IPPROTO_TCP, sockdiag.Connected)
	udp, errUDP := sockdiag.List(unix.IPPROTO_UDP, sockdiag.Established)
	listening := map[uint16]bool{}
	for _, s := range listeners {
		listening[s.Local.Port()] = true
	}
	for _, s := range slices.Concat(tcp, udp) {
		accepted := s.Protocol == unix.IPPROTO_TCP && listening[s.Local.Port()]
		out = append(out, connection{s.Protocol, s.Local, s.Remote, accepted})
	}
	return out, cmp.Or(errListeners, errTCP, errUDP)
}

// importFlows adds the connections of a container to conntrack, except for those in known.
// The entries look as if they were judged before the last change of policy. So the next
// packet of each is judged, in the direction in which the connection was opened. Readers of
// events get an event for each connection. Each connection is added to known.
func (t *Table) importFlows(s datapath.InterfaceSpec, ifindex int, known map[connection]bool, how ebpf.MapUpdateFlags) error {
	var all []connection
	if err := netspace.Visit(s.NetnsPath, func() (err error) { all, err = connections(); return err }); err != nil {
		return err
	}
	now, err := BootSeconds()
	if err != nil {
		return err
	}
	for _, c := range all {
		a := c.local.Addr()
		hasOwnAddress := a == s.IPv4 || a == s.IPv6
		if known[c] || !hasOwnAddress || a == c.remote.Addr() {
			continue // it uses another interface
		}
		if err := t.importFlow(s, ifindex, c, now, how); err != nil && !errors.Is(err, ebpf.ErrKeyExist) {
			return fmt.Errorf("connection %s to %s: %w", c.local, c.remote, err)
		}
		known[c] = true
		t.reportImportedFlow(ifindex, c)
	}
	return nil
}

// reportImportedFlow reports an existing connection as a flow that was seen. Otherwise a policy
// that is generated from the flow record would not allow it.
func (t *Table) reportImportedFlow(ifindex int, c connection) {
	var own abi.EndpointValue
	if t.node.Objs.Endpoints.Lookup(&abi.EndpointKey{Ifindex: uint32(ifindex)}, &own) != nil {
		return
	}
	from, to, direction := c.local, c.remote, abi.Egress
	if c.accepted {
		from, to, direction = c.remote, c.local, abi.Ingress
	}
	peers := bpf.Lookup{Objects: t.node.Objs}
	t.report(datapath.Event{
		Type: abi.EventNewFlow, Direction: direction, SinceBoot: system.SinceBoot(), Endpoint: own.ID, Ifindex: ifindex, Protocol: c.protocol,
		Src: from.Addr(), Dst: to.Addr(), SrcPort: from.Port(), DstPort: to.Port(),
		SrcPeer: peers.Peer(abi.AddrFrom(from.Addr())), DstPeer: peers.Peer(abi.AddrFrom(to.Addr())),
	})
}

func (t *Table) importFlow(s datapath.InterfaceSpec, ifindex int, c connection, now uint32, how ebpf.MapUpdateFlags) error {
	k, local := record.KeyOf(c.local, c.remote, c.protocol)
	v := abi.CTValue{
		Generation: t.node.Objs.GenerationSum(abi.AddrFrom(c.local.Addr()), abi.AddrFrom(c.remote.Addr())) - 1,
		Flags:      abi.CTSeenReply | local, ExpiresSeconds: now + t.settings.OtherSeconds,
	}
	if c.accepted {
		v.Flags ^= abi.CTOrigin
	}
	if c.protocol == unix.IPPROTO_TCP {
		v.ExpiresSeconds = now + t.settings.TCPEstablishedSeconds
	}
	for i := range v.Side {
		v.Side[i].ByHost = 1
		if c.protocol == unix.IPPROTO_TCP {
			v.Side[i].TCP = abi.TCPSyn | abi.TCPData
		}
	}
	v.Side[local].Ifindex, v.Side[local].MAC = uint32(ifindex), s.MAC
	m, key := t.records()[k.Family()], k.Bytes()
	err := m.Update(key, v, how)
	var old abi.CTValue
	hasOld := errors.Is(err, ebpf.ErrKeyExist) && c.isUDPClient() && m.Lookup(key, &old) == nil
	// Replace an entry that has the wrong direction; the first packet that the programs saw was a reply.
	if hasOld && (old.Flags^v.Flags)&abi.CTOrigin != 0 {
		return m.Update(key, v, ebpf.UpdateAny)
	}
	return err
}
