package audit

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	// enforceTime is how long all nodes may need to enforce a change.
	enforceTime = int64(time.Second)
	// clockSlack is how far the clocks of two nodes are assumed to differ.
	clockSlack = int64(100 * time.Millisecond)
	// probeTime is how long a node needs at least to lose two probes.
	probeTime = int64(4 * time.Second)
)

// failure is what has happened to the last connection to a server, although the verdict allows it.
type failure struct {
	server   server
	at       netip.AddrPort
	endpoint *fsm.Endpoint // nil: the server is none
	finding  EvidenceFinding
	last     flows.Tally
	node     string     // that has recorded it
	reason   abi.Reason // of a drop
	sinceNS  int64      // the first failure after the last success
	arrived  bool       // the server's node has seen it fail too
}

// ofClient returns the rows of the client. Those of the other pods of its workload count if it has not tried the present servers.
func (s *SeenEvidence) ofClient() []row {
	own := s.q.ClientPods == nil && slices.ContainsFunc(s.rows, func(r row) bool { return r.Own && r.counted && r.role == roleCurrent })
	return slices.DeleteFunc(slices.Clone(s.rows), func(r row) bool { return r.role == roleOther || (own && !r.Own) })
}

// failures returns one failure for each server that has one, the newest first.
func (s *SeenEvidence) failures() (all []failure) {
	if !s.q.Answer.Allowed() {
		return nil
	}
	byServer := map[netip.AddrPort][]row{}
	for _, r := range s.ofClient() {
		if r.role == roleCurrent {
			byServer[r.Server] = append(byServer[r.Server], r)
		}
	}
	for _, rows := range byServer {
		if f := s.failureOf(rows); f.finding != "" {
			all = append(all, f)
		}
	}
	slices.SortFunc(all, func(a, b failure) int { return cmp.Or(cmp.Compare(b.last.LastNS, a.last.LastNS), a.at.Compare(b.at)) })
	return all
}

// history has the last connections to one server.
type history struct {
	worked   int64            // as the clients saw it
	workedOn map[string]int64 // by the client's node
	arrived  EvidenceGroup    // as the server's node saw it
	dropped  row
}

// historyOf takes the rows of a server on a node.
func historyOf(rows []row, node string) history {
	h := history{workedOn: map[string]int64{}, dropped: rows[0]}
	for _, r := range rows {
		if r.Dropped.LastNS > h.dropped.Dropped.LastNS {
			h.dropped = r
		}
		if r.AtServer || r.node == node {
			h.arrived.Answered.Add(r.Answered)
			h.arrived.Refused.Add(r.Refused)
			h.arrived.Unanswered.Add(r.Unanswered)
		}
		if r.AtServer {
			continue
		}
		h.worked = max(h.worked, r.Answered.LastNS)
		h.workedOn[r.node] = max(h.workedOn[r.node], r.Answered.LastNS)
	}
	return h
}

// failureOf looks at the rows of one server. The finding is empty if nothing fails.
func (s *SeenEvidence) failureOf(rows []row) failure {
	f := failure{server: serverAt(rows[0].Pod, rows[0].Server), at: rows[0].Server}
	f.endpoint = s.servers.endpoints[f.server]
	since := s.q.Since
	if f.endpoint != nil {
		since = max(since, f.endpoint.Created)
	} else if s.servers.service && s.q.FrontendSince != nil { // the service may have lost the address, and have got it back
		since = max(since, s.q.FrontendSince(f.at))
	}
	consider := func(finding EvidenceFinding, t flows.Tally, workedNS int64, node string) {
		if s.intermittentNS != 0 && finding != Dropped { // later answers do not end it
			workedNS = min(workedNS, s.intermittentNS-1)
		}
		if t.LastNS > max(workedNS, f.last.LastNS) && t.Revision >= since {
			f.finding, f.last, f.node = finding, t, node
		}
	}
	h := historyOf(rows, cmp.Or(f.endpoint, new(fsm.Endpoint)).Node)
	for _, r := range rows {
		if r.Own || s.intermittentNS != 0 { // a server also waits in vain for a client that is gone
			consider(Stalled, r.Stalled, max(h.worked, r.Answered.LastNS), r.node)
		}
		if r.AtServer {
			continue
		}
		consider(Refused, r.Refused, max(h.worked, s.lastAnswer(r.Server)-clockSlack), r.node)
		if s.expectsReply(r) && s.hasClient(r.node) {
			consider(Unanswered, r.Unanswered, s.workedFor(r, &h), r.node)
		}
	}
	failedThere := max(h.arrived.Unanswered.LastNS, h.arrived.Refused.LastNS)
	f.arrived = failedThere > h.arrived.Answered.LastNS || (f.finding != "" && failedThere > f.last.LastNS-clockSlack)
	if f.finding == "" && f.arrived { // a proxy at the server's node has answered the client, or the client's node is silent
		consider(Refused, h.arrived.Refused, max(h.arrived.Answered.LastNS, s.lastAnswer(f.at)-clockSlack), "")
	}
	drops := h.dropped.Dropped
	if s.explains(h.dropped, f) {
		f.finding, f.last = "", flows.Tally{}
		h.worked = 0
	}
	if s.isUnexpected(h.dropped) {
		consider(Dropped, drops, h.worked, h.dropped.node)
		f.reason = h.dropped.Reason
	}
	f.sinceNS = earlier(f.last.LastNS, s.intermittentNS)
	for _, r := range rows {
		workedNS := h.worked
		if f.finding == Unanswered && !r.AtServer { // other nodes may get through
			workedNS = s.workedFor(r, &h)
		}
		// Another CNI may never have followed a repair. Then the connection has failed since before it.
		neverMended := f.finding == Dropped && f.reason.ByPolicy() && r.node == recorded.Node
		if r.FailingSinceNS > workedNS && (neverMended || r.FailingSinceNS > s.q.SinceNS) {
			f.sinceNS = min(f.sinceNS, r.FailingSinceNS)
		}
	}
	return f
}

