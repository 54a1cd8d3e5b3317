package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// The code in peerapi*.go implements PeerService and JoinService: the calls of nodes, and of machines that want to become one.

// PeerLog is the part of server.Log that this package calls.
type PeerLog interface {
	View() fsm.View
	Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
}

// PeerProjector is the part of server.Projector that this package calls.
type PeerProjector interface {
	Wait(ctx context.Context, revision log.Revision) error
}

// PeerService has the handlers of varve.v1.PeerService, which answers other nodes of this cluster.
type PeerService struct {
	Node          string
	Log           PeerLog
	Past          *past.Past
	Projector     PeerProjector
	ArchivedFlows archive.FlowStore           // nil: the cluster has no archive for flows
	LastFlows     func(context.Context) error // sends them; may be nil
	Authority     *trust.Authority            // nil: this node does not vote
	Members       *membership.Node
	Workloads     endpoint.Workloads // nil without an orchestrator
	States        *states.Reader
	Workers       *WorkerGuard
}

var _ varvev1connect.PeerServiceHandler = (*PeerService)(nil)

var errNoNode = access.Denied("only nodes of the cluster may call this")

// Commit appends events that another node has accepted. A node that never votes may append only events about
// itself. Without events, the answer has only the newest revision.
func (s *PeerService) Commit(
	ctx context.Context, req *connect.Request[varvev1.CommitRequest],
) (*connect.Response[varvev1.CommitResponse], error) {
	from, ok := s.Log.View().NodeByServer(access.ActorFrom(ctx).ID)
	if !ok {
		return nil, errNoNode
	}
	if len(req.Msg.Events) == 0 {
		err := log.ErrNotLeader
		if s.Members.Coordinator != nil {
			err = s.Members.Raft().ConfirmLead(ctx)
		}
		if errors.Is(err, raftlog.ErrStalled) {
			return nil, member.Stalled(err)
		}
		if err != nil {
			leader, _ := s.Members.Leader()
			return nil, member.NotLeader(leader, "")
		}
		return connect.NewResponse(&varvev1.CommitResponse{Head: uint64(s.Log.View().Revision())}), nil
	}
	commit := s.Members.Commit
	if s.Members.IsWorker(from) {
		commit = podLabelGuard{
			Node: from.Name, Log: s.Log, Kubernetes: s.Workloads, ProveLead: s.Members.ProveLead, Append: commit,
			Permit: func(event []byte) error {
				view := s.Log.View()
				now, ok := view.NodeByServer(from.ServerID)
				if !ok {
					now = from
				}
				return s.Workers.Permit(ctx, view, now, event)
			},
		}.Commit
	}
	results, err := commit(ctx, req.Msg.Each, req.Msg.Events)
	if errors.Is(err, log.ErrNotLeader) {
		leader, _ := s.Members.Leader()
		return nil, member.NotLeader(leader, "")
	}
	if errors.Is(err, raftlog.ErrStalled) {
		return nil, member.Stalled(err)
	}
	if errors.Is(err, errUnknownPod) {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	if err != nil {
		return nil, apierr.FromLog(err)
	}
	out := new(varvev1.CommitResponse)
	out.Results, out.Head = convert.Results(results)
	return connect.NewResponse(out), nil
}

// Report implements PeerService.
func (s *PeerService) Report(
	ctx context.Context, req *connect.Request[varvev1.ReportRequest],
) (*connect.Response[varvev1.ReportResponse], error) {
	m, id := s.Members, access.ActorFrom(ctx).ID
	from, ok := s.Log.View().NodeByServer(id)
	if !ok {
		return nil, errNoNode
	}
	if m.Coordinator == nil {
		return nil, member.NotLeader(m.Peers.Leader(), "")
	}
	if leader, leads := m.Coordinator.Leads(); !leads {
		if n, ok := s.Log.View().NodeByServer(leader); ok {
			return nil, member.NotLeader(leader, n.PeerAddress)
		}
	}
	oldCA, err := s.observeCertificate(ctx, id)
	if err != nil {
		return nil, err
	}
	r := member.Report{
		Revision: log.Revision(req.Msg.Revision), First: log.Revision(req.Msg.FirstRevision), Problems: convert.Problems(req.Msg.Problems),
		Time: time.Unix(0, req.Msg.TimeUnixNs), Voter: req.Msg.Voter, Vocabulary: req.Msg.VocabularyId,
		UpgradeWait: time.Duration(req.Msg.UpgradeWaitNs),
		Enforced:    log.Revision(req.Msg.EnforcedRevision),
	}
	copy(r.Chain[:], req.Msg.Chain)
	copy(r.Digest[:], req.Msg.StateDigest)
	if err := s.checkSameHistory(ctx, &r); err != nil {
		r.Problems = append(r.Problems, err.Error())
	}
	vote, err := m.Coordinator.HandleReport(id, r, func() bool { return hasOtherEvents(ctx, m, s.Past, &r) })
	if err != nil {
		return nil, err
	}
	vote = vote && (r.Voter || !oldCA) // a new voter gets the keys of the CAs, so it must have the new certificate first
	out := &varvev1.ReportResponse{
		TimeUnixNs: m.Coordinator.Clock.Cluster().UnixNano(),
		Leader:     m.Self,
		Vote:       vote,
		Peers:      peersProto(m.Coordinator.Peers()),
	}
	out.Revision = uint64(s.Log.View().Revision())
	if err := m.Coordinator.CheckQuorum(); err != nil {
		out.Refusal = err.Error()
	}
	if m.UpgradeEndsNS != nil {
		out.UpgradeEndsUnixNs = m.UpgradeEndsNS()
	}
	out.WantVocabulary = m.Coordinator.Vocabularies.Learn(req.Msg.VocabularyId, req.Msg.Vocabulary)
	if vote && !r.Voter {
		out.Authority, err = m.Admitter.Authority.Encode()
		if err != nil {
			return nil, err
		}
	}
	if req.Msg.Head != "" {
		m.Heads.Receive(ctx, []string{req.Msg.Head})
		out.Heads = m.Heads.Others(from.Name)
	}
	if len(req.Msg.PublicKey) > 0 {
		names := req.Msg.CertificateNames
		if m.IsWorker(from) {
			names = nil
		}
		out.Certificate, err = m.Admitter.Renew(from, req.Msg.PublicKey, names)
		if err != nil && !errors.Is(err, member.ErrAskAgain) { // then the node asks again in its next report
			return nil, connect.NewError(connect.CodeInvalidArgument, err)
		}
		out.Certificate, out.Issuers = m.Admitter.Authority.WithIssuers(out.Certificate)
	}
	response := connect.NewResponse(out)
	if m.Coordinator.WantsNewConnection(id) || oldCA { // only a new connection shows a new certificate
		response.Header().Set("Connection", "close") // in HTTP/2, net/http sends GOAWAY for it
	}
	return response, nil
}

// hasOtherEvents reports whether a node's log is longer than this one, or differs from it.
func hasOtherEvents(ctx context.Context, m *membership.Node, own *past.Past, r *member.Report) bool {
	if r.Chain.IsZero() {
		return false // its log is empty, or its version does not report the chain value
	}
	soon, cancel := context.WithTimeout(ctx, time.Second) // another voter may have applied an event before the leader
	defer cancel()
	if m.Await(soon, r.Revision) != nil {
		return true
	}
	chain, err := own.ChainAt(ctx, r.Revision)
	return err == nil && chain != r.Chain
}

// checkSameHistory compares the log and state of another node with this one. Raft compares only the numbers of entries, so it
// would not notice changed files. For a node that does not vote, only the state is compared, because such a node
// checks the chain itself at each record.
func (s *PeerService) checkSameHistory(ctx context.Context, r *member.Report) error {
	if r.Chain.IsZero() {
		return nil
	}
	const remedy = "somebody changed the files of one of the two nodes. " +
		"Find out which one with a head that you have kept (varve log verify --witness); remove that node and let it join again"
	if r.Voter {
		chain, err := s.Past.ChainAt(ctx, r.Revision)
		if err == nil && chain != r.Chain {
			return fmt.Errorf("its past differs from that of node %s: at revision %d its chain value is %.8s, there it is %.8s; %s",
				s.Node, r.Revision, r.Chain, chain, remedy)
		}
	}
	if now := s.Log.View(); now.Revision() == r.Revision && now.Digest() != r.Digest {
		return fmt.Errorf("its state differs from that of node %s: at revision %d its digest is %.8s, there it is %.8s; %s",
			s.Node, r.Revision, r.Digest, now.Digest(), remedy)
	}
	return nil // equal, or not comparable: this node has deleted the record, or does not have it yet
}

func peersProto(all []member.Peer) []*varvev1.Peer {
	out := make([]*varvev1.Peer, len(all))
	for i, p := range all {
		out[i] = &varvev1.Peer{Id: p.ID, Name: p.Name, Address: p.Address}
	}
	return out
}

// InForce implements PeerService.
func (s *PeerService) InForce(
	ctx context.Context, req *connect.Request[varvev1.InForceRequest],
) (*connect.Response[varvev1.InForceResponse], error) {
	if _, ok := s.Log.View().NodeByServer(access.ActorFrom(ctx).ID); !ok {
		return nil, errNoNode
	}
	revision := log.Revision(req.Msg.Revision)
	// The caller decides how long this node may take to get the event.
	if err := cmp.Or(s.Members.Await(ctx, revision), s.Projector.Wait(ctx, revision)); err != nil {
		if errors.Is(err, context.DeadlineExceeded) {
			return nil, connect.NewError(connect.CodeDeadlineExceeded, err)
		}
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	return connect.NewResponse(&varvev1.InForceResponse{}), nil
}

// StateAt implements PeerService.
func (s *PeerService) StateAt(
	ctx context.Context, req *connect.Request[varvev1.StateAtRequest],
) (*connect.Response[varvev1.StateAtResponse], error) {
	out, err := s.States.Digests(ctx, req.Msg.Revision, req.Msg.Tables)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	return connect.NewResponse(out), nil
}
