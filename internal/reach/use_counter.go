package reach

import (
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
)

// counter counts the flows of one record for some rows.
type counter struct {
	// rows has the rows by the workloads of their client and server. "" stands for any other peer.
	rows map[[2]string][]countedRow
	uses uses
}

type countedRow struct {
	*varvev1.ReachRow
	index int
	// link is equal for rows with the same peers and way. A flow counts for only one of them.
	link int
	// isOther reports whether the end that is no workload is that of a flow; nil if there is none.
	isOther func(flowEnd) bool
}

// flowEnd is an end of a flow that is no pod.
type flowEnd struct {
	identity  uint32
	addresses netip.Prefix // more than one in a summary
	names     []string
}

// newCounter returns a counter for rows that are sorted by their link. The View has the addresses of nodes.
func newCounter(view fsm.View, rows []*varvev1.ReachRow) (*counter, error) {
	c := &counter{rows: map[[2]string][]countedRow{}, uses: newUses(len(rows))}
	link := 0
	for i, r := range rows {
		if i > 0 && !isSameLink(rows[i-1], r) {
			link++
		}
		row, key := countedRow{ReachRow: r, index: i, link: link}, [2]string{}
		for end, p := range []*varvev1.ReachPeer{r.From, r.To} {
			if timeline.PeerKind(p.GetKind()) == timeline.Workload {
				key[end] = p.Name
				continue
			}
			isOther, err := matcherOf(view, p)
			if err != nil {
				return nil, err
			}
			row.isOther = isOther
		}
		c.rows[key] = append(c.rows[key], row)
	}
	return c, nil
}

func isSameLink(a, b *varvev1.ReachRow) bool {
	return proto.Equal(a.From, b.From) && proto.Equal(a.To, b.To) && proto.Equal(a.Via, b.Via)
}

// matcherOf returns the test for a peer that is no workload.
func matcherOf(view fsm.View, p *varvev1.ReachPeer) (func(flowEnd) bool, error) {
	switch timeline.PeerKind(p.GetKind()) {
	case timeline.OwnNode:
		return func(e flowEnd) bool { return e.identity == abi.IdentityHost }, nil
	case timeline.OtherNodes:
		return flowEnd.isOtherNode, nil
	case timeline.Node:
		n, known := view.Node(strings.TrimPrefix(p.Name, "node:"))
		return func(e flowEnd) bool {
			return known && e.isOtherNode() && slices.ContainsFunc(n.Addresses, e.addresses.Contains)
		}, nil
	case timeline.DNSName:
		pattern, err := policy.ParseFQDN("", p.Name)
		return func(e flowEnd) bool { return slices.ContainsFunc(e.names, pattern.Matches) }, err
	}
	var ranges []netip.Prefix
	for _, text := range append([]string{p.GetName()}, p.GetExcept()...) {
		r, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, err
		}
		ranges = append(ranges, r)
	}
	return func(e flowEnd) bool {
		isNode := e.identity == abi.IdentityHost || e.isOtherNode()
		return !isNode && ranges[0].Overlaps(e.addresses) && !slices.ContainsFunc(ranges[1:], e.isWithin)
	}, nil
}

func (e flowEnd) isOtherNode() bool {
	return e.identity == abi.IdentityRemoteNode || e.identity == abi.IdentityKubeAPIServer
}

func (e flowEnd) isWithin(p netip.Prefix) bool {
	return p.Bits() <= e.addresses.Bits() && p.Contains(e.addresses.Addr())
}

// add counts a flow. It never fails.
func (c *counter) add(f *flows.Flow) error {
	isConnection := f.Verdict != flows.Dropped && f.Request.Protocol == "" // that of a request is a flow of its own
	if !isConnection || f.Count == 0 {
		return nil
	}
	for _, from := range namesOf(f.SrcName) {
		for _, to := range namesOf(f.DstName) {
			c.addTo(c.rows[[2]string{from, to}], f)
		}
	}
	return nil
}

// namesOf returns the names under which rows may have a pod.
func namesOf(pod string) []string { return slices.Compact([]string{pod, workload.NameOf(pod)}) }

func (c *counter) addTo(rows []countedRow, f *flows.Flow) {
	counted := -1 // the last link that has got the flow's count
	for _, r := range rows {
		if !r.hasPorts(f) || !r.hasPeer(f) || !r.hasTime(f) {
			continue
		}
		u := use{firstNS: f.FirstNS, lastNS: f.LastNS}
		switch {
		case r.link == counted:
		case f.CountedElsewhere():
			u.alsoElsewhere = f.Count
		default:
			u.connections = f.Count
		}
		counted = r.link
		c.uses[r.index].add(u)
	}
}

func (r countedRow) hasPorts(f *flows.Flow) bool {
	first, last := f.Ports()
	ports := timeline.PortRange(f.Protocol, first, last)
	return slices.ContainsFunc(r.PortRanges, func(p *varvev1.ReachPorts) bool {
		return ports.Overlaps(timeline.PortRange(uint8(p.Protocol), uint16(p.First), uint16(p.Last)))
	})
}

func (r countedRow) hasPeer(f *flows.Flow) bool {
	switch {
	case r.isOther == nil:
		return true
	case f.DstName == "":
		return r.isOther(flowEnd{f.DstIdentity, f.DstRange(), f.DstNames})
	}
	// The server's node mostly does not know what a client outside has dialled. Then the flow counts for each way.
	hasOtherWay := r.Via != nil && f.Dialled.Service != "" && f.Dialled.Service != r.Via.Service
	return !hasOtherWay && r.isOther(flowEnd{identity: f.SrcIdentity, addresses: f.SrcRange()})
}

// hasTime reports whether the row was open by the log's time, or at the revisions that the node had in force. That may be an older one.
func (r countedRow) hasTime(f *flows.Flow) bool {
	atRevision := r.Opened.GetRevision() <= uint64(f.LastRevision) && (r.Closed == nil || uint64(f.FirstRevision) < r.Closed.Revision)
	return atRevision || wasOpen(r.ReachRow, f.FirstNS, f.LastNS)
}
