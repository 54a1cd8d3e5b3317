package audit

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// EvidenceRequest is a question with its verdict.
type EvidenceRequest struct {
	View   fsm.View
	Answer *verdict.Answer
	// Dialled is the destination, if it was given as an address. Resolved are recent addresses of its DNS name.
	Dialled  netip.Addr
	Resolved []netip.Addr
	// ClientPods and ServerPods are set for an end that was given as a workload.
	ClientPods, ServerPods []*fsm.Endpoint
	// The verdict has been the same since this revision and time.
	Since   log.Revision
	SinceNS int64
	// Reversed says that the connection had the opposite verdict before that.
	Reversed bool
	// UntilNS ends the period. Present says that it is now.
	UntilNS int64
	Present bool
	// WereBackends returns the groups whose servers were backends of the service when they answered, each with the last
	// revision at which that was so. It is called only if the destination is a service.
	WereBackends func([]*EvidenceGroup) (map[*EvidenceGroup]log.Revision, error)
	// FrontendSince, if set, returns the revision since which a service has had an address and port; 0 if that is not known.
	FrontendSince func(netip.AddrPort) log.Revision
}

// period is a time before the end of a question.
type period struct {
	length time.Duration
	text   string
}

// periods are read one after the other, until the last connection that worked is found.
var periods = []period{
	{5 * time.Minute, "5 minutes"},
	{time.Hour, "hour"},
	{24 * time.Hour, "day"},
	{flows.DefaultSummaryAge, "35 days"},
}

// SeenEvidence has the recorded connections of a Query.
type SeenEvidence struct {
	q       EvidenceRequest
	servers *servers
	rows    []row
	// counted is the first period with such connections, or else the last one that was read.
	counted period
	records map[string]*EvidenceRecord // of that period
	probes  map[string]*EvidenceRecord // of the first period
	found   bool
	// masked has the drops at a server that came with the address of the client's node.
	masked map[netip.AddrPort]*EvidenceGroup
	// intermittentNS is when the servers began to fail now and then; 0: they do not.
	intermittentNS int64
	share          finding.Partial // zero unless some attempts succeed while others fail
}

// row is a Group of one node.
type row struct {
	*EvidenceGroup
	node    string
	role    role
	counted bool
}

// GatherEvidence reads the flow records. The error is one of WereBackends.
func GatherEvidence(ctx context.Context, source EvidenceSource, q EvidenceRequest) (*SeenEvidence, error) {
	s := &SeenEvidence{q: q, servers: serversOf(&q), counted: periods[0]}
	query, ok := s.query()
	if !ok {
		return s, nil
	}
	if query.Patient && len(query.Nodes) > 1 {
		query.Probe = query.Nodes
	}
	for _, p := range periods {
		query.FromNS = q.UntilNS - int64(p.length)
		records := source(ctx, query)
		if err := s.add(p, records); err != nil {
			return nil, err
		}
		hasOlder := func(r *EvidenceRecord) bool { return r.Problem == "" && r.BeginsNS < query.FromNS }
		if s.suffices() || !slices.ContainsFunc(records, hasOlder) {
			break
		}
		query.ToNS = query.FromNS - 1
		query.Patient, query.Probe = false, nil
	}
	s.intermittentNS = s.intermittentSince()
	s.askOtherClients(ctx, source)
	s.askForShare(ctx, source)
	s.askForMasked(ctx, source)
	return s, ctx.Err()
}

