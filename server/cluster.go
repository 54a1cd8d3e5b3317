package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Membership has the parts that the API needs for calls about the cluster.
type Membership struct {
	Root    []byte // certificate of the cluster's authority, DER
	Peers   *member.Peers
	Gate    *member.Gate
	Council *member.Council // nil: this node does not vote
	Self    string          // id of this node's server
	// Report describes this node for the leader, with the result of Server.Health.
	Report func(health map[string]error) member.Report
	// Commit appends events that another node has accepted. It is AppendEncoded of raftlog.Log.
	Commit func(ctx context.Context, each bool, events [][]byte) ([]log.Result, error)
	// ProveLead returns when this voter has proved that it is the leader. It is Linearize of raftlog.Log.
	ProveLead func(context.Context) error
	// Await returns when this node has the log up to a revision.
	Await func(context.Context, log.Revision) error
	Heads *member.Heads
	// Current returns why this node may lack new events of its cluster, or nil.
	Current func() error
	// Changed returns a channel that is closed when this node's log has new events.
	Changed func() <-chan struct{}
	Mesh    *mesh.Mesh // nil: this node does not vote, and follows no other cluster
	// Address is this node's address for other nodes, "HOST:PORT"; empty: they cannot reach it.
	Address string
}

// leader returns the id of the leader, if it is known, and whether it is this node.
func (m *Membership) leader() (id string, self bool) {
	if m.Council != nil {
		return m.Council.Leads()
	}
	return m.Peers.Leader(), false
}

// clusterService answers users.
type clusterService struct{ *Server }

var _ varvev1connect.ClusterServiceHandler = clusterService{}

// leaderPatience is how long this node waits for an answer of the leader.
const leaderPatience = 2 * time.Second

// Status asks the leader, because only the leader gets reports from all nodes. Without a leader, the answer
// has only what this node's log says.
func (s clusterService) Status(ctx context.Context, req *connect.Request[varvev1.ClusterStatusRequest]) (*connect.Response[varvev1.ClusterStatusResponse], error) {
	m := s.Members
	if m.Council != nil {
		if states, err := m.Council.States(m.Report(s.Health())); err == nil {
			return connect.NewResponse(s.clusterStatus(ctx, states)), nil
		}
	}
	var why error
	if leader := m.Peers.Leader(); leader != "" && leader != m.Self {
		wait, cancel := context.WithTimeout(ctx, leaderPatience)
		defer cancel()
		r, err := m.Peers.Cluster(leader).Status(wait, connect.NewRequest(req.Msg))
		if err == nil && !r.Msg.Partial {
			return connect.NewResponse(r.Msg), nil
		}
		why = err
	}
	return connect.NewResponse(s.withoutLeader(ctx, why)), nil
}

func (s clusterService) clusterStatus(ctx context.Context, states []member.State) *varvev1.ClusterStatusResponse {
	voters, mayFail := member.MayFail(states)
	view := s.Log.View()
	out := &varvev1.ClusterStatusResponse{
		Cluster: s.Cluster, Voters: uint32(voters), MayFail: uint32(mayFail), Revision: uint64(view.Revision()), Problems: member.Problems(states), Pools: pools(view),
	}
	for i := range states {
		x := &states[i]
		n := s.clusterNode(ctx, x)
		if n.Lag = out.Revision - min(n.Revision, out.Revision); x.Heard.IsZero() {
			n.Lag = 0 // the lag is unknown
		}
		if x.Role == member.RoleLeader {
			out.Leader = x.Name
		}
		out.Nodes = append(out.Nodes, n)
	}
	return out
}

func (s clusterService) clusterNode(ctx context.Context, x *member.State) *varvev1.ClusterNode {
	n := &varvev1.ClusterNode{
		Name: x.Name, Address: x.PeerAddress, Role: x.Role, Version: x.Node.Version, Revision: uint64(x.Report.Revision), Problems: x.Problems,
		Silent: x.Silent(), Zone: x.Zone, JoinedUnixNs: s.joined(ctx, x.Node),
	}
	if !x.Heard.IsZero() {
		n.HeardUnixNs = x.Heard.UnixNano()
	}
	for _, r := range x.EndpointCIDRs {
		n.EndpointCidrs = append(n.EndpointCidrs, r.String())
	}
	return n
}

func pools(view fsm.View) (out []*varvev1.AddressPool) {
	now := view.Settings()
	for _, p := range []fsm.Pool{now.IPv4Pool, now.IPv6Pool} {
		out = append(out, &varvev1.AddressPool{Cidr: p.CIDR.String(), MaskSize: uint32(p.MaskSize)})
	}
	return out
}

