package evidence

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/phrase"
	"github.com/varve-net/varve/internal/view/recorded"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// Finding says what has happened to the last connections. The words are part of the API, which explains them.
type Finding string

// Findings.
const (
	None        Finding = "none"
	Answered    Finding = "answered"
	Dropped     Finding = "dropped"
	Refused     Finding = "refused"
	Stranger    Finding = "stranger"
	Unreachable Finding = "unreachable"
	Unanswered  Finding = "unanswered"
	DNS         Finding = "dns"
	OldAddress  Finding = "old-address"
)

// Report is the evidence for a question. [varvev1.AuditEvidence] explains the fields.
type Report struct {
	Finding Finding
	// Problem says where connections end, or how they contradict the verdict. It continues the word "But". Counts says what was recorded.
	Problem, Counts    string
	Failing, Disagrees bool
	FromNS, ToNS       int64
	Backends           []Backend
	Worked             flows.Tally
	Incomplete         []string
	// FailedNS is the time of the last failure, and Failed its server, if that is an endpoint.
	FailedNS int64
	Failed   *fsm.Endpoint

	wrong []server
}

// Backend has the connections to one server.
type Backend struct {
	Name, Node                             string
	Address                                netip.AddrPort
	Answered, Refused, Unanswered, Dropped flows.Tally
	Failing, Former                        bool
}

// Text returns all in sentences.
func (r *Report) Text() string {
	parts := append([]string{r.Counts}, r.Incomplete...)
	if r.Problem != "" {
		parts = slices.Insert(parts, 0, "But "+r.Problem)
	}
	return strings.Join(parts, " ")
}

// HasWrongServer reports whether a server fails whose workload has never answered on that port.
func (r *Report) HasWrongServer() bool { return len(r.wrong) > 0 }

// IsWrongServer reports whether the server of an answer is such a one, or of the same workload.
func (r *Report) IsWrongServer(a *verdict.Answer) bool {
	return slices.Contains(r.wrong, serverOf(a.To, a.Port).workload())
}

// Report compares the connections with the verdict.
func (s *Seen) Report() *Report {
	r := &Report{FromNS: s.q.UntilNS - int64(s.counted.length), ToNS: s.q.UntilNS, Worked: s.Worked()}
	failures := s.failures()
	s.addCounts(r, failures)
	s.addIncomplete(r)
	for _, f := range slices.Backward(failures) {
		r.Finding, r.Problem = s.explain(f)
		r.Failing, r.FailedNS, r.Failed = true, f.last.LastNS, f.endpoint
		r.Disagrees = f.finding == Dropped && f.reason.ByPolicy()
		if r.Finding != Dropped && r.Finding != Unreachable && !s.hasAnswered(f.server) {
			r.wrong = append(r.wrong, f.server.workload())
		}
	}
	if others := len(failures) - 1; others > 0 {
		r.Problem += fmt.Sprintf(" Connections fail at %s too.", phrase.Count(others, "other backend"))
	}
	if passed, ok := s.passedAnyway(); ok {
		r.Disagrees = true
		r.Problem = fmt.Sprintf("the packets disagree with the verdict: %s has answered a connection at %s.", serverText(passed.Pod, passed.Server), timeText(passed.Answered.LastNS))
		if !recorded.Log(s.q.View) {
			r.Problem += fmt.Sprintf(" A node may not enforce the log; see `varve status` on %s.", nodesText(s.Nodes()))
		}
	}
	if from, to := s.unreached(); from != "" && !r.Failing && s.q.Answer.Allowed() {
		r.Finding, r.Failing = Unreachable, true
		r.Problem = fmt.Sprintf("the nodes %s and %s do not reach each other: their probes are lost. See `varve status` on %[1]s.", from, to)
	}
	return r
}

