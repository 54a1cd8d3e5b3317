package flows

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/kit/workload"
)

// Varies is a set of things that differ among the flows of a summary's row.
type Varies uint8

// The numbers are stored in files, so they must never change.
const (
	// VariesSrc and VariesDst mean several pods of one [workload.OfPod] if that end has a name, and else outside addresses.
	VariesSrc Varies = 1 << iota
	VariesDst
	VariesPort
	VariesPathIDs // only the segments of the path that are numbers, UUIDs or hashes
	VariesPath
	VariesHost  // [Request.Host]
	VariesNames // [Flow.DstNames]
)

// Spread says how far the flows of a summary's row differ from its Key. The zero Spread means not at all.
type Spread struct {
	Varies Varies
	// SrcBits and DstBits are the leading bits that all addresses share. They are 0 unless that end varies.
	SrcBits, DstBits uint8
	// FirstPort and LastPort are 0 unless the port varies.
	FirstPort, LastPort uint16
}

// SrcRange returns a CIDR that has all sources of the flow.
func (f *Flow) SrcRange() netip.Prefix {
	return rangeOf(f.Src, f.Spread.SrcBits, f.Spread.Varies&VariesSrc != 0)
}

// DstRange returns a CIDR that has all destinations of the flow.
func (f *Flow) DstRange() netip.Prefix {
	return rangeOf(f.Dst, f.Spread.DstBits, f.Spread.Varies&VariesDst != 0)
}

func rangeOf(a netip.Addr, bits uint8, varies bool) netip.Prefix {
	if !varies {
		return netip.PrefixFrom(a, a.BitLen())
	}
	return netip.PrefixFrom(a, int(bits)).Masked()
}

// Ports returns the lowest and the highest port of the flow.
func (f *Flow) Ports() (first, last uint16) {
	if f.Spread.Varies&VariesPort == 0 {
		return f.Port, f.Port
	}
	return f.Spread.FirstPort, f.Spread.LastPort
}

// PathPattern returns the path of the request, with a star for what varies: "/orders/*/items", or "*".
func (f *Flow) PathPattern() string {
	switch {
	case f.Spread.Varies&VariesPath != 0:
		return "*"
	case f.Spread.Varies&VariesPathIDs != 0:
		return replaceIDs(f.Request.Path, "*")
	}
	return f.Request.Path
}

// RequestPattern returns the request, with a star for what varies in its path and its host.
func (f *Flow) RequestPattern() Request {
	r := f.Request
	r.Path = f.PathPattern()
	if f.Spread.Varies&VariesHost != 0 {
		r.Host = "*"
	}
	return r
}

func replaceIDs(path, by string) string {
	segments := strings.Split(path, "/")
	for i, s := range segments {
		if isID(s) {
			segments[i] = by
		}
	}
	return strings.Join(segments, "/")
}

// join adds another flow to a row. The one that came first is the example.
func (f *Flow) join(other *Flow) {
	sum, second := *f, other
	earlier := other.FirstRevision < f.FirstRevision || (other.FirstRevision == f.FirstRevision && other.FirstNS < f.FirstNS)
	if f.isLate() || (earlier && !other.isLate()) {
		sum, second = *other, f
	}
	sum.Spread = spreadOf(f, other)
	sum.Replies.Add(&second.Replies)
	sum.Volume.Add(second.Volume)
	if !second.isLate() || sum.isTransfer() {
		sum.FirstNS, sum.LastNS = min(f.FirstNS, other.FirstNS), max(f.LastNS, other.LastNS)
		sum.LastRevision = max(f.LastRevision, other.LastRevision)
		sum.Count, sum.LatencyNS = f.Count+other.Count, f.LatencyNS+other.LatencyNS
	}
	*f = sum
}

// spreadOf returns the spread of a row with two flows.
func spreadOf(a, b *Flow) Spread {
	s := Spread{Varies: a.Spread.Varies | b.Spread.Varies}
	varies := func(what Varies, differs bool) bool {
		if differs {
			s.Varies |= what
		}
		return s.Varies&what != 0
	}
	if varies(VariesSrc, a.Src != b.Src || a.SrcName != b.SrcName) {
		s.SrcBits = sharedBits(a.SrcRange(), b.SrcRange())
	}
	if varies(VariesDst, a.Dst != b.Dst || a.DstName != b.DstName) {
		s.DstBits = sharedBits(a.DstRange(), b.DstRange())
	}
	if varies(VariesPort, a.Port != b.Port) {
		firstA, lastA := a.Ports()
		firstB, lastB := b.Ports()
		s.FirstPort, s.LastPort = min(firstA, firstB), max(lastA, lastB)
	}
	if varies(VariesPathIDs, a.Request.Path != b.Request.Path) {
		varies(VariesPath, replaceIDs(a.Request.Path, "0") != replaceIDs(b.Request.Path, "0"))
	}
	varies(VariesHost, a.Request.Host != b.Request.Host)
	varies(VariesNames, !slices.Equal(a.DstNames, b.DstNames))
	return s
}

// sharedBits returns the length of the smallest CIDR that has two others.
func sharedBits(a, b netip.Prefix) uint8 {
	bits := max(0, min(a.Bits(), b.Bits()))
	for bits > 0 && !netip.PrefixFrom(a.Addr(), bits).Contains(b.Addr()) {
		bits--
	}
	return uint8(bits)
}

// rowKey is equal for the flows that a summary joins without a loss.
type rowKey struct {
	countKey
	spread Spread
	// Transfers keep rows of their own. So they have their own times and pods, and change no row that a replay reads.
	transfer bool
}

func (f *Flow) rowKey() rowKey {
	k := rowKey{f.countKey(), f.Spread, f.isTransfer()}
	if f.Context != 0 && f.SrcName != "" {
		k.Src, k.SrcName = masked(f.Src, 0), workload.NameOf(f.SrcName)
		k.spread.Varies, k.spread.SrcBits = k.spread.Varies&^VariesSrc, 0
	}
	fails := f.Replies.Failed().Count+f.Replies.Stalled.Count > 0
	if f.Context != 0 && f.DstName != "" && !fails { // a backend that fails keeps its name
		k.Dst, k.DstName = masked(f.Dst, 0), workload.NameOf(f.DstName)
		k.spread.Varies, k.spread.DstBits = k.spread.Varies&^VariesDst, 0
	}
	return k
}

func masked(a netip.Addr, bits int) netip.Addr { return netip.PrefixFrom(a, bits).Masked().Addr() }