// joined returns when a node joined, from the record of its first key; 0 if the log no longer has this
// record.
func (s *Server) joined(ctx context.Context, n *fsm.Node) int64 {
	if len(n.Keys) == 0 {
		return 0
	}
	at := n.Keys[0].Revision
	if ns, ok := s.times.Load(at); ok {
		return ns.(int64)
	}
	r, err := s.Past.Record(ctx, at)
	if err != nil {
		return 0
	}
	s.times.Store(at, r.TimeNS)
	return r.TimeNS
}

// withoutLeader answers from this node's log, and adds the reason why the leader did not answer.
func (s clusterService) withoutLeader(ctx context.Context, why error) *varvev1.ClusterStatusResponse {
	view := s.Log.View()
	problem := "there is no leader: everything in force stays in force, but nothing can be appended; check that most of the voters run and can reach each other"
	if why != nil {
		problem = fmt.Sprintf("the leader does not answer (%v): everything in force stays in force", why)
	}
	out := &varvev1.ClusterStatusResponse{Cluster: s.Cluster, Revision: uint64(view.Revision()), Partial: true, Problems: []string{problem}, Pools: pools(view)}
	voters := map[string]bool{}
	for _, v := range s.Members.Peers.Voters() {
		voters[v.ID] = true
	}
	for n := range view.Nodes() {
		if n.Left {
			continue
		}
		x := member.State{Node: n, Role: member.RoleWorker}
		if voters[n.ServerID] {
			x.Role = member.RoleVoter
			out.Voters++
		}
		if n.ServerID == s.Members.Self {
			x.Report, x.Heard = s.Members.Report(s.Health()), time.Now()
		}
		out.Nodes = append(out.Nodes, s.clusterNode(ctx, &x))
	}
	return out
}

func (s clusterService) CreateToken(ctx context.Context, req *connect.Request[varvev1.CreateTokenRequest]) (*connect.Response[varvev1.CreateTokenResponse], error) {
	if s.Authority == nil {
		return nil, s.auth.askVoters("this node does not vote, and cannot let others in")
	}
	if s.Members.Address == "" {
		return nil, failedPrecondition("no other machine can reach this node: its agent runs with --cluster-address off, or the port is taken; see its log")
	}
	if req.Msg.LifetimeNs < 0 {
		return nil, invalid("lifetime: is negative")
	}
	token, expires, err := s.Members.Gate.CreateToken(ctx, ActorFrom(ctx).Proto(), time.Duration(req.Msg.LifetimeNs), req.Msg.Worker)
	if err != nil {
		return nil, appendError(err)
	}
	return connect.NewResponse(&varvev1.CreateTokenResponse{Token: token.Line(), Id: token.ID, Address: s.Members.Address, ExpiresUnixNs: expires.UnixNano()}), nil
}

func (s clusterService) ListTokens(context.Context, *connect.Request[varvev1.ListTokensRequest]) (*connect.Response[varvev1.ListTokensResponse], error) {
	out := new(varvev1.ListTokensResponse)
	for c := range s.Log.View().Credentials() {
		if c.Kind == eventpb.CredentialKind_TOKEN && time.Now().UnixNano() < c.ExpiresNS {
			out.Tokens = append(out.Tokens, &varvev1.JoinToken{Id: c.ID, ExpiresUnixNs: c.ExpiresNS, Worker: c.Worker, Cluster: c.Role == eventpb.Role_ROLE_FOLLOWER})
		}
	}
	return connect.NewResponse(out), nil
}

func (s clusterService) RevokeToken(ctx context.Context, req *connect.Request[varvev1.RevokeTokenRequest]) (*connect.Response[varvev1.RevokeTokenResponse], error) {
	if c, ok := s.Log.View().Credential(req.Msg.Id); !ok || c.Kind != eventpb.CredentialKind_TOKEN {
		return nil, notFound("token %q does not exist; `varve token list` shows the valid ones", req.Msg.Id)
	}
	r, err := s.append(ctx, &eventpb.Event{Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: req.Msg.Id}}})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.RevokeTokenResponse{Revision: uint64(r.Revision)}), nil
}

