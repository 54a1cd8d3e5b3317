package server

import (
	"context"
	"fmt"
	"slices"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/advise"
	"github.com/varve-net/varve/server/findings"
)

type policyService struct{ *Server }

func (s policyService) Apply(ctx context.Context, req *connect.Request[varvev1.ApplyPolicyRequest]) (*connect.Response[varvev1.ApplyPolicyResponse], error) {
	policies, warnings, err := policy.Parse(req.Msg.Source, []byte(req.Msg.Manifest), policy.Options{Cluster: s.Cluster})
	if err != nil {
		return nil, policyError(err)
	}
	if len(policies) == 0 {
		return nil, invalid("manifest: contains no policy")
	}
	if req.Msg.ExpectedRevision != nil && len(policies) != 1 {
		return nil, invalid("expected_revision: the manifest contains %d policies; this field works only with one", len(policies))
	}
	if large := findings.TooLarge(req.Msg.Source, policies); len(large) > 0 {
		return nil, connect.NewError(connect.CodeOutOfRange, fmt.Errorf("%s: %s; %s", large[0].Path, large[0].Problem, large[0].Remedy))
	}
	try, err := s.attempt(ctx, req.Msg.RequestId)
	if err != nil {
		return nil, err
	}
	view := try.view
	resp := &varvev1.ApplyPolicyResponse{Warnings: append(findings.Warnings(warnings), s.adviceOn(view, req.Msg.Source, policies)...)}
	var events []*eventpb.Event
	var setting []*policy.Policy
	var changed []*varvev1.AppliedPolicy
	for _, p := range policies {
		a := &varvev1.AppliedPolicy{Ref: p.Set.Ref, Action: varvev1.AppliedPolicy_CREATED}
		resp.Policies = append(resp.Policies, a)
		if old, ok := view.Policy(p.Ref); ok {
			a.Action, a.Revision = varvev1.AppliedPolicy_CONFIGURED, uint64(old.Revision)
			if proto.Equal(old.Set, p.Set) && req.Msg.ExpectedRevision == nil {
				a.Action = varvev1.AppliedPolicy_UNCHANGED
				continue
			}
		}
		e, err := s.event(ctx, &eventpb.Event{ExpectedRevision: req.Msg.ExpectedRevision, Payload: &eventpb.Event_PolicySet{PolicySet: p.Set}})
		if err != nil {
			return nil, err
		}
		events, changed, setting = append(events, e), append(changed, a), append(setting, p)
	}
	if err := try.number(events); err != nil {
		return nil, err
	}
	if len(events) > 0 && !try.has(len(events)-1) {
		if err := s.preflight(try.now, setting); err != nil {
			return nil, err
		}
	}
	if slices.ContainsFunc(policies, func(p *policy.Policy) bool {
		return slices.ContainsFunc(p.Specs, func(s policy.Spec) bool { return s.Nodes })
	}) {
		resp.StaysOpen, resp.Warnings = s.StaysOpen, append(resp.Warnings, bgpWarning(view, req.Msg.Source)...)
	}
	if req.Msg.DryRun {
		return connect.NewResponse(resp), nil
	}
	revision := view.Revision()
	if len(events) > 0 {
		results, err := s.appendManifest(ctx, events)
		if err != nil {
			return nil, err
		}
		for i, r := range results {
			changed[i].Revision = uint64(r.Revision)
		}
		revision = max(revision, newestOf(results))
	}
	if err := s.inForce(ctx, revision); err != nil {
		return nil, err
	}
	if req.Msg.Wait {
		resp.Nodes, resp.Behind = s.inForceEverywhere(ctx, revision)
	} else if req.Msg.NameBehind {
		resp.Behind = s.nodesBehind(ctx, revision)
	}
	return connect.NewResponse(resp), nil
}

// adviceOn returns warnings about new policies that follow from the state and from this node.
func (s policyService) adviceOn(view fsm.View, source string, policies []*policy.Policy) []*varvev1.PolicyWarning {
	out := findings.Advice(source, advise.Warnings(view, policies))
	out = append(out, unenforcedWarning(view, source)...)
	if s.NoProxies == "" {
		return out
	}
	for _, p := range policies {
		for i, spec := range p.Specs {
			if slices.ContainsFunc(spec.Rules, needsProxy) {
				out = append(out, &varvev1.PolicyWarning{
					Source: source, Path: fmt.Sprintf("%s specs[%d]", p.Ref, i),
					Problem: "its rules for DNS names or requests keep connections closed there: " + s.NoProxies, Remedy: "use ports and addresses, or run these containers on another node",
				})
			}
		}
	}
	return out
}

func needsProxy(r policy.Rule) bool {
	return slices.ContainsFunc(r.Ports, func(p policy.Port) bool { return p.DNS != nil || p.L7 != nil }) ||
		slices.ContainsFunc(r.Peers, func(p policy.Peer) bool { return p.FQDN != policy.FQDNSelector{} })
}