// askForMasked looks for the packets that a server's node seems to lack. After SNAT, they have the address of the node that
// has sent them.
func (s *SeenEvidence) askForMasked(ctx context.Context, source EvidenceSource) {
	const (
		maxAsked = 3
		slack    = int64(2 * time.Second) // conntrack counts in seconds
	)
	lost := slices.DeleteFunc(s.failures(), func(f failure) bool { return !s.isLost(f) })
	s.masked = map[netip.AddrPort]*EvidenceGroup{}
	for _, f := range lost[:min(len(lost), maxAsked)] {
		sender, known := s.q.View.Node(f.node)
		if !known {
			continue
		}
		query := EvidenceQuery{
			Clients:  slices.Concat(sender.Addresses, sender.LocalAddresses, sender.TunnelAddresses),
			Protocol: s.q.Answer.Protocol,
			Servers:  []netip.Addr{f.at.Addr()},
			FromNS:   f.last.LastNS - slack,
			Nodes:    []string{f.endpoint.Node},
		}
		if !s.q.Present {
			query.ToNS = s.q.UntilNS
		}
		for _, r := range source(ctx, query) {
			for _, g := range r.Groups {
				if r.Node == f.endpoint.Node && g.Server == f.at && g.Dropped.LastNS >= query.FromNS {
					s.masked[f.at] = g
				}
			}
		}
	}
}

// askOtherClients adds what the failing servers have done for all clients in the last hour.
func (s *SeenEvidence) askOtherClients(ctx context.Context, source EvidenceSource) {
	query, _ := s.query()
	query = EvidenceQuery{AllClients: true, Protocol: query.Protocol, FromNS: s.q.UntilNS - int64(time.Hour), ToNS: query.ToNS}
	for _, f := range s.failures() {
		mayBeDown := f.finding == Unanswered && f.endpoint == nil
		if f.finding != Refused && !mayBeDown && s.hasAnswered(f.server) {
			continue
		}
		query.Servers = append(query.Servers, f.at.Addr())
		if f.endpoint != nil && !slices.Contains(query.Nodes, f.endpoint.Node) && f.endpoint.Cluster() == "" {
			query.Nodes = append(query.Nodes, f.endpoint.Node)
		}
	}
	if len(query.Servers) == 0 {
		return
	}
	for _, r := range source(ctx, query) {
		for _, g := range r.Groups {
			s.rows = append(s.rows, row{EvidenceGroup: &EvidenceGroup{EvidenceKey: g.EvidenceKey, Answered: g.Answered}, node: r.Node})
		}
	}
}

// query returns false for a client that flows do not show.
func (s *SeenEvidence) query() (EvidenceQuery, bool) {
	a := s.q.Answer
	q := EvidenceQuery{
		Protocol: a.Protocol,
		Servers:  slices.DeleteFunc(slices.Clone(s.servers.addrs), func(addr netip.Addr) bool { return !addr.IsValid() }),
		Patient:  s.q.Present && a.Allowed(),
		Nodes:    s.Nodes(),
	}
	if !s.q.Present {
		q.ToNS = s.q.UntilNS
	}
	switch {
	case a.From.Endpoint != nil:
		q.Pod = a.From.Endpoint.Ref.String()
	case a.From.Node != nil:
		q.Clients = a.From.Node.Addresses
	case a.From.Addr.IsValid():
		q.Clients = []netip.Addr{a.From.Addr}
		if n, ok := s.q.View.NodeWithAddress(a.From.Addr); ok { // the route decides which of its addresses a node uses
			q.Clients = append(q.Clients, n.Addresses...)
		}
	case a.From.Identity != abi.IdentityWorld:
		return q, false
	}
	return q, true
}

