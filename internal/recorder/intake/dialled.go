package intake

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
)

// Cilium sets destination_service only while a flow's destination is the Service's address. So the flows of a
// connection to a backend lack it, and the recorder takes it from an earlier flow:
//
//   - With socket load balancing, a flow of the type SOCK has the Service. The next one of the same socket has the backend.
//     Neither has the source port.
//   - Otherwise a packet may be traced before its translation. It has the same source address and port as afterwards.

const (
	// dialledWithin is how far apart the times of a translation and of its connection's first packet may be.
	dialledWithin = int64(time.Second)
	// maxDials limits the translations that wait with one key.
	maxDials = 64
)

// dial is the address that a client has asked for at a time.
type dial struct {
	ns      int64
	at      netip.AddrPort
	service string // as Hubble names it; may be empty
}

// socket identifies a socket in the cluster.
type socket struct {
	client netip.Addr
	cookie uint64
}

// dials keeps translations until their connections are recorded.
type dials struct {
	sockets map[socket]dial // before their translation
	// young and old are two generations. A key lacks either its source port or its destination.
	young, old map[tuple][]dial
	youngNS    int64
}

func (t tuple) withoutSourcePort() tuple {
	t.srcPort = 0
	return t
}

func (t tuple) withoutDestination() tuple {
	return tuple{src: t.src, srcPort: t.srcPort, protocol: t.protocol}
}

func dialOf(f *flow.Flow, p *packet) dial {
	d := dial{ns: p.ns, at: netip.AddrPortFrom(p.to.addr, p.dstPort)}
	if s := f.GetDestinationService(); s.GetNamespace() != "" && s.GetName() != "" && p.to.pod == "" {
		d.service = cut(s.Namespace + "/" + s.Name)
	}
	return d
}

// addSocket takes a flow of the type SOCK. It ignores one that lacks an end, and those of replies, which have no destination port.
func (all *dials) addSocket(f *flow.Flow, p *packet, nowNS int64) {
	if cmp.Or(p.setEnds(f), p.setPorts(f.GetL4())) != nil || p.dstPort == 0 {
		return
	}
	key := socket{p.from.addr, f.GetSocketCookie()}
	before, waits := all.sockets[key]
	delete(all.sockets, key)
	switch {
	case f.GetVerdict() == flow.Verdict_TRACED:
		if all.sockets == nil || len(all.sockets) >= maxRemembered {
			all.sockets = map[socket]dial{}
		}
		all.sockets[key] = dialOf(f, p)
	case f.GetVerdict() == flow.Verdict_TRANSLATED && waits:
		all.keep(p.withoutSourcePort(), before, nowNS)
	}
}

// addPacket takes a flow of packets. It keeps those that are on their way to a Service.
func (all *dials) addPacket(f *flow.Flow, p *packet, nowNS int64) {
	opens := p.flags == nil || p.flags.GetSYN()
	if d := dialOf(f, p); d.service != "" && p.srcPort != 0 && opens {
		all.keep(p.withoutDestination(), d, nowNS)
	}
}

func (all *dials) keep(key tuple, d dial, nowNS int64) {
	if all.young == nil || nowNS-all.youngNS >= int64(idleTime) || len(all.young) >= maxRemembered {
		all.young, all.old, all.youngNS = map[tuple][]dial{}, all.young, nowNS
	}
	waiting := append(all.young[key], d)
	all.young[key] = waiting[max(0, len(waiting)-maxDials):]
}

// take returns what the client of a connection has dialled, or the zero dial. A socket's translation serves one
// connection. A packet's stays, since the flows before and after it are two connections here.
func (all *dials) take(t tuple, firstNS int64) dial {
	distance := func(d dial) int64 { return max(d.ns-firstNS, firstNS-d.ns) }
	for _, key := range []tuple{t.withoutDestination(), t.withoutSourcePort()} {
		for _, generation := range []map[tuple][]dial{all.young, all.old} {
			waiting := generation[key]
			if len(waiting) == 0 {
				continue
			}
			nearest := slices.MinFunc(waiting, func(a, b dial) int { return cmp.Compare(distance(a), distance(b)) })
			if distance(nearest) > dialledWithin {
				continue
			}
			if key.srcPort == 0 {
				i := slices.Index(waiting, nearest)
				generation[key] = slices.Delete(waiting, i, i+1)
			}
			return nearest
		}
	}
	return dial{}
}

// dialled returns the Service at the dialled address. For a node port, the log knows the Service's own port.
func (d dial) dialled(view fsm.View, protocol uint8) flows.Dialled {
	if !d.at.IsValid() {
		return flows.Dialled{}
	}
	service, port, found := view.ServiceAt(d.at.Addr(), d.at.Port(), protocol)
	if !found && isNode(view, d.at.Addr()) {
		everyNode := netip.PrefixFrom(d.at.Addr(), 0).Masked().Addr()
		service, port, found = view.ServiceAt(everyNode, d.at.Port(), protocol)
	}
	switch {
	case found:
		return flows.Dialled{Service: service.Ref.String(), Port: uint16(port.Port)}
	case d.service != "":
		return flows.Dialled{Service: d.service, Port: d.at.Port()}
	}
	return flows.Dialled{}
}
