package audit

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// EvidenceFinding says what has happened to the last connections. The words are part of the API, which explains them.
type EvidenceFinding string

// Findings.
const (
	None        EvidenceFinding = "none"
	Answered    EvidenceFinding = "answered"
	Dropped     EvidenceFinding = "dropped"
	Refused     EvidenceFinding = "refused"
	Stranger    EvidenceFinding = "stranger"
	Unreachable EvidenceFinding = "unreachable"
	Unanswered  EvidenceFinding = "unanswered"
	DNS         EvidenceFinding = "dns"
	OldAddress  EvidenceFinding = "old-address"
	MTU         EvidenceFinding = "mtu"
	Stalled     EvidenceFinding = "stalled"
)

// EvidenceReport is the evidence for a question. [varvev1.AuditEvidence] explains the fields.
type EvidenceReport struct {
	Finding EvidenceFinding
	// Findings say where connections end or how they contradict the verdict, and then what was recorded.
	Findings           []finding.Finding
	Failing, Disagrees bool
	FromNS, ToNS       int64
	Backends           []BackendEvidence
	Worked             flows.Tally
	// Silent are the nodes that would see the client fail, and do not answer.
	Silent []string
	// FailedNS is the time of the last failure, and Failed its server, if that is an endpoint.
	FailedNS int64
	Failed   *fsm.Endpoint
	// FailingSinceNS is the first failure after the last success; 0 if it is not known.
	FailingSinceNS int64

	wrong []server
}

// BackendEvidence has the connections to one server.
type BackendEvidence struct {
	Name, Node                             string
	Address                                netip.AddrPort
	Answered, Refused, Unanswered, Dropped flows.Tally
	Stalled                                flows.Tally
	Failing, Former                        bool
}

// Fail says that the connection fails, and why. That replaces earlier reasons.
func (r *EvidenceReport) Fail(what EvidenceFinding, sinceNS int64, why ...finding.Finding) {
	r.Finding, r.Failing = what, true
	r.FailingSinceNS = sinceNS
	r.Findings = finding.Without(r.Findings, finding.Failure)
	r.Explain(why...)
}

// Explain adds to the reasons of a failure.
func (r *EvidenceReport) Explain(more ...finding.Finding) {
	problems := append(finding.In(r.Findings, finding.Failure), more...)
	r.Findings = slices.Concat(problems, finding.Without(r.Findings, finding.Failure))
}

// HasWrongServer reports whether a server fails whose workload has never answered on that port.
func (r *EvidenceReport) HasWrongServer() bool { return len(r.wrong) > 0 }

// IsWrongServer reports whether the server of an answer is such a one, or of the same workload.
func (r *EvidenceReport) IsWrongServer(a *verdict.Answer) bool {
	return slices.Contains(r.wrong, serverOf(a.To, a.Port).workload())
}

// Report compares the connections with the verdict.
func (s *SeenEvidence) Report() *EvidenceReport {
	r := &EvidenceReport{FromNS: s.q.UntilNS - int64(s.counted.length), ToNS: s.q.UntilNS, Worked: s.Worked()}
	failures := s.failures()
	s.addCounts(r, failures)
	s.addIncomplete(r)
	for _, f := range slices.Backward(failures) {
		what, why := s.explain(f)
		r.Fail(what, min(f.sinceNS, cmp.Or(r.FailingSinceNS, f.sinceNS)), why)
		r.FailedNS, r.Failed = f.last.LastNS, f.endpoint
		r.Disagrees = f.finding == Dropped && f.reason.ByPolicy() && !s.isInDelay(s.q.UntilNS)
		// A connection that may not have arrived says nothing about its server.
		if what != Dropped && !s.isLost(f) && !s.hasAnswered(f.server) {
			r.wrong = append(r.wrong, f.server.workload())
		}
	}
	if others := len(failures) - 1; others > 0 && s.intermittentNS == 0 {
		r.Explain(finding.OtherBackends{Count: uint64(others)})
	}
	if s.share.Failed > 0 && (r.Failing || s.q.Answer.Refused()) {
		r.Explain(s.share)
	}
	if passed, ok := s.passedAnyway(); ok {
		s.addPassing(r, passed)
	}
	if fault, ok := s.brokenPath(); ok && !r.Failing && s.q.Answer.Allowed() {
		r.Fail(findingOf(fault), 0, fault)
	}
	return r
}

