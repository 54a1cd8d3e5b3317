package render

import (
	"fmt"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// AddCounts adds a line with the number of rows for each table of the state.
func AddCounts(g *output.Grid, r *varvev1.AuditAtResponse) {
	for _, t := range r.State {
		if t.RemoteCount > 0 {
			g.Add("  "+t.Name, fmt.Sprintf("%d, and %d of other clusters", t.Count, t.RemoteCount))
		} else {
			g.Add("  "+t.Name, human.Number(t.Count))
		}
	}
}

// StillOpen is shown if the log has no expiry yet: the address is open until an event says that it is closed.
const StillOpen = "later"

// KindNames returns the names of all kinds of events.
func KindNames() []string {
	var out []string
	for _, k := range log.Kinds() {
		out = append(out, k.String())
	}
	return out
}

// ShowNodes prints a table of nodes.
func ShowNodes(out *output.Printer, nodes []*varvev1.Node) {
	g := output.NewGrid("NAME", "ROLE", "HEALTH", "REVISION", "LAG", "AGE", "ENDPOINTS", "ADDRESS", "VERSION", "ENDPOINT RANGES").
		Optional("ENDPOINT RANGES", "VERSION", "REVISION", "LAG")
	for _, n := range nodes {
		role, health, revision, lag, age, address, version := "joined", "-", "-", "-", "-", strings.Join(n.Addresses, " "), "-"
		switch {
		case n.Left:
			role = out.Colors.Dim.Sprint("left")
		case n.Now != nil:
			role, health, lag, address, version = n.Now.Role, HealthOf(out, n.Now), human.Number(n.Now.Lag), n.Now.Address, n.Now.Version
			if n.Now.Revision > 0 {
				revision = human.Number(n.Now.Revision)
			}
			if n.Now.JoinedUnixNs > 0 {
				age = AgeOf(out.Now().Sub(time.Unix(0, n.Now.JoinedUnixNs)))
			}
		}
		g.Add(n.Name, role, health, revision, lag, age, human.Number(n.Endpoints),
			human.OrDash(address), human.OrDash(version), human.OrDash(strings.Join(n.EndpointCidrs, " ")))
	}
	out.PrintGrid(g, "no nodes")
}

// AgeOf formats a duration in days, hours, minutes or seconds, without the rest.
func AgeOf(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d >= 2*day:
		return fmt.Sprintf("%dd", d/day)
	case d >= 2*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return fmt.Sprintf("%ds", max(d, 0)/time.Second)
}

// HealthOf returns a word for a node's health.
func HealthOf(out *output.Printer, n *varvev1.ClusterNode) string {
	switch {
	case n.Silent:
		return out.Colors.Bad.Sprint("silent")
	case len(n.Problems) > 0:
		return out.Colors.Bad.Sprint("unwell")
	case n.HeardUnixNs == 0: // the node has just joined, or there is a new leader
		return "-"
	}
	return out.Colors.Good.Sprint("well")
}

// RuleCount returns how many rules the specs of a policy have.
func RuleCount(specs []*eventpb.PolicySpec) int {
	n := 0
	for _, s := range specs {
		n += len(s.Ingress) + len(s.Egress) + len(s.IngressDeny) + len(s.EgressDeny)
	}
	return n
}

// DiffLine returns a line of a unified diff in its colour.
func DiffLine(out *output.Printer, line string) string {
	line = human.Printable(line)
	switch {
	case strings.HasPrefix(line, "+"):
		return out.Colors.Good.Sprint(line)
	case strings.HasPrefix(line, "-"):
		return out.Colors.Bad.Sprint(line)
	}
	return line
}