// clientNodes returns the nodes on which the client runs.
func (s *SeenEvidence) clientNodes() (nodes []string) {
	for _, e := range append(slices.Clip(s.q.ClientPods), s.q.Answer.From.Endpoint) {
		if e != nil {
			nodes = append(nodes, e.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// Nodes returns the nodes of the client and of the servers.
func (s *SeenEvidence) Nodes() []string {
	if recorded.Log(s.q.View) {
		return []string{recorded.Node}
	}
	nodes := s.clientNodes()
	for _, e := range s.servers.endpoints {
		if e != nil && e.Cluster() == "" {
			nodes = append(nodes, e.Node)
		}
	}
	for _, end := range []verdict.Party{s.q.Answer.From, s.q.Answer.To, {Addr: s.q.Dialled}} {
		if n, ok := s.q.View.NodeWithAddress(end.Addr); ok {
			nodes = append(nodes, n.Name)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// add adds the records of the next period.
func (s *SeenEvidence) add(p period, records []*EvidenceRecord) error {
	first := len(s.rows)
	byNode := map[string]*EvidenceRecord{}
	for _, r := range records {
		byNode[r.Node] = r
		for _, g := range r.Groups {
			s.rows = append(s.rows, row{EvidenceGroup: g, node: r.Node, role: s.servers.roleOf(g, s.q.View)})
		}
	}
	if s.probes == nil {
		s.probes = byNode
	}
	added := s.rows[first:]
	if !s.found {
		s.counted, s.records = p, byNode
		for i := range added {
			added[i].counted = true
		}
	}
	var err error
	if s.q.Answer.Service != nil && !s.suffices() {
		err = s.markFormer(added)
	}
	s.found = s.found || slices.ContainsFunc(added, func(r row) bool { return r.role != roleOther })
	return err
}

// markFormer finds the rows whose servers were backends of the service.
func (s *SeenEvidence) markFormer(rows []row) error {
	var candidates []*EvidenceGroup
	for _, r := range rows {
		if r.role == roleOther && r.Answered.Count > 0 && !r.Direct {
			candidates = append(candidates, r.EvidenceGroup)
		}
	}
	if len(candidates) == 0 {
		return nil
	}
	until, err := s.q.WereBackends(candidates)
	for i, r := range rows {
		if last, was := until[r.EvidenceGroup]; was {
			rows[i].role = roleFormer
			r.Answered.Revision = min(r.Answered.Revision, last)
		}
	}
	return err
}

// suffices reports whether older periods would add nothing.
func (s *SeenEvidence) suffices() bool {
	return s.Worked().Count > 0 && !slices.ContainsFunc(s.failures(), func(f failure) bool { return !s.hasAnswered(f.server) })
}

// Worked returns the answered connections of the client's workload.
func (s *SeenEvidence) Worked() flows.Tally {
	return s.answered(func(r row) bool { return r.role != roleOther })
}

// answered adds up the answered connections of some rows. A server's node knows only if no client's node does.
func (s *SeenEvidence) answered(of func(row) bool) flows.Tally {
	var atClient, atServer flows.Tally
	for _, r := range s.rows {
		switch {
		case !of(r):
		case r.AtServer:
			atServer.Add(r.Answered)
		default:
			atClient.Add(r.Answered)
		}
	}
	if atClient.Count == 0 {
		return atServer
	}
	return atClient
}

func (s *SeenEvidence) hasAnswered(to server) bool {
	return slices.ContainsFunc(s.rows, func(r row) bool {
		return r.Answered.Count > 0 && serverAt(r.Pod, r.Server).workload() == to.workload()
	})
}

// LastResult says what the workload of an answer's server did with the last connection to its port: [Answered], [Refused] or [None].
func (s *SeenEvidence) LastResult(a *verdict.Answer) EvidenceFinding {
	var sum EvidenceGroup
	for _, r := range s.rows {
		if serverAt(r.Pod, r.Server).workload() == serverOf(a.To, a.Port).workload() {
			sum.Answered.Add(r.Answered)
			sum.Refused.Add(r.Refused)
		}
	}
	return sum.lastResult()
}

// PodHasAnswered reports whether the server of an answer has ever answered on its port.
func (s *SeenEvidence) PodHasAnswered(a *verdict.Answer) bool {
	return s.answered(func(r row) bool { return !r.Several && serverAt(r.Pod, r.Server) == serverOf(a.To, a.Port) }).Count > 0
}

// FailingElsewhere returns the other addresses at which the client has failed on some ports since the server last answered.
// Their tallies have the times.
func (s *SeenEvidence) FailingElsewhere(ports ...uint16) (all []*EvidenceGroup) {
	worked := s.Worked().LastNS
	for _, r := range s.rows {
		failed := max(r.Refused.LastNS, r.Unanswered.LastNS, r.Dropped.LastNS)
		isElsewhere := r.role == roleOther && !r.Direct
		if isElsewhere && slices.Contains(ports, r.Server.Port()) && failed > max(worked, r.Answered.LastNS) {
			all = append(all, r.EvidenceGroup)
		}
	}
	return all
}