func findingOf(fault finding.PathFault) EvidenceFinding {
	if fault.Kind == finding.MTU {
		return MTU
	}
	return Unreachable
}

// serverAndPort names a port of a pod, or of an address.
func serverAndPort(pod string, at netip.AddrPort) (server, port string) {
	return cmp.Or(pod, at.Addr().String()), fmt.Sprint(at.Port())
}

// explain says where the connections to a server end.
func (s *SeenEvidence) explain(f failure) (EvidenceFinding, finding.Finding) {
	server, port := serverAndPort(f.server.pod, f.at)
	about := func(kind finding.Kind[finding.ServerFault]) finding.Finding {
		return finding.ServerFault{Kind: kind, Server: server, Port: port}
	}
	isOutside := f.endpoint == nil || f.endpoint.Cluster() != ""
	answersOthers := s.lastAnswer(f.at) > f.sinceNS+clockSlack
	switch {
	case f.finding == Dropped && f.reason.ByPolicy() && s.isInDelay(s.q.UntilNS):
		return Dropped, about(finding.CNIStillDrops)
	case f.finding == Dropped && f.reason.ByPolicy() && f.node == recorded.Node:
		return Dropped, about(finding.CNIDrops)
	case f.finding == Dropped:
		drop := finding.Loss{Kind: finding.NodeDrops, Server: server, Port: port, Nodes: []string{f.node}, Reason: f.reason.String()}
		if f.reason.ByPolicy() {
			drop.Kind = finding.DropsAllowed
		} else if f.reason == abi.NodeFirewall {
			drop.Kind = finding.NodeFirewall
		}
		return Dropped, drop
	case !isOutside && s.q.View.Condition(f.endpoint.Node).Dead:
		return Unreachable, finding.Loss{Kind: finding.NodeDead, Server: server, Port: port, Nodes: []string{f.endpoint.Node}}
	case f.finding == Stalled:
		return s.explainStall(f)
	case s.isLost(f):
		return s.explainLoss(f)
	case s.isStranger(f):
		return Stranger, about(finding.Stranger)
	case f.finding == Refused && answersOthers:
		return Refused, about(finding.RefusesSome)
	case f.finding == Refused && f.endpoint == nil:
		return Refused, about(finding.Rejected)
	case f.finding == Refused:
		return Refused, about(finding.NoListener)
	case isOutside && answersOthers:
		return Unanswered, about(finding.IgnoresSome)
	case isOutside, f.node == recorded.Node:
		return Unanswered, about(finding.NoReply)
	}
	return Unanswered, about(finding.MuteServer)
}

// explainStall explains a connection that has worked, and then hangs.
func (s *SeenEvidence) explainStall(f failure) (EvidenceFinding, finding.Finding) {
	if fault, ok := s.brokenPath(); ok {
		return findingOf(fault), fault
	}
	if fault, ok := s.faultDuring(f); ok {
		return findingOf(fault), fault
	}
	stall := finding.ServerFault{Kind: finding.Stalls}
	stall.Server, stall.Port = serverAndPort(f.server.pod, f.at)
	if s.q.Answer.Protocol == policy.ProtoUDP {
		stall.Kind = finding.StopsReplying
	}
	return Stalled, stall
}

