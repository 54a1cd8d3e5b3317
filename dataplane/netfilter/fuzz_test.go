package netfilter

import (
	"bytes"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink/nl"
)

// A connection of conntrack is charged only to a container's address, and its id is a list of attributes for the kernel.
func FuzzConnection(f *testing.F) {
	direction := func(kind uint16, src, dst []byte) []byte {
		addresses := appendAttribute(appendAttribute(nil, nl.CTA_IP_V4_SRC, src), nl.CTA_IP_V4_DST, dst)
		ports := appendAttribute(appendAttribute(nil, nl.CTA_PROTO_NUM, []byte{6}), nl.CTA_PROTO_SRC_PORT, []byte{0, 80})
		return appendAttribute(nil, kind, appendAttribute(appendAttribute(nil, nl.CTA_TUPLE_IP, addresses), nl.CTA_TUPLE_PROTO, ports))
	}
	f.Add(slices.Concat(
		direction(nl.CTA_TUPLE_ORIG, []byte{10, 0, 0, 1}, []byte{192, 0, 2, 1}),
		direction(nl.CTA_TUPLE_REPLY, []byte{192, 0, 2, 1}, []byte{192, 0, 2, 2}),
		appendAttribute(nil, nl.CTA_TIMEOUT, []byte{0, 0, 0, 9}),
		appendAttribute(nil, ctZone, []byte{0, 1}),
	))
	containers := netip.MustParsePrefix("10.0.0.0/24")
	f.Fuzz(func(t *testing.T, attributes []byte) {
		var c, again connection
		if c.parse(attributes, []netip.Prefix{containers}) != nil {
			return
		}
		if c.holder.Addr.IsValid() && !containers.Contains(c.holder.Addr) {
			t.Errorf("%v holds the connection", c.holder)
		}
		if err := again.parse(c.id, []netip.Prefix{containers}); err != nil || again.holder != c.holder || !bytes.Equal(again.id, c.id) {
			t.Errorf("the id of %+v is that of %+v, %v", c, again, err)
		}
	})
}

// The attributes of a message survive a round trip, and together they are no longer than the message.
func FuzzAttributes(f *testing.F) {
	f.Add(appendAttribute(appendAttribute(nil, ctStatsEntries, []byte{0, 0, 1, 0}), ctStatsMost, []byte{0, 4, 0, 0}))
	f.Add(appendAttribute(nil, nl.CTA_TUPLE_ORIG|nl.NLA_F_NESTED, appendAttribute(nil, nl.CTA_PROTO_NUM, []byte{6})))
	rewrite := func(message []byte) (out []byte, err error) {
		err = eachAttribute(message, func(kind uint16, value []byte) { out = appendAttribute(out, kind, value) })
		return out, err
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		written, err := rewrite(slices.Clip(message))
		const padding = 3 // the last attribute may lack it, or be followed by less than a header
		if len(written) > len(message)+padding || (err == nil && len(written) < len(message)-padding) {
			t.Errorf("%d bytes become %d", len(message), len(written))
		}
		if again, err := rewrite(written); err != nil || !bytes.Equal(again, written) {
			t.Errorf("%x becomes %x, %v", written, again, err)
		}
	})
}