func (s clusterService) RemoveNode(ctx context.Context, req *connect.Request[varvev1.RemoveNodeRequest]) (*connect.Response[varvev1.RemoveNodeResponse], error) {
	n, ok := s.Log.View().Node(req.Msg.Name)
	switch {
	case !ok || n.Left:
		return nil, notFound("node %q is not in the cluster; `varve node list` shows all nodes", req.Msg.Name)
	case n.ServerID == s.Members.Self:
		return nil, failedPrecondition("node %q cannot remove itself; run the command on another node", req.Msg.Name)
	}
	if voters := s.Members.Peers.Voters(); len(voters) == 1 && voters[0].ID == n.ServerID {
		return nil, failedPrecondition("node %q is the only voter; let machines join until there are three voters, then remove it", req.Msg.Name)
	}
	r, err := s.append(ctx, &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: req.Msg.Name}}})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.RemoveNodeResponse{Revision: uint64(r.Revision)}), nil
}

func (s clusterService) AddNodeRange(ctx context.Context, req *connect.Request[varvev1.AddNodeRangeRequest]) (*connect.Response[varvev1.AddNodeRangeResponse], error) {
	r, err := s.append(ctx, &eventpb.Event{Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{
		Name: req.Msg.Name, EndpointCidr: req.Msg.EndpointCidr, Ipv6: req.Msg.Ipv6,
	}}})
	if err != nil {
		return nil, err
	}
	if err := s.Members.Await(ctx, r.Revision); err != nil {
		return nil, err
	}
	out := &varvev1.AddNodeRangeResponse{Revision: uint64(r.Revision)}
	if n, ok := s.Log.View().Node(req.Msg.Name); ok {
		for _, p := range n.EndpointCIDRs {
			out.EndpointCidrs = append(out.EndpointCidrs, p.String())
		}
	}
	return connect.NewResponse(out), nil
}

// peersService answers other nodes.
type peersService struct{ *Server }

var _ varvev1connect.PeerServiceHandler = peersService{}

var errNoNode = denied("only nodes of the cluster may call this")

// Commit appends events that another node has accepted. A node that never votes may append only events about
// itself. Without events, the answer has only the newest revision.
func (s peersService) Commit(ctx context.Context, req *connect.Request[varvev1.CommitRequest]) (*connect.Response[varvev1.CommitResponse], error) {
	from, ok := s.Log.View().NodeByServer(ActorFrom(ctx).ID)
	if !ok {
		return nil, errNoNode
	}
	if len(req.Msg.Events) == 0 && s.Members.Council != nil {
		if err := s.Members.ProveLead(ctx); err != nil {
			leader, _ := s.Members.leader()
			return nil, member.NotLeader(leader)
		}
		return connect.NewResponse(&varvev1.CommitResponse{Head: uint64(s.Log.View().Revision())}), nil
	}
	if from.Worker {
		for _, b := range req.Msg.Events {
			if err := ownFact(s.Log.View(), from, b); err != nil {
				return nil, appendError(err)
			}
		}
	}
	results, err := s.Members.Commit(ctx, req.Msg.Each, req.Msg.Events)
	if errors.Is(err, log.ErrNotLeader) {
		leader, _ := s.Members.leader()
		return nil, member.NotLeader(leader)
	}
	if err != nil {
		return nil, appendError(err)
	}
	out := new(varvev1.CommitResponse)
	for _, r := range results {
		out.Results = append(out.Results, &varvev1.AppendResult{Outcome: varvev1.Outcome(r.Outcome), Revision: uint64(r.Revision), Reason: r.Reason})
		out.Head = max(out.Head, uint64(r.Head))
	}
	return connect.NewResponse(out), nil
}

// ownFact checks an event of a node that never votes. Such a node may append only events about itself, and
// may ask for an address range from the pool. It may not report that it has left, because it could then join
// again as a voter.
func ownFact(view fsm.View, n *fsm.Node, event []byte) error {
	e, err := log.Unmarshal(event)
	if err != nil {
		return err
	}
	kind, err := log.KindOf(e)
	if err != nil {
		return err
	}
	server := cmp.Or(e.GetOrigin().GetServerId(), n.ServerID)
	asks := e.GetNodeRangeAdded() != nil && e.GetNodeRangeAdded().EndpointCidr == ""
	if !kind.IsNodeFact() && !asks || kind == log.KindNodeLeft || e.GetActor().GetRole() != eventpb.Role_ROLE_NODE || e.GetOrigin().GetNode() != n.Name || server != n.ServerID {
		return fmt.Errorf("%w: node %s never votes, so it may change only facts about itself; call a voter with your own certificate (varve certificate create)", log.ErrForbidden, n.Name)
	}
	if err := harmsOthers(view, n, e); err != nil {
		return fmt.Errorf("%w: node %s never votes, so it may change only facts about itself: %w", log.ErrForbidden, n.Name, err)
	}
	return nil
}