// explainLoss explains a connection between two nodes that only the client's node has seen fail. Only lost probes prove
// that the network is at fault: a record may lack a connection for many reasons.
func (s *SeenEvidence) explainLoss(f failure) (EvidenceFinding, finding.Finding) {
	lost := finding.Loss{Kind: finding.Lost, Nodes: []string{f.node, f.endpoint.Node}}
	lost.Server, lost.Port = serverAndPort(f.server.pod, f.at)
	if g := s.masked[f.at]; g != nil {
		lost.Kind, lost.Reason = finding.DropsAsNode, g.Reason.String()
		return Dropped, lost
	}
	if fault, ok := s.probeFault(f.node, f.endpoint.Node); ok {
		return findingOf(fault), fault
	}
	if fault, ok := s.faultDuring(f); ok {
		return findingOf(fault), fault
	}
	return Unanswered, lost
}

// addCounts adds the backends, the sums, and the finding of the last connection.
func (s *SeenEvidence) addCounts(r *EvidenceReport, failures []failure) {
	rows := slices.DeleteFunc(s.ofClient(), func(x row) bool { return !x.counted })
	seenAtClient := slices.ContainsFunc(rows, func(x row) bool { return !x.AtServer && x.Opened+x.Answered.Count > 0 })
	byServer := map[EvidenceKey]*BackendEvidence{}
	var sum EvidenceGroup
	for _, x := range rows {
		if (x.AtServer && seenAtClient) || s.isRepeated(x, rows) {
			continue
		}
		key := EvidenceKey{Pod: x.Pod, Server: x.Server}
		if x.Several {
			key = EvidenceKey{Pod: workload.NameOf(x.Pod)}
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
	for _, x := range rows {
		if b := byServer[EvidenceKey{Pod: x.Pod, Server: x.Server}]; b != nil && x.Stalled.Count > b.Stalled.Count {
			b.Stalled = x.Stalled // both nodes may have seen it
		}
	}
	for _, b := range byServer {
		sum.Stalled.Add(b.Stalled)
		r.Backends = append(r.Backends, *b)
		sum.Answered.Add(b.Answered)
		sum.Refused.Add(b.Refused)
		sum.Unanswered.Add(b.Unanswered)
		sum.Dropped.Add(b.Dropped)
	}
	slices.SortFunc(r.Backends, func(a, b BackendEvidence) int {
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), strings.Compare(a.Name, b.Name), a.Address.Compare(b.Address))
	})
	r.Finding = sum.lastResult()
	r.Findings = s.counts(&sum, r.Worked, rows)
}

// isRepeated reports whether a node has forwarded the connections of a row, and the backend's node has seen them fail too.
func (s *SeenEvidence) isRepeated(x row, rows []row) bool {
	e := s.servers.endpoints[serverAt(x.Pod, x.Server)]
	forwarded := s.q.Answer.From.Endpoint == nil && e != nil && x.node != e.Node
	return forwarded && slices.ContainsFunc(rows, func(there row) bool {
		return there.node == e.Node && there.Server == x.Server && there.Unanswered.Count+there.Dropped.Count > 0
	})
}

func (s *SeenEvidence) newBackend(key EvidenceKey, x row, failures []failure) *BackendEvidence {
	b := &BackendEvidence{Name: key.Pod, Address: key.Server, Former: x.role == roleFormer}
	b.Failing = slices.ContainsFunc(failures, func(f failure) bool { return x.role == roleCurrent && f.at == x.Server })
	if e, ok := s.q.View.Endpoint(fsm.ParseEndpointRef(x.Pod)); ok && !x.Several {
		b.Node = e.Node
	}
	return b
}

func (b *BackendEvidence) rank() int {
	switch {
	case b.Failing:
		return 0
	case b.Former:
		return 2
	}
	return 1
}

