package audit

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/verdict/finding"
)

// Limits for the parts of a message.
const (
	maxClientBytes  = 100 // of a path or a DNS name
	maxFindingBytes = 250
	maxFindings     = 6
)

// warningOf returns the event for a notice. a must be the answer for a reader of the pod's namespace. Of the notice it
// takes only the pod, the ports, the reason of the drop, and the names with which that reader has asked.
func warningOf(n *notice, a *varvev1.ExplainTrafficResponse) orchestrator.PodWarning {
	first := finding.DropEvent{What: subjectText(a.Refusal), Direction: "to", Subject: peerText(n, a)}
	peer := n.to
	if n.incoming {
		first.Direction, peer = "from", n.from
	}
	first.Port, first.MorePorts = n.lowestPorts()
	if a.Why.GetFlip().GetAfter() == Denied.String() {
		first.TimeNS = a.Why.Flip.TimeUnixNs
	}
	if a.Refusal != nil {
		first.Example = strconv.QuoteToASCII(clip(a.Refusal.Text, maxClientBytes))
	}
	sentences := []string{finding.Text(first)}
	for _, f := range reasons(n, a) {
		sentences = append(sentences, clip(finding.Printable(finding.Text(withoutValues(f))), maxFindingBytes))
	}
	// The sentences are no part of the ID, since they name the example's pods, port and request.
	id := slices.Concat([]string{n.uid, first.What, first.Direction, peer, n.reason}, causeID(a.Why))
	return orchestrator.PodWarning{
		Pod:     fsm.ParseEndpointRef(n.pod),
		UID:     n.uid,
		ID:      strings.Join(id, " "),
		Message: strings.Join(sentences, " "),
		Advice:  "See: " + commandText(n, a),
	}
}

// withoutValues leaves HTTP rules out of a finding if they have values, which may be tokens. Events are often sent to other systems.
func withoutValues(f finding.Finding) finding.Finding {
	hasValues := func(rules []string) bool { return strings.Contains(strings.Join(rules, ""), "=") }
	if x, ok := f.(finding.Refusal); ok && x.Kind == finding.RequestRefused && hasValues(x.Wanted) {
		x.Wanted = nil
		return x
	}
	if x, ok := f.(finding.SomeRequests); ok && hasValues(x.Wanted) {
		x.Wanted = nil
		return x
	}
	return f
}

// reasons says what drops the connection, and since which change.
func reasons(n *notice, a *varvev1.ExplainTrafficResponse) []finding.Finding {
	if a.Why == nil && n.reason != "" {
		return finding.Of(finding.Drop{Kind: finding.NotPolicy, Reason: n.reason})
	}
	if a.Why == nil {
		return finding.In(finding.Decode(a.Findings...), finding.Failure)
	}
	all := finding.In(finding.Brief(finding.Decode(a.Why.Findings...)), finding.Verdict, finding.Rule, finding.Cause)
	all = all[:min(len(all), maxFindings)]
	if a.Ended.GetAfter() == Allowed.String() {
		all = append(all, finding.AllowedAgain{TimeNS: a.Ended.TimeUnixNs})
	}
	return all
}

// causeID returns the policies that deny a connection, and the changes that have broken it. why may be nil.
func causeID(why *varvev1.WhyResponse) (id []string) {
	for _, s := range why.GetSides() {
		if !s.Allowed {
			id = slices.Concat(id, []string{s.Direction, s.Reason}, s.Rules, s.IsolatedBy)
		}
	}
	for _, f := range why.GetFindings() {
		if f.Kind == string(finding.Caused) {
			id = append(id, fmt.Sprint(f.Revisions))
		}
	}
	return id
}

func subjectText(r *varvev1.TrafficRefusal) string {
	switch r.GetKind() {
	case varvev1.TrafficRefusal_REQUEST:
		return "Denied HTTP requests"
	case varvev1.TrafficRefusal_SERVER_NAME:
		return "Denied TLS connections"
	case varvev1.TrafficRefusal_DNS_NAME:
		return "Refused DNS queries"
	default:
		return "Dropped packets"
	}
}

// peerText names the other end: its workload, or else its address.
func peerText(n *notice, a *varvev1.ExplainTrafficResponse) string {
	switch {
	case n.peerIsPod && n.incoming:
		return n.from
	case n.peerIsPod:
		return n.to
	case n.incoming:
		return fmt.Sprintf("%s (%s)", n.from, a.From)
	}
	return fmt.Sprintf("%s (%s)", word(clip(n.to, maxClientBytes)), a.To)
}

// commandText returns the command that gives the whole answer.
func commandText(n *notice, a *varvev1.ExplainTrafficResponse) string {
	from, to := n.pod, a.To
	if n.incoming {
		from, to = a.From, n.pod
	}
	command := fmt.Sprintf("kubectl varve audit why -n %s --from %s --to %s --port %s", namespaceOf(n.pod), from, to, n.line.newest)
	q := a.Refusal.GetQuestion()
	flags := []struct{ name, value string }{
		{"method", q.GetMethod()}, {"path", q.GetPath()}, {"host", q.GetHost()}, {"server-name", q.GetServerName()}, {"dns-name", q.GetDnsName()},
	}
	var request strings.Builder
	for _, f := range flags {
		if f.value == "" {
			continue
		}
		// People paste the command into a shell, and the client has chosen the value.
		if len(f.value) > maxClientBytes || !dropEventWord.MatchString(f.value) {
			return command
		}
		request.WriteString(" --" + f.name + " " + f.value)
	}
	return command + request.String()
}

// dropEventWord matches what means nothing to a shell or a terminal.
var dropEventWord = regexp.MustCompile(`^[\w/][\w/.:@%+,=-]*$`)

// word quotes a text, unless it is a plain word or the name of a service or node.
func word(text string) string {
	name := strings.TrimPrefix(strings.TrimPrefix(text, "service "), "node ")
	if dropEventWord.MatchString(name) {
		return text
	}
	return strconv.QuoteToASCII(text)
}

func clip(text string, maxBytes int) string {
	if len(text) <= maxBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxBytes], "") + "..."
}