// explain says where the connections to a server end.
func (s *Seen) explain(f failure) (Finding, string) {
	to, when := serverText(f.server.pod, f.at), timeText(f.last.LastNS)
	crosses := f.endpoint != nil && f.endpoint.Cluster() == "" && f.node != "" && f.node != f.endpoint.Node
	// An ICMP error for a datagram may come from a router.
	lost := crosses && !f.arrived && (f.finding == Unanswered || f.finding == Refused && s.q.Answer.Protocol == policy.ProtoUDP)
	switch {
	case f.finding == Dropped && f.reason.ByPolicy() && f.node == recorded.Node:
		return Dropped, fmt.Sprintf("the packets disagree with the verdict: the cluster's CNI has dropped them at %s, for a policy.", when)
	case f.finding == Dropped && f.reason.ByPolicy():
		return Dropped, fmt.Sprintf("the packets disagree with the verdict: node %s has dropped them at %s (%s). "+
			"It may be locked down, or not enforce the log; see `varve status` there.", f.node, when, f.reason)
	case f.finding == Dropped:
		return Dropped, fmt.Sprintf("node %s has dropped the packets to %s at %s, for this reason: %s.", f.node, to, when, f.reason)
	case lost:
		return s.explainLoss(f, fmt.Sprintf("The last connection to %s has left node %s at %s, and got no reply.", to, f.node, when))
	case s.isStranger(f):
		return Stranger, fmt.Sprintf("one backend is a stranger: the service has caught %s, which belongs to another workload than those that answer. "+
			"Nothing has ever answered on its port %d; the last connection failed at %s.", f.server.pod, f.at.Port(), when)
	case f.finding == Refused && f.endpoint == nil:
		return Refused, fmt.Sprintf("nothing listens at %s, or a firewall rejects it: the last connection was refused at %s.", to, when)
	case f.finding == Refused:
		return Refused, fmt.Sprintf("nothing listens on port %d of %s: it has refused the last connection at %s.", f.at.Port(), f.server.pod, when)
	case f.endpoint == nil || f.endpoint.Cluster() != "":
		return Unanswered, fmt.Sprintf("%s does not answer: the last connection has left its client at %s. The server is down, or the path there or back is broken.", to, when)
	}
	return Unanswered, fmt.Sprintf("%s does not answer: the last connection has arrived at its node at %s, and got no reply.", to, when)
}

// explainLoss explains a connection between two nodes that only the client's node has seen fail.
func (s *Seen) explainLoss(f failure, left string) (Finding, string) {
	there := f.endpoint.Node
	r := s.records[there]
	var proof string
	switch {
	case s.losesProbes(f.node, there):
		proof = "Their probes are lost too."
	case r != nil && r.Silent && s.q.Present:
		proof = fmt.Sprintf("The agent of %s does not answer either.", there)
	case r != nil && r.Problem == "" && !lacks(r, f.last.LastNS):
		proof = fmt.Sprintf("Either it has not arrived at node %s, or its reply was lost.", there)
	default:
		return Unanswered, fmt.Sprintf("a connection fails. %s It is not known whether it has arrived at node %s.", left, there)
	}
	return Unreachable, fmt.Sprintf("the nodes %s and %s do not reach each other. %s %s See `varve status` on both.", f.node, there, left, proof)
}

// lacks reports whether a record is incomplete at a time.
func lacks(r *Record, ns int64) bool {
	return slices.ContainsFunc(r.Gaps, func(g flows.Gap) bool { return g.FromNS <= ns+clockSlack && ns-clockSlack <= g.ToNS })
}

// addCounts adds the backends, the sums, and the finding of the last connection.
func (s *Seen) addCounts(r *Report, failures []failure) {
	rows := slices.DeleteFunc(s.ofClient(), func(x row) bool { return !x.counted })
	seenAtClient := slices.ContainsFunc(rows, func(x row) bool { return !x.AtServer && x.Opened+x.Answered.Count > 0 })
	byServer := map[Key]*Backend{}
	var sum Group
	for _, x := range rows {
		if x.AtServer && seenAtClient || s.isRepeated(x, rows) {
			continue
		}
		key := Key{Pod: x.Pod, Server: x.Server}
		if x.Several {
			key = Key{Pod: flows.Workload(x.Pod)}
		}
		if byServer[key] == nil {
			byServer[key] = s.newBackend(key, x, failures)
		}
		b := byServer[key]
		b.Answered.Add(x.Answered)
		b.Refused.Add(x.Refused)
		b.Unanswered.Add(x.Unanswered)
		b.Dropped.Add(x.Dropped)
		sum.Opened += x.Opened
	}
	for _, b := range byServer {
		r.Backends = append(r.Backends, *b)
		sum.Answered.Add(b.Answered)
		sum.Refused.Add(b.Refused)
		sum.Unanswered.Add(b.Unanswered)
		sum.Dropped.Add(b.Dropped)
	}
	slices.SortFunc(r.Backends, func(a, b Backend) int {
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), strings.Compare(a.Name, b.Name), a.Address.Compare(b.Address))
	})
	r.Finding = sum.lastResult()
	r.Counts = s.countsText(&sum, r.Worked, rows)
}

