package nodes

import (
	"context"
	"encoding/json"
	"net/http"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// checkLeaderCall returns an error unless the caller may be the leader, and this node has the part that answers.
func (s *PeerService) checkLeaderCall(ctx context.Context) error {
	if from, ok := s.Log.View().NodeByServer(access.ActorFrom(ctx).ID); !ok || s.Members.IsWorker(from) {
		return access.Denied("only nodes that may vote may call this")
	}
	return s.Members.CheckOwners(s.Node)
}

// Announcing implements PeerService.
func (s *PeerService) Announcing(
	ctx context.Context, req *connect.Request[varvev1.AnnouncingRequest],
) (*connect.Response[varvev1.AnnouncingResponse], error) {
	if err := s.checkLeaderCall(ctx); err != nil {
		return nil, err
	}
	return connect.NewResponse(s.Members.Owners.Announcing(ctx, req.Msg)), nil
}

// ProbeMachine implements PeerService. It probes only addresses that the log has for nodes of this cluster.
func (s *PeerService) ProbeMachine(
	ctx context.Context, req *connect.Request[varvev1.ProbeMachineRequest],
) (*connect.Response[varvev1.ProbeMachineResponse], error) {
	if err := s.checkLeaderCall(ctx); err != nil {
		return nil, err
	}
	n, ok := s.Log.View().Node(req.Msg.Node)
	isMember := ok && !n.Left && n.Cluster() == ""
	if !isMember || n.PeerAddress == "" {
		return nil, apierr.NotFound("node %.80q has no address in this cluster", req.Msg.Node)
	}
	return connect.NewResponse(&varvev1.ProbeMachineResponse{Answers: s.Members.Owners.Reaches(ctx, n.PeerAddress)}), nil
}

// PlanSpread implements PeerService.
func (s *PeerService) PlanSpread(
	context.Context, *connect.Request[varvev1.PlanSpreadRequest],
) (*connect.Response[varvev1.PlanSpreadResponse], error) {
	plan, err := s.Members.PlanSpread()
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(plan), nil
}

// AnswerSpeaker answers [speakerlink.PathStale]. The caller has no certificate.
func (s *PeerService) AnswerSpeaker(w http.ResponseWriter, r *http.Request) {
	var q speakerlink.Query
	if err := json.NewDecoder(r.Body).Decode(&q); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if s.Members.Owners == nil {
		http.NotFound(w, r)
		return
	}
	answer, err := s.Members.Owners.AnswerSpeaker(q)
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	_ = json.NewEncoder(w).Encode(answer) // fails only if the speaker has gone
}
