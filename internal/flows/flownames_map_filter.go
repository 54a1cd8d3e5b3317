package flows

import (
	"cmp"
	"context"
	"net/netip"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
)

// NameFilter selects the flows of one node's record by the names that the page's map gives their ends.
type NameFilter struct {
	want  *varvev1.MapFilter
	node  string
	names *Names
}

// Filter returns the filter for a period of a node's record, or nil if want is nil. It has the names of the map.
func (n *Namer) Filter(ctx context.Context, want *varvev1.MapFilter, node string, fromNS, toNS int64) (*NameFilter, error) {
	if want == nil {
		return nil, nil
	}
	var views []fsm.View
	for _, ns := range []int64{toNS, fromNS} {
		if revision, err := n.States.RevisionAt(ctx, ns); err == nil {
			if view, err := n.Past.View(ctx, revision); err == nil {
				views = append(views, view)
			}
		}
	}
	names, err := n.Names(ctx, node, fromNS, views...)
	return &NameFilter{want: want, node: node, names: names}, err
}

// Match returns the names of a flow's ends, and whether the filter keeps it. A nil filter keeps all, and gives no names.
func (m *NameFilter) Match(f *Flow) (from, to string, ok bool) {
	if m == nil {
		return "", "", true
	}
	source, destination := m.names.RowEnds(f)
	from, to = source.Name, destination.Name
	hasParty := isParty(from, m.want.Party) || isParty(to, m.want.Party)
	rightParties := isParty(from, m.want.From) && isParty(to, m.want.To) && hasParty
	if !rightParties || !hasPart(m.want.Node, func() string { return m.node }) {
		return from, to, false
	}
	rightEnds := hasEnd(m.want.Source, cmp.Or(f.SrcName, from), f.SrcRange(), f.Spread.Varies&VariesSrc != 0) &&
		hasEnd(m.want.Destination, cmp.Or(f.DstName, to), f.DstRange(), f.Spread.Varies&VariesDst != 0)
	return from, to, rightEnds && m.mayHaveText(f)
}

// mayHaveText reports whether a flow has the wanted text, or stands for several requests.
func (m *NameFilter) mayHaveText(f *Flow) bool {
	return f.Spread.Varies&(VariesPath|VariesPathIDs|VariesHost) != 0 || hasPart(m.want.Text, func() string {
		text := f.Request.String() + " " + f.Request.Method + " " + f.Request.Path // the table shows no host
		if f.Verdict != Forwarded {
			text += " " + f.Reason.String()
		}
		if f.Untracked {
			text += " (no conntrack entry)"
		}
		return text
	})
}

// hasEnd is [hasPart] for an end of a flow. One that varies also matches each pod and address that it may have.
func hasEnd(part, name string, addresses netip.Prefix, varies bool) bool {
	if !varies {
		return hasPart(part, func() string { return name + " " + addresses.Addr().String() })
	}
	addr, _ := netip.ParseAddr(strings.TrimSpace(part)) // no CIDR contains an invalid one
	return addresses.Contains(addr) || hasPart(workload.NameOf(part), func() string { return name + " " + addresses.String() })
}

// isParty reports whether want is empty, the name, or its namespace with a slash.
func isParty(name, want string) bool {
	inNamespace := strings.HasSuffix(want, "/") && strings.HasPrefix(name, want)
	return want == "" || name == want || inNamespace
}

// hasPart reports whether a text contains part, in any case. It makes the text only if part is not empty.
func hasPart(part string, text func() string) bool {
	return part == "" || strings.Contains(strings.ToLower(text()), strings.ToLower(strings.TrimSpace(part)))
}