// lastResult says what has happened to the last connection of a Group.
func (g *EvidenceGroup) lastResult() EvidenceFinding {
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

// counts says what was recorded, and what came last.
func (s *SeenEvidence) counts(sum *EvidenceGroup, worked flows.Tally, rows []row) []finding.Finding {
	a := s.q.Answer
	settled := sum.Answered.Count + sum.Refused.Count + sum.Unanswered.Count
	if settled+sum.Dropped.Count+sum.Opened == 0 {
		return finding.Of(s.whyNoEvidence())
	}
	counts := finding.Counts{Kind: finding.CountsInOrder, Period: s.counted.text}
	if s.q.ClientPods == nil && a.From.Endpoint != nil && slices.ContainsFunc(rows, func(x row) bool { return !x.Own }) {
		counts.Workload = workload.NameOf(a.From.String())
	}
	add := func(kind finding.Kind[finding.Tally], t flows.Tally) {
		if t.Count > 0 {
			counts.Tallies = append(counts.Tallies, finding.Tally{Kind: kind, Count: t.Count})
		}
	}
	add(finding.CountAnswered, sum.Answered)
	add(finding.CountRefused, sum.Refused)
	// The client's node counts as unanswered what the server's node has dropped.
	if sum.lastResult() != Dropped {
		add(finding.CountNoReply, sum.Unanswered)
	}
	add(finding.CountDropped, sum.Dropped)
	add(finding.CountStalled, sum.Stalled)
	failedEarlier := func(x row) bool {
		return x.Refused.Count+x.Unanswered.Count+x.Dropped.Count > 0 && x.NoFailureBeforeNS <= sum.Answered.LastNS
	}
	inOrder := len(counts.Tallies) == 2 && sum.Answered.Count > 0 && !slices.ContainsFunc(rows, failedEarlier)
	switch {
	case inOrder, len(counts.Tallies) < 2:
	case sum.lastResult() == Answered:
		counts.Kind = finding.CountsThenAnswer
	default:
		counts.Kind = finding.CountsThenFailure
	}
	all := finding.Of(counts)
	if s.lacksReplies(sum) {
		all = append(all, finding.Gap{Kind: finding.RepliesMissing})
	} else if sum.Opened > settled {
		all = append(all, finding.Unsettled)
	}
	if a.Request != nil || a.ServerName != "" || a.DNSName != "" {
		all = append(all, finding.AllRequests)
	}
	if worked.Count == 0 {
		return append(all, finding.NoneWorked)
	}
	return append(all, finding.LastWorked{TimeNS: worked.LastNS, Revision: worked.Revision})
}

func (s *SeenEvidence) whyNoEvidence() finding.Finding {
	a := s.q.Answer
	read := slices.ContainsFunc(slices.Collect(maps.Values(s.records)), func(r *EvidenceRecord) bool { return r.Problem == "" })
	switch {
	case !read:
		return finding.Gap{Kind: finding.NoRecord}
	case a.Name != nil && a.Service == nil && a.Name.Query != verdict.QueryAllowed:
		return finding.Gap{Kind: finding.NoFlowsForName}
	}
	return finding.NoFlows
}

// addIncomplete names the nodes whose records lack a part of the period.
func (s *SeenEvidence) addIncomplete(r *EvidenceReport) {
	for _, node := range s.Nodes() {
		record := s.records[node]
		isGap := func(g flows.Gap) bool { return !g.Stopped && g.ToNS > record.BeginsNS }
		f := finding.Gap{Nodes: []string{node}}
		switch {
		case record == nil:
			continue
		case record.Silent:
			f.Kind, f.Detail = finding.FlowsMissing, "its agent does not answer"
			if s.hasClient(node) {
				r.Silent = append(r.Silent, node)
			}
		case record.Problem != "":
			f.Kind, f.Detail = finding.FlowsMissing, record.Problem
		case slices.ContainsFunc(record.Gaps, isGap):
			f.Kind = finding.FlowGaps
			if node == recorded.Node && len(record.Groups) == 0 {
				f.Kind = finding.NoHubble
			}
		case record.Truncated && r.Worked.Count == 0:
			f.Kind = finding.FlowsTruncated
		default:
			continue
		}
		r.Findings = append(r.Findings, f)
	}
}