func (s policyService) Validate(ctx context.Context, req *connect.Request[varvev1.ValidatePolicyRequest]) (*connect.Response[varvev1.ValidatePolicyResponse], error) {
	policies, warnings, err := policy.Parse(req.Msg.Source, []byte(req.Msg.Manifest), policy.Options{Cluster: s.Cluster})
	resp := &varvev1.ValidatePolicyResponse{Errors: findings.Errors(err), Warnings: findings.Warnings(warnings)}
	if err != nil && len(resp.Errors) == 0 {
		return nil, policyError(err)
	}
	view := s.Log.View()
	for _, p := range policies { // a delegate learns of a refusal before it applies the first of several files
		if old, ok := view.Policy(p.Ref); ActorFrom(ctx).scope == nil || ok && proto.Equal(old.Set, p.Set) {
			continue
		}
		if _, err := s.event(ctx, &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: p.Set}}); err != nil {
			return nil, err
		}
	}
	if err == nil {
		resp.Errors = s.refusals(view, req.Msg.Source, policies)
	}
	if len(resp.Errors) == 0 {
		for _, p := range policies {
			resp.Valid = append(resp.Valid, p.Set.Ref)
		}
		resp.Revision = uint64(view.Revision())
		resp.Warnings = append(resp.Warnings, s.adviceOn(view, req.Msg.Source, policies)...)
	}
	return connect.NewResponse(resp), nil
}

// refusals returns why Apply would refuse policies that are well formed.
func (s policyService) refusals(view fsm.View, source string, policies []*policy.Policy) []*varvev1.PolicyError {
	if large := findings.TooLarge(source, policies); len(large) > 0 {
		return large
	}
	changed := slices.DeleteFunc(slices.Clone(policies), func(p *policy.Policy) bool {
		old, ok := view.Policy(p.Ref)
		return ok && proto.Equal(old.Set, p.Set)
	})
	if err := s.preflight(view, changed); err != nil {
		return []*varvev1.PolicyError{{Source: source, Problem: asConnect(err).Message()}}
	}
	return nil
}

func (s policyService) List(ctx context.Context, req *connect.Request[varvev1.ListPoliciesRequest]) (*connect.Response[varvev1.ListPoliciesResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.ListPoliciesResponse{Revision: uint64(c.view.Revision()), At: c.at}
	for p := range c.view.Policies() {
		if req.Msg.Namespace == "" || p.Policy.Ref.Namespace == req.Msg.Namespace {
			resp.Policies = append(resp.Policies, policyProto(c.view, p, s.Node))
		}
	}
	return connect.NewResponse(resp), nil
}

func (s policyService) Get(ctx context.Context, req *connect.Request[varvev1.GetPolicyRequest]) (*connect.Response[varvev1.GetPolicyResponse], error) {
	ref, err := policy.RefFromPB(req.Msg.Ref)
	if err != nil {
		return nil, invalid("ref: %v", err)
	}
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	p, ok := c.view.Policy(ref)
	if !ok {
		return nil, notFound("%s does not exist%s; `varve policy list` shows all policies%s", ref, c.atSuffix(), nearPolicies(c.view, ref))
	}
	return connect.NewResponse(&varvev1.GetPolicyResponse{Policy: policyProto(c.view, p, s.Node), Revision: uint64(c.view.Revision()), At: c.at}), nil
}

func (s policyService) Delete(ctx context.Context, req *connect.Request[varvev1.DeletePolicyRequest]) (*connect.Response[varvev1.DeletePolicyResponse], error) {
	ref, err := policy.RefFromPB(req.Msg.Ref)
	if err != nil {
		return nil, invalid("ref: %v", err)
	}
	if _, ok := s.Log.View().Policy(ref); !ok && req.Msg.RequestId == "" {
		return nil, notFound("%s does not exist; `varve policy list` shows what does%s", ref, nearPolicies(s.Log.View(), ref))
	}
	r, err := s.append(ctx, &eventpb.Event{
		RequestId: req.Msg.RequestId, ExpectedRevision: req.Msg.ExpectedRevision,
		Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: req.Msg.Ref}},
	})
	if err != nil {
		return nil, err
	}
	if err := s.inForce(ctx, r.Revision); err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.DeletePolicyResponse{Revision: uint64(r.Revision)}), nil
}

// policyProto describes a policy. It counts all endpoints that it selects, and names those on a node; "" for all nodes.
func policyProto(view fsm.View, p *fsm.Policy, node string) *varvev1.Policy {
	out := &varvev1.Policy{
		Ref: p.Set.Ref, Manifest: p.Set.Manifest, Specs: p.Set.Specs,
		CreatedRevision: uint64(p.Created), Revision: uint64(p.Revision),
	}
	candidates := view.Endpoints()
	if ref := p.Policy.Ref; policy.KindNamespaced(ref.Kind) { // it selects only endpoints in its own namespace
		candidates = view.EndpointsIn(ref.Namespace)
	}
	for ep := range candidates {
		id, ok := view.Identity(ep.Identity)
		if !ok {
			continue
		}
		for _, spec := range p.Policy.Specs {
			if spec.Selects(id.Labels) {
				out.ClusterEndpoints++
				if node == "" || ep.Node == node {
					out.Endpoints = append(out.Endpoints, ep.Ref.String())
				}
				break
			}
		}
	}
	return out
}