// explains reports whether the last drop of a row is behind a failure. A firewall may also reject a connection.
func (s *SeenEvidence) explains(dropped row, f failure) bool {
	slack := clockSlack
	if !s.q.Present && !LogKnows(dropped.Reason) { // of the block that has the asked time, only the first drop is certain
		slack += blockTime
	}
	mayCause := f.finding == Unanswered || (f.finding == Refused && dropped.Reason == abi.NodeFirewall)
	return mayCause && dropped.Dropped.LastNS > f.last.LastNS-slack
}

// workedFor returns when the path of a row last worked. A node that forwards a client outside knows only of failures.
func (s *SeenEvidence) workedFor(r row, h *history) int64 {
	if s.q.Answer.From.Endpoint == nil {
		return h.worked
	}
	return h.workedOn[r.node]
}

// lastAnswer returns when a server last answered any client.
func (s *SeenEvidence) lastAnswer(at netip.AddrPort) (ns int64) {
	for _, r := range s.rows {
		if r.Server == at {
			ns = max(ns, r.Answered.LastNS)
		}
	}
	return ns
}

// expectsReply is false for datagrams that may need none.
func (s *SeenEvidence) expectsReply(r row) bool {
	return r.Protocol != policy.ProtoUDP || r.Server.Port() == lookupPort || s.Worked().Count > 0
}

func (s *SeenEvidence) hasClient(node string) bool {
	nodes := s.clientNodes()
	return len(nodes) == 0 || node == recorded.Node || slices.Contains(nodes, node)
}

// isUnexpected reports whether the verdict, which allows the connection, does not explain the last drop of a row.
func (s *SeenEvidence) isUnexpected(r row) bool {
	if !LogKnows(r.Reason) {
		return true
	}
	if !r.Reason.ByPolicy() { // the refusal is at the service's address, and the later answers are at its backends
		return r.Dropped.LastNS > max(s.q.SinceNS+enforceTime, s.Worked().LastNS-minLength)
	}
	checksRequests := func(a *verdict.Answer) bool {
		return a.Egress.Requests != nil || a.Ingress.Requests != nil || a.Egress.DNSRules != nil
	}
	isLate := r.Dropped.LastNS > s.q.SinceNS+enforceTime && !s.isOutdated(r.Dropped.LastNS)
	return s.isExact(r) && isLate && !slices.ContainsFunc(verdict.Backends(s.q.Answer), checksRequests)
}

// isExact reports whether the verdict is about all connections of a row.
func (s *SeenEvidence) isExact(r row) bool {
	a := s.q.Answer
	byName := (a.Name != nil && a.Service == nil) || a.Egress.ByName
	ofClient := r.Own || (s.q.ClientPods != nil && a.Allowed())
	namesIdentity := a.From.Identity != 0 || a.To.Identity != 0
	return ofClient && !byName && !namesIdentity
}

// passedAnyway returns a row with a connection that was answered while policy denied it.
func (s *SeenEvidence) passedAnyway() (row, bool) {
	a := s.q.Answer
	for _, r := range s.rows {
		denied := a.Service != nil || serverAt(r.Pod, r.Server) == serverOf(a.To, a.Port)
		later := r.Answered.Revision >= s.q.Since && r.Answered.LastNS > s.q.SinceNS+enforceTime
		if a.Result != verdict.ResultPolicy || r.role != roleCurrent {
			continue
		}
		later = later && (r.node != recorded.Node || s.stillPasses(r))
		if denied && later && s.isExact(r) {
			return r, true
		}
	}
	return row{}, false
}

// isLost reports whether only the client's node has seen a connection between two nodes fail.
func (s *SeenEvidence) isLost(f failure) bool {
	toOwnCluster := f.endpoint != nil && f.endpoint.Cluster() == ""
	crosses := toOwnCluster && f.node != "" && f.node != f.endpoint.Node
	// An ICMP error for a datagram may come from a router.
	noReply := f.finding == Unanswered || (f.finding == Refused && s.q.Answer.Protocol == policy.ProtoUDP)
	mayHaveArrived := f.arrived || f.node == recorded.Node // a recorder joins the flows of both nodes
	return crosses && noReply && !mayHaveArrived
}

