package netfilter

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Messages and attributes of linux/netfilter/nfnetlink_conntrack.h that are missing in
// package nl.
const (
	ctGetStats     = 5 // IPCTNL_MSG_CT_GET_STATS
	ctStatsEntries = 1 // CTA_STATS_GLOBAL_ENTRIES
	ctStatsMost    = 2 // CTA_STATS_GLOBAL_MAX_ENTRIES
	ctZone         = 18
)

func trackingRequest(message, flags int, family uint8) *nl.NetlinkRequest {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|message, flags)
	req.AddData(&nl.Nfgenmsg{NfgenFamily: family, Version: nl.NFNETLINK_V0})
	return req
}

// conntrackUsage returns how many connections the kernel tracks, and the maximum.
func conntrackUsage() (count, most int, err error) {
	// The answer is marked as one of several, so it ends only with the acknowledgement.
	answers, err := trackingRequest(ctGetStats, unix.NLM_F_ACK, unix.AF_UNSPEC).Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil {
		return 0, 0, fmt.Errorf("connection tracking: %w", err)
	}
	for _, m := range answers {
		err = cmp.Or(err, eachAttribute(m[nl.SizeofNfgenmsg:], func(kind uint16, value []byte) {
			switch {
			case len(value) != 4:
			case kind == ctStatsEntries:
				count = int(binary.BigEndian.Uint32(value))
			case kind == ctStatsMost:
				most = int(binary.BigEndian.Uint32(value))
			}
		}))
	}
	return count, most, err
}

// eachConnection calls fn for each connection that the kernel tracks now.
func eachConnection(containers []netip.Prefix, fn func(*connection)) error {
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		var broken error
		err := trackingRequest(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, family).ExecuteIter(unix.NETLINK_NETFILTER, 0, func(m []byte) bool {
			c := connection{family: family}
			if broken = c.parse(m[nl.SizeofNfgenmsg:], containers); broken == nil {
				fn(&c)
			}
			return broken == nil
		})
		if err = cmp.Or(broken, err); err != nil {
			return fmt.Errorf("connection tracking: %w", err)
		}
	}
	return nil
}

func (c *connection) parse(attributes []byte, containers []netip.Prefix) error {
	var opened, answered tuple
	err := eachAttribute(attributes, func(kind uint16, value []byte) {
		switch kind {
		case nl.CTA_TUPLE_ORIG:
			c.id = appendAttribute(c.id, kind|unix.NLA_F_NESTED, value)
			opened = parseTuple(value)
		case nl.CTA_TUPLE_REPLY:
			answered = parseTuple(value)
		case ctZone:
			c.id = appendAttribute(c.id, kind, value)
		case nl.CTA_TIMEOUT:
			if len(value) == 4 {
				c.timeoutSeconds = binary.BigEndian.Uint32(value)
			}
		}
	})
	c.ends = Connection{opened.src, netip.AddrPortFrom(answered.src, answered.srcPort), opened.protocol}
	c.translated = answered.src != opened.dst
	within := func(a netip.Addr) bool {
		return slices.ContainsFunc(containers, func(p netip.Prefix) bool { return p.Contains(a) })
	}
	switch {
	case within(opened.src):
		c.holder = Holder{Addr: opened.src}
	case within(opened.dst):
		c.holder = Holder{opened.dst, true}
	}
	if !c.holder.Incoming && !within(answered.dst) { // the connection is masqueraded
		c.pool = portPool{answered.protocol, answered.dst, answered.src, answered.srcPort}
	}
	return err
}

// tuple is one direction of a connection.
type tuple struct {
	src, dst netip.Addr
	protocol uint8
	srcPort  uint16
}

func parseTuple(b []byte) (t tuple) {
	part := func(want uint16, fn func(uint16, []byte)) {
		_ = eachAttribute(b, func(kind uint16, value []byte) {
			if kind == want {
				_ = eachAttribute(value, fn)
			}
		})
	}
	part(nl.CTA_TUPLE_IP, func(kind uint16, value []byte) {
		switch a, _ := netip.AddrFromSlice(value); kind {
		case nl.CTA_IP_V4_SRC, nl.CTA_IP_V6_SRC:
			t.src = a
		case nl.CTA_IP_V4_DST, nl.CTA_IP_V6_DST:
			t.dst = a
		}
	})
	part(nl.CTA_TUPLE_PROTO, func(kind uint16, value []byte) {
		switch {
		case kind == nl.CTA_PROTO_NUM && len(value) == 1:
			t.protocol = value[0]
		case kind == nl.CTA_PROTO_SRC_PORT && len(value) == 2:
			t.srcPort = binary.BigEndian.Uint16(value)
		}
	})
	return t
}

// eachAttribute calls fn for each attribute of a message. It removes the flags from the
// kind.
func eachAttribute(b []byte, fn func(kind uint16, value []byte)) error {
	for len(b) >= unix.SizeofNlAttr {
		size := int(binary.NativeEndian.Uint16(b))
		if size < unix.SizeofNlAttr || size > len(b) {
			return fmt.Errorf("an attribute claims %d of %d bytes", size, len(b))
		}
		fn(binary.NativeEndian.Uint16(b[2:])&^(unix.NLA_F_NESTED|unix.NLA_F_NET_BYTEORDER), b[unix.SizeofNlAttr:size])
		b = b[min(len(b), (size+3)&^3):]
	}
	return nil
}

func appendAttribute(b []byte, kind uint16, value []byte) []byte {
	b = binary.NativeEndian.AppendUint16(b, uint16(unix.SizeofNlAttr+len(value)))
	b = binary.NativeEndian.AppendUint16(b, kind)
	b = append(b, value...)
	return append(b, make([]byte, -len(value)&3)...)
}