// harmsOthers returns an error if a node's event about itself would harm others: by taking an endpoint of
// another node, by taking addresses that the cluster did not give to it, or by pretending to be an API
// server.
func harmsOthers(view fsm.View, n *fsm.Node, e *eventpb.Event) error {
	own := func(text string) error {
		p, err := netip.ParsePrefix(text)
		if err == nil && !slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Bits() <= p.Bits() && r.Contains(p.Addr()) }) {
			err = fmt.Errorf("endpoint_cidrs: %s: the cluster gave it %v; `varve node add-range` gives it more", text, n.EndpointCIDRs)
		}
		return err
	}
	ranges, server := e.GetNodeUpdated().GetEndpointCidrs(), e.GetNodeUpdated().GetKubeApiserver()
	if j := e.GetNodeJoined(); j != nil {
		ranges, server = j.EndpointCidrs, j.KubeApiserver
	}
	for _, r := range ranges {
		if err := own(r); err != nil {
			return err
		}
	}
	if server && !n.KubeAPIServer {
		return errors.New("kube_apiserver: a node that never votes cannot have an API server; let the agent run as a node that may vote")
	}
	created := e.GetEndpointCreated()
	ref := fsm.EndpointRef{Namespace: created.GetRef().GetNamespace(), Name: created.GetRef().GetName()}
	if old, ok := view.Endpoint(ref); ok && created != nil && old.Node != n.Name {
		return fmt.Errorf("endpoint %s: belongs to node %s; delete it there, or remove that node, before you add it here", ref, old.Node)
	}
	for _, b := range created.GetAddresses() {
		a, _ := netip.AddrFromSlice(b)
		if err := own(netip.PrefixFrom(a, a.BitLen()).String()); err != nil {
			return fmt.Errorf("endpoint %s: %w", ref, err)
		}
	}
	return nil
}

func (s peersService) Report(ctx context.Context, req *connect.Request[varvev1.ReportRequest]) (*connect.Response[varvev1.ReportResponse], error) {
	m, id := s.Members, ActorFrom(ctx).ID
	from, ok := s.Log.View().NodeByServer(id)
	if !ok {
		return nil, errNoNode
	}
	if m.Council == nil {
		return nil, member.NotLeader(m.Peers.Leader())
	}
	r := member.Report{
		Revision: log.Revision(req.Msg.Revision), First: log.Revision(req.Msg.FirstRevision), Problems: legible(req.Msg.Problems),
		Time: time.Unix(0, req.Msg.TimeUnixNs), Voter: req.Msg.Voter, Vocabulary: req.Msg.VocabularyId,
	}
	copy(r.Chain[:], req.Msg.Chain)
	copy(r.Digest[:], req.Msg.StateDigest)
	if err := s.samePast(ctx, &r); err != nil {
		r.Problems = append(r.Problems, err.Error())
	}
	vote, err := m.Council.Hear(id, r)
	if err != nil {
		return nil, err
	}
	out := &varvev1.ReportResponse{TimeUnixNs: time.Now().Add(-m.Council.Clock.Ahead()).UnixNano(), Leader: m.Self, Vote: vote, Peers: peersProto(m.Council.Peers())}
	out.WantVocabulary = m.Council.Readers.Learn(req.Msg.VocabularyId, req.Msg.Vocabulary)
	if vote && !r.Voter {
		if out.Authority, err = m.Gate.Authority.Encode(); err != nil {
			return nil, err
		}
	}
	if req.Msg.Head != "" {
		m.Heads.Hear(ctx, []string{req.Msg.Head})
		out.Heads = m.Heads.Others(from.Name)
	}
	if len(req.Msg.PublicKey) > 0 {
		if out.Certificate, err = m.Gate.Certify(id, req.Msg.PublicKey, from.PeerAddress); err != nil {
			return nil, connect.NewError(connect.CodeInvalidArgument, err)
		}
	}
	return connect.NewResponse(out), nil
}

