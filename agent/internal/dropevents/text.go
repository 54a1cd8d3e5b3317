package dropevents

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/orchestrator"
	"github.com/varve-net/varve/internal/phrase"
	"github.com/varve-net/varve/verdict"
)

// Limits for the parts of a message.
const (
	maxClientBytes = 100 // of a path or a DNS name
	maxDetailBytes = 250 // of an explanation or a change
	maxPolicies    = 3
	maxChanges     = 2
)

// warningOf returns the event for a notice. a must be the answer for a reader of the pod's namespace. Of the notice it
// takes only the pod, the ports, the reason of the drop, and the names with which that reader has asked.
func warningOf(n *notice, a *varvev1.ExplainTrafficResponse) orchestrator.PodWarning {
	way, peer := "to", n.to
	if n.incoming {
		way, peer = "from", n.from
	}
	sentences := []string{fmt.Sprintf("%s %s %s on %s.", subjectText(a.Refusal), way, peerText(n, a), n.portsText())}
	if a.Refusal != nil {
		sentences = append(sentences, "Example: "+strconv.QuoteToASCII(clip(a.Refusal.Text, maxClientBytes))+".")
	}
	sentences = append(sentences, causeText(n, a))
	if n.line.backend && !n.broken && a.Why != nil { // the answer is about the pods
		sentences = append(sentences, "It is not known to have worked on this port. A Service's target port may have changed: ask with --to service:NAMESPACE/NAME.")
	}
	if a.Ended.GetAfter() == audit.Allowed.String() {
		sentences = append(sentences, "It is allowed again since "+timeText(a.Ended.TimeUnixNs)+".")
	}
	// The explanation is no part of the ID, since it names the example's pods and request.
	id := slices.Concat([]string{n.uid, subjectText(a.Refusal), way, peer, n.reason}, denials(a.Why), changes(a.Why))
	return orchestrator.PodWarning{
		Pod:     fsm.ParseEndpointRef(n.pod),
		UID:     n.uid,
		ID:      strings.Join(id, " "),
		Message: strings.Join(sentences, " "),
		Advice:  "See: " + commandText(n, a),
	}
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

// causeText says what drops the connection, and since which change.
func causeText(n *notice, a *varvev1.ExplainTrafficResponse) string {
	why := a.Why
	if why == nil && n.reason != "" {
		return "No policy causes that. Reason: " + n.reason + "."
	}
	if why == nil {
		return clip(a.Problem, maxDetailBytes)
	}
	denied := denials(why)
	sentences := slices.Concat(denied, changes(why))
	if len(denied) == 0 || why.Reason != string(verdict.ResultPolicy) {
		reason := cmp.Or(why.Explanation, "Reason: "+why.Reason+".")
		sentences = append(sentences, clip(reason, maxDetailBytes))
	}
	return strings.Join(sentences, " ")
}

// denials returns a sentence with the policies of each direction that denies a connection. why may be nil.
func denials(why *varvev1.WhyResponse) (sentences []string) {
	for _, s := range why.GetSides() {
		switch {
		case s.Allowed:
		case len(s.Rules) > 0:
			sentences = append(sentences, fmt.Sprintf("Denied at %s by %s.", s.Direction, policiesText(s.Rules)))
		case len(s.IsolatedBy) > 0:
			sentences = append(sentences, fmt.Sprintf("No %s rule of %s allows it.", s.Direction, policiesText(s.IsolatedBy)))
		default:
			sentences = append(sentences, fmt.Sprintf("Denied at %s: %s.", s.Direction, s.Reason))
		}
	}
	return sentences
}

// changes returns a sentence for each of the first changes that keep a connection from working. why may be nil.
func changes(why *varvev1.WhyResponse) (sentences []string) {
	causes := why.GetDiagnosis().GetCauses()
	flip := why.GetFlip()
	if len(causes) == 0 && flip.GetBefore() == audit.Allowed.String() && flip.Event != nil {
		causes = []*varvev1.AuditEvent{flip.Event}
	}
	for _, e := range causes[:min(len(causes), maxChanges)] {
		sentences = append(sentences, changeText(e))
	}
	return sentences
}

func policiesText(names []string) string {
	return phrase.List(slices.Compact(slices.Sorted(slices.Values(names))), maxPolicies)
}

func changeText(e *varvev1.AuditEvent) string {
	if e.TimeUnixNs == 0 {
		return fmt.Sprintf("Cause: revision %d, which the log no longer has.", e.Revision)
	}
	text := fmt.Sprintf("Cause: %s at %s", strings.TrimSpace(e.Kind+" "+clip(e.Stream, maxDetailBytes)), timeText(e.TimeUnixNs))
	if e.Actor != "" {
		text += " by " + word(clip(e.Actor, maxClientBytes))
	}
	return fmt.Sprintf("%s (revision %d).", text, e.Revision)
}

func timeText(unixNS int64) string { return time.Unix(0, unixNS).UTC().Format(time.RFC3339) }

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
		if len(f.value) > maxClientBytes || !plainWord.MatchString(f.value) {
			return command
		}
		request.WriteString(" --" + f.name + " " + f.value)
	}
	return command + request.String()
}

// plainWord matches what means nothing to a shell or a terminal.
var plainWord = regexp.MustCompile(`^[\w/][\w/.:@%+,=-]*$`)

// word quotes a text, unless it is a plain word or the name of a service or node.
func word(text string) string {
	name := strings.TrimPrefix(strings.TrimPrefix(text, "service "), "node ")
	if plainWord.MatchString(name) {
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