// isRepeated reports whether a node has forwarded the connections of a row, and the backend's node has seen them fail too.
func (s *Seen) isRepeated(x row, rows []row) bool {
	e := s.servers.endpoints[serverAt(x.Pod, x.Server)]
	return s.q.Answer.From.Endpoint == nil && e != nil && x.node != e.Node && slices.ContainsFunc(rows, func(there row) bool {
		return there.node == e.Node && there.Server == x.Server && there.Unanswered.Count+there.Dropped.Count > 0
	})
}

func (s *Seen) newBackend(key Key, x row, failures []failure) *Backend {
	b := &Backend{Name: key.Pod, Address: key.Server, Former: x.role == roleFormer}
	b.Failing = slices.ContainsFunc(failures, func(f failure) bool { return x.role == roleCurrent && f.at == x.Server })
	if e, ok := s.q.View.Endpoint(fsm.ParseEndpointRef(x.Pod)); ok && !x.Several {
		b.Node = e.Node
	}
	return b
}

func (b *Backend) rank() int {
	switch {
	case b.Failing:
		return 0
	case b.Former:
		return 2
	}
	return 1
}

// lastResult says what has happened to the last connection of a Group.
func (g *Group) lastResult() Finding {
	switch max(g.Answered.LastNS, g.Refused.LastNS, g.Unanswered.LastNS, g.Dropped.LastNS) {
	case 0:
		return None
	case g.Answered.LastNS:
		return Answered
	case g.Refused.LastNS:
		return Refused
	}
	if g.Dropped.LastNS > g.Unanswered.LastNS-clockSlack {
		return Dropped
	}
	return Unanswered
}

func (s *Seen) countsText(sum *Group, worked flows.Tally, rows []row) string {
	settled := sum.Answered.Count + sum.Refused.Count + sum.Unanswered.Count
	if settled+sum.Dropped.Count+sum.Opened == 0 {
		return s.noEvidenceText()
	}
	whose := ""
	if s.q.ClientPods == nil && s.q.Answer.From.Endpoint != nil && slices.ContainsFunc(rows, func(x row) bool { return !x.Own }) {
		whose = ", for the pods of its workload"
	}
	text := fmt.Sprintf("Recorded in the %s before%s: %d answered, %d refused by the server, %d unanswered, %s dropped.", s.counted.text, whose,
		sum.Answered.Count, sum.Refused.Count, sum.Unanswered.Count, phrase.Count(int(sum.Dropped.Count), "packet"))
	if sum.Opened > settled {
		text += " The record lacks the result or the time of further ones."
	}
	if a := s.q.Answer; a.Request != nil || a.ServerName != "" || a.DNSName != "" {
		text += " That includes all requests on this port."
	}
	if worked.Count == 0 {
		return text + " None is known to have worked."
	}
	return text + fmt.Sprintf(" One last worked at %s, at revision %d.", timeText(worked.LastNS), worked.Revision)
}

func (s *Seen) noEvidenceText() string {
	a := s.q.Answer
	read := slices.ContainsFunc(slices.Collect(maps.Values(s.records)), func(r *Record) bool { return r.Problem == "" })
	switch {
	case !read:
		return "There is no evidence: no flow record was read."
	case a.Name != nil && a.Service == nil && a.Name.Query != verdict.QueryAllowed:
		return "There is no evidence: without a DNS rule, varve does not see the addresses of the name. Ask about an address."
	}
	return "There is no evidence: no such connection is recorded."
}

// addIncomplete names the nodes whose records lack a part of the period.
func (s *Seen) addIncomplete(r *Report) {
	for _, node := range s.Nodes() {
		record := s.records[node]
		isGap := func(g flows.Gap) bool { return !g.Stopped && g.ToNS > record.BeginsNS }
		switch {
		case record == nil:
		case record.Problem != "":
			r.Incomplete = append(r.Incomplete, fmt.Sprintf("The flows of node %s are missing: %s.", node, record.Problem))
		case slices.ContainsFunc(record.Gaps, isGap):
			r.Incomplete = append(r.Incomplete, fmt.Sprintf("The flow record of node %s has gaps in that time.", node))
		case record.Truncated && r.Worked.Count == 0:
			r.Incomplete = append(r.Incomplete, fmt.Sprintf("On node %s, the client has too many other servers to find earlier ones.", node))
		}
	}
}

func serverText(pod string, at netip.AddrPort) string {
	if pod == "" {
		return at.String()
	}
	return fmt.Sprintf("%s (%s)", pod, at)
}

func nodesText(nodes []string) string {
	const most = 4
	if len(nodes) == 0 {
		return "each node"
	}
	return phrase.List(nodes, most)
}

func timeText(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }
