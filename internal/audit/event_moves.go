package audit

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// movesText describes the first moves of an event.
func movesText(p *eventpb.AddressesMoved) string {
	const most = 3
	var parts []string
	for _, m := range p.Moves[:min(len(p.Moves), most)] {
		what := fmt.Sprintf("%d addresses", len(m.Addresses))
		if len(m.Addresses) == 1 {
			a, _ := netip.AddrFromSlice(m.Addresses[0])
			what = a.String()
		}
		parts = append(parts, fmt.Sprintf("%s to %s (%s)", what, cmp.Or(m.Node, "no node"), m.Reason))
	}
	if len(p.Moves) > most {
		parts = append(parts, "more")
	}
	return "moves " + strings.Join(parts, ", ")
}

// assessmentText says what the leader has found out about a node.
func assessmentText(p *eventpb.NodeAssessed) string {
	var parts []string
	if p.Dead {
		parts = append(parts, "is dead, so its backends get no new connections")
	}
	if p.Leaving {
		parts = append(parts, "hands its addresses over")
	}
	if p.NoSession {
		parts = append(parts, "has no known BGP session")
	}
	if len(p.Stale) > 0 {
		parts = append(parts, fmt.Sprintf("must stop announcing %d of its prefixes (it %s)", len(p.Stale), p.StaleReason))
	}
	if p.Wrong != "" {
		parts = append(parts, "keeps an address although it "+p.Wrong)
	}
	return fmt.Sprintf("finds that node %s %s", p.Name, cmp.Or(strings.Join(parts, ", "), "is well again"))
}