// samePast compares the log and state of another node with this one. Raft compares only the numbers of
// entries, so it would not notice changed files. Nodes that do not vote compare the chain with each record, so
// only their state remains.
func (s peersService) samePast(ctx context.Context, r *member.Report) error {
	if r.Chain.IsZero() {
		return nil
	}
	const remedy = "somebody changed the files of one of the two nodes. Find out which one with a head that you have kept (varve log verify --witness); remove that node and let it join again"
	if r.Voter {
		chain, err := s.Past.ChainAt(ctx, r.Revision)
		if err == nil && chain != r.Chain {
			return fmt.Errorf("its past differs from that of node %s: at revision %d its chain value is %.8s, there it is %.8s; %s", s.Node, r.Revision, r.Chain, chain, remedy)
		}
	}
	if now := s.Log.View(); now.Revision() == r.Revision && now.Digest() != r.Digest {
		return fmt.Errorf("its state differs from that of node %s: at revision %d its digest is %.8s, there it is %.8s; %s", s.Node, r.Revision, r.Digest, now.Digest(), remedy)
	}
	return nil // or they cannot be compared, because this node no longer has the record, or does not have it yet
}

const (
	maxProblems     = 32
	maxProblemBytes = 512
)

// legible limits the length of problems that another node reports, and removes control characters, which
// could affect the reader's terminal.
func legible(problems []string) []string {
	out := slices.Clone(problems[:min(len(problems), maxProblems)])
	for i, p := range out {
		p = strings.ToValidUTF8(p[:min(len(p), maxProblemBytes)], "")
		out[i] = strings.Map(func(r rune) rune {
			if unicode.IsPrint(r) {
				return r
			}
			return ' '
		}, p)
	}
	return out
}

func peersProto(all []member.Peer) []*varvev1.Peer {
	out := make([]*varvev1.Peer, len(all))
	for i, p := range all {
		out[i] = &varvev1.Peer{Id: p.ID, Name: p.Name, Address: p.Address}
	}
	return out
}

// joinService answers machines that have only a token.
type joinService struct{ *Server }

var _ varvev1connect.JoinServiceHandler = joinService{}

func (s joinService) Join(ctx context.Context, req *connect.Request[varvev1.JoinRequest]) (*connect.Response[varvev1.JoinResponse], error) {
	r, m := req.Msg, s.Members
	token, err := m.Gate.Token(r.Token)
	if r.NodeToken != "" {
		token, err = m.Gate.NodeToken(ctx, r.NodeToken, r.Node)
	}
	if err != nil {
		return nil, connect.NewError(connect.CodePermissionDenied, err)
	}
	out := &varvev1.JoinResponse{Cluster: s.Cluster, Authority: m.Root}
	if r.AskVoters {
		out.Peers = peersProto(slices.DeleteFunc(m.Peers.Voters(), func(p member.Peer) bool { return p.Address == "" }))
		return connect.NewResponse(out), nil
	}
	leader, leads := m.leader()
	if !leads {
		out.Peers = peersProto(slices.DeleteFunc(m.Peers.Voters(), func(p member.Peer) bool { return p.ID != leader }))
		return connect.NewResponse(out), nil
	}
	out.Certificate, err = m.Gate.Admit(ctx, member.Application{
		Node: r.Node, PublicKey: r.PublicKey, PeerAddress: r.PeerAddress, Ranges: r.EndpointCidrs,
		Version: r.Version, Zone: r.Zone, Worker: r.Worker, Time: time.Unix(0, r.TimeUnixNs), Cluster: r.Cluster,
	}, token)
	switch {
	case errors.Is(err, log.ErrNotLeader), errors.Is(err, log.ErrUncertain), errors.Is(err, member.ErrAskAgain): // the machine tries another node
		return connect.NewResponse(out), nil
	case err != nil:
		return nil, connect.NewError(connect.CodeFailedPrecondition, err)
	}
	out.Peers = peersProto(m.Council.Peers())
	return connect.NewResponse(out), nil
}

// ServeJoins answers machines that want to join, until ctx ends. The connections come from package port, with
// its protocol Join.
func (s *Server) ServeJoins(ctx context.Context, l net.Listener) error {
	mux := http.NewServeMux()
	mux.Handle(varvev1connect.NewJoinServiceHandler(joinService{s}, connect.WithReadMaxBytes(maxJoinBytes)))
	mux.Handle(varvev1connect.NewMeetServiceHandler(meetService{s}, connect.WithReadMaxBytes(maxJoinBytes)))
	h := &http.Server{Handler: logPanics(mux, s.Logger), ReadHeaderTimeout: 10 * time.Second}
	return ServeHTTP(ctx, h, plain{l})
}

// maxJoinBytes is the size limit for a request to join, since anybody can send one.
const maxJoinBytes = 64 << 10

// plain hides that the connections use TLS. Otherwise package http would look for a function for their TLS
// protocol, instead of serving them.
type plain struct{ net.Listener }

func (l plain) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return plainConn{c}, nil
}

type plainConn struct{ net.Conn }
