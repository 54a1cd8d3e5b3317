package flows

import (
	"fmt"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
)

// dnsText describes a DNS question and its answer: "dns A api.example.com: NOERROR in 3ms". The proxy has escaped
// control codes in the name.
func dnsText(out *output.Printer, q *varvev1.FlowQuestion) string {
	text := fmt.Sprintf("dns %s %s: %s", q.Type, human.OrDash(q.Name), q.Rcode) +
		out.Colors.Dim.Sprintf(" in %s", human.Duration(time.Duration(q.LatencyNs)))
	if q.Problem != "" {
		text += " (" + q.Problem + ")"
	}
	return text
}

// dnsEventLine formats an event of the type dns, without its time.
func dnsEventLine(out *output.Printer, e *varvev1.DatapathEvent) string {
	verdict := out.Colors.Good.Sprintf("%-8s", "allow")
	if e.Reason != "" {
		verdict = out.Colors.Bad.Sprintf("%-8s", "drop")
	}
	line := fmt.Sprintf("%s %-30s %s -> %s %s",
		verdict, "question, "+e.Direction, endpointText(out, e.SourceName, e.Source, e.SourcePort, e.Protocol),
		endpointText(out, e.DestinationName, e.Destination, e.DestinationPort, e.Protocol), dnsText(out, e.Dns))
	if rules := render.RuleList(e.Rules, e.Revisions); rules != "" {
		line += out.Colors.Dim.Sprint(" by ") + rules
	}
	return line
}
