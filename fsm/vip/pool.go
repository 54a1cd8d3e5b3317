package vip

import (
	"fmt"
	"math/big"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// Range has the addresses from First to Last, both included. They are of one family.
type Range struct{ First, Last netip.Addr }

// RangeOf returns all addresses of a prefix.
func RangeOf(p netip.Prefix) Range {
	first := p.Masked().Addr()
	b := first.AsSlice()
	for i := p.Bits(); i < first.BitLen(); i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	last, _ := netip.AddrFromSlice(b)
	return Range{first, last}
}

func (r Range) String() string {
	if r.First == r.Last {
		return r.First.String()
	}
	return r.First.String() + "-" + r.Last.String()
}

// Contains reports whether the range has an address.
func (r Range) Contains(a netip.Addr) bool { return r.Overlaps(Range{a, a}) }

// Overlaps reports whether two ranges have an address in common.
func (r Range) Overlaps(o Range) bool { return !r.Last.Less(o.First) && !o.Last.Less(r.First) }

// Size returns the number of addresses.
func (r Range) Size() *big.Int {
	n := new(big.Int).SetBytes(r.Last.AsSlice())
	n.Sub(n, new(big.Int).SetBytes(r.First.AsSlice()))
	return n.Add(n, big.NewInt(1))
}

// unusable are the ranges with addresses at which no client can reach a service.
var unusable = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("224.0.0.0/4"),
	netip.MustParsePrefix("255.255.255.255/32"), netip.MustParsePrefix("::/127"), netip.MustParsePrefix("::ffff:0:0/96"),
	netip.MustParsePrefix("fe80::/10"), netip.MustParsePrefix("ff00::/8"),
}

// BlockPath returns the field of a pool's block.
func BlockPath(i int) string { return fmt.Sprintf("spec.blocks[%d]", i) }

// Ranges returns the addresses of a pool, one range for each block. The error is a [FieldError].
func Ranges(pool *eventpb.AddressPool) ([]Range, error) {
	if err := checkCount("spec.blocks", len(pool.GetBlocks()), 0, maxBlocks); err != nil {
		return nil, err
	}
	var out []Range
	for i, b := range pool.GetBlocks() {
		path := BlockPath(i)
		r, err := blockRange(path, b, pool.SkipFirstLast)
		if err != nil {
			return nil, err
		}
		for _, p := range unusable {
			if r.Overlaps(RangeOf(p)) {
				return nil, Errorf(path, "%s overlaps %s; choose unicast addresses that other hosts can reach", r, p)
			}
		}
		if j := slices.IndexFunc(out, r.Overlaps); j >= 0 {
			return nil, Errorf(path, "%s overlaps %s of %s; join the two blocks", r, out[j], BlockPath(j))
		}
		out = append(out, r)
	}
	return out, nil
}

func blockRange(path string, b *eventpb.AddressBlock, skipFirstLast bool) (Range, error) {
	if (b.Cidr == "") == (b.Start == "") || (b.Cidr != "" && b.Stop != "") {
		return Range{}, Errorf(path, "give either cidr, or start and stop")
	}
	if b.Cidr != "" {
		p, err := netip.ParsePrefix(b.Cidr)
		if err != nil {
			return Range{}, Errorf(path+".cidr", "%.80q: want a range such as 192.0.2.0/24", b.Cidr)
		}
		r := RangeOf(p)
		if skipFirstLast && p.Addr().BitLen()-p.Bits() > 1 {
			r = Range{r.First.Next(), r.Last.Prev()}
		}
		return r, nil
	}
	first, err := parseAddr(path+".start", b.Start)
	if err != nil || b.Stop == "" {
		return Range{first, first}, err
	}
	last, err := parseAddr(path+".stop", b.Stop)
	if err == nil && (last.Less(first) || first.Is4() != last.Is4()) {
		err = Errorf(path+".stop", "%s: want an address of the same family as start, and not below %s", last, first)
	}
	return Range{first, last}, err
}

func parseAddr(path, text string) (netip.Addr, error) {
	a, err := netip.ParseAddr(text)
	if err != nil || a.Zone() != "" {
		return a, Errorf(path, "%.80q: want an address such as 192.0.2.1", text)
	}
	return a, nil
}