// brokenPath returns what the probes say of a path between a client's node and a server's node. Small packets
// may pass. If others are lost, the path counts only when no connection still passes.
func (s *SeenEvidence) brokenPath() (none finding.PathFault, _ bool) {
	for _, from := range s.clientNodes() {
		for _, to := range s.Nodes() {
			between := func(r row) bool {
				e := s.servers.endpoints[serverAt(r.Pod, r.Server)]
				return r.node == from && e != nil && e.Node == to
			}
			fault, ok := s.probeFault(from, to)
			if !ok || !s.hasServer(to) {
				continue
			}
			if fault.Kind == finding.MTU || s.answered(between).LastNS < s.q.UntilNS-probeTime {
				return fault, true
			}
		}
	}
	return none, false
}

func (s *SeenEvidence) hasServer(node string) bool {
	for _, e := range s.servers.endpoints {
		if e != nil && e.Node == node {
			return true
		}
	}
	return false
}

// Faults of a path, as in [varvev1.PathFault].
const (
	Silent   = "silent"
	Blocked  = "blocked"
	TooLarge = "too-large"
	NoTCP    = "no-tcp"
)

var faultKinds = map[string]finding.Kind[finding.PathFault]{
	Silent:   finding.NodesApart,
	Blocked:  finding.TunnelBlocked,
	TooLarge: finding.MTU,
	NoTCP:    finding.TCPLost,
}

// affects reports whether a fault of a path can lose the packets of a protocol.
func affects(fault string, protocol uint8) bool { return fault != NoTCP || protocol == policy.ProtoTCP }

// probeFault returns what the probes of two nodes say of the path between them now, unless they pass.
func (s *SeenEvidence) probeFault(a, b string) (none finding.PathFault, _ bool) {
	if !s.q.Present {
		return none, false
	}
	for _, ends := range [][2]string{{a, b}, {b, a}} {
		r := cmp.Or(s.probes[ends[0]], new(EvidenceRecord))
		for _, fault := range r.Faults {
			spared := (fault.Fault == TooLarge && s.sendsLessThan(fault.MTU)) || !affects(fault.Fault, s.q.Answer.Protocol)
			if kind := faultKinds[fault.Fault]; kind != "" && fault.Node == ends[1] && !spared {
				return finding.PathFault{Kind: kind, Nodes: []string{a, b}, Bytes: uint64(fault.MTU)}, true
			}
		}
		if slices.Contains(r.Unreached, ends[1]) {
			return finding.PathFault{Kind: finding.NodesApart, Nodes: []string{a, b}}, true
		}
	}
	return none, false
}

// faultDuring returns what the probes have said of the path to a server, around the time of its last failure.
func (s *SeenEvidence) faultDuring(f failure) (none finding.PathFault, _ bool) {
	const slack = int64(15 * time.Second) // a healthy path is probed every ten seconds
	if f.endpoint == nil {
		return none, false
	}
	for _, client := range s.clientNodes() {
		for _, fault := range cmp.Or(s.probes[client], new(EvidenceRecord)).LastFaults {
			atThatTime := f.last.LastNS > fault.FromNS-slack && f.last.LastNS < fault.UntilNS+slack
			explains := (fault.Fault != TooLarge || f.finding == Stalled) && affects(fault.Fault, s.q.Answer.Protocol)
			if fault.Node == f.endpoint.Node && atThatTime && explains {
				return finding.PathFault{Kind: faultKinds[fault.Fault], Nodes: []string{client, fault.Node}, Bytes: uint64(fault.MTU)}, true
			}
		}
	}
	return none, false
}

// sendsLessThan reports whether the client, or each server, has an MTU of its own that is smaller than the probes.
func (s *SeenEvidence) sendsLessThan(mtu uint32) bool {
	isSmall := func(e *fsm.Endpoint) bool { return e != nil && e.MTU != 0 && uint32(e.MTU) < mtu }
	isLarge := func(b *verdict.Answer) bool { return !isSmall(b.To.Endpoint) }
	return isSmall(s.q.Answer.From.Endpoint) || !slices.ContainsFunc(verdict.Backends(s.q.Answer), isLarge)
}

// isStranger reports whether a backend belongs to a workload that has never answered, beside one that has.
func (s *SeenEvidence) isStranger(f failure) bool {
	if s.q.Answer.Service == nil || f.endpoint == nil || s.hasAnswered(f.server) {
		return false
	}
	for other, e := range s.servers.endpoints {
		otherWorkload := e != nil && e.Identity != f.endpoint.Identity && other.workload().pod != f.server.workload().pod
		if otherWorkload && s.hasAnswered(other) {
			return true
		}
	}
	return false
}
