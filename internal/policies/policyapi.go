package policies

import (
	"context"
	"slices"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/guard"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/advice"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/fit"
	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The code in policyapi*.go implements PolicyService: applying and listing policies, and verdicts about connections.

// PolicyService has the handlers of varve.v1.PolicyService.
type PolicyService struct {
	Cluster    string
	Node       string
	TunnelPort int
	StaysOpen  []string // the connections that policies for nodes never close
	NoProxies  string   // why rules that need a proxy do not work on this node; "" if they work
	Log        states.Source
	OtherNodes fanout.Nodes
	Auditor    *audit.Auditor
	States     *states.Reader
	Writer     *changes.Writer
	Staged     *changes.StagedAppender
	Fit        *fit.Checker
	Proxy      *proxy.DNSClient
	Guards     *guard.Starter
}

// Apply implements PolicyService.
func (s *PolicyService) Apply(
	ctx context.Context, req *connect.Request[varvev1.ApplyPolicyRequest],
) (*connect.Response[varvev1.ApplyPolicyResponse], error) {
	files, err := s.parseAll(req.Msg)
	if err != nil {
		return nil, err
	}
	policies := files.policies()
	if req.Msg.ExpectedRevision != nil && len(policies) != 1 {
		return nil, apierr.Invalid("expected_revision: the manifest contains %d policies; this field works only with one", len(policies))
	}
	watch, err := s.Guards.Watch(req.Msg.WatchNs, req.Msg.RequestId)
	if err != nil {
		return nil, err
	}
	try, err := s.Writer.Begin(ctx, req.Msg.RequestId)
	if err != nil {
		return nil, err
	}
	view := try.View
	resp := &varvev1.ApplyPolicyResponse{Warnings: files.warnings(view, s.NoProxies)}
	resp.Conflicts, err = s.conflicts(ctx, req.Msg, view, policies)
	if err != nil {
		return nil, err
	}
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
		e, err := s.Writer.Event(ctx, &eventpb.Event{
			ExpectedRevision: expectedRevision(req.Msg, a),
			Payload:          &eventpb.Event_PolicySet{PolicySet: p.Set},
		})
		if err != nil {
			return nil, err
		}
		events, changed, setting = append(events, e), append(changed, a), append(setting, p)
	}
	if err := s.Staged.Identify(ctx, try, events, req.Msg); err != nil {
		return nil, err
	}
	if len(events) > 0 && !try.Has(len(events)-1) {
		if err := s.Fit.Preparing(!req.Msg.DryRun).Policies(try.Now, setting); err != nil {
			return nil, apierr.FromFit(err)
		}
	}
	if advice.SelectNodes(policies) {
		resp.StaysOpen, resp.Warnings = s.StaysOpen, append(resp.Warnings, advice.BGP(view, req.Msg.Source)...)
	}
	if req.Msg.DryRun {
		resp.ComparedRevision = uint64(view.Revision())
		return connect.NewResponse(resp), nil
	}
	revision := view.Revision()
	if len(events) > 0 {
		results, err := s.append(ctx, try, events, watch)
		if err != nil {
			return nil, err
		}
		for i, r := range results {
			changed[i].Revision = uint64(r.Revision)
		}
		revision = max(revision, changes.NewestOf(results))
	}
	if err := s.Writer.Enforced(ctx, revision); err != nil {
		return nil, err
	}
	resp.Guard, err = watch.Guard(ctx, lastOf(changed), len(changed))
	if err != nil {
		return nil, err
	}
	if req.Msg.Wait {
		resp.Nodes, resp.Behind = s.OtherNodes.AwaitInForce(ctx, revision)
	} else if req.Msg.NameBehind {
		resp.Behind = s.OtherNodes.Behind(ctx, revision)
	}
	return connect.NewResponse(resp), nil
}

// parse is [policy.Parse], but the policies are as the log stores them.
func (s *PolicyService) parse(source, manifest string) ([]*policy.Policy, []policy.Warning, error) {
	policies, warnings, err := policy.Parse(source, []byte(manifest), policy.Options{Cluster: s.Cluster})
	for _, p := range policies {
		p.Set = policy.StoredPolicy(p.Set)
		if policy.StoredManifest(p.Set) == "" {
			warnings = append(warnings, policy.Warning{
				Source: source, Path: p.Ref.String(), Text: "so large that the log stores only its rules, without the manifest",
				Remedy: "keep the file, or split the policy",
			})
		}
	}
	return policies, warnings, err
}

// Validate implements PolicyService.
func (s *PolicyService) Validate(
	ctx context.Context, req *connect.Request[varvev1.ValidatePolicyRequest],
) (*connect.Response[varvev1.ValidatePolicyResponse], error) {
	policies, warnings, err := s.parse(req.Msg.Source, req.Msg.Manifest)
	resp := &varvev1.ValidatePolicyResponse{Errors: advice.ErrorMessages(err), Warnings: advice.WarningMessages(warnings)}
	if err != nil && len(resp.Errors) == 0 {
		return nil, apierr.FromPolicy(err)
	}
	view := s.Log.View()
	for _, p := range policies { // a delegate learns of a refusal before it applies the first of several files
		if old, ok := view.Policy(p.Ref); !access.IsDelegate(ctx) || (ok && proto.Equal(old.Set, p.Set)) {
			continue
		}
		if _, err := s.Writer.Event(ctx, &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: p.Set}}); err != nil {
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
		resp.Warnings = append(resp.Warnings, advice.Policies(view, req.Msg.Source, policies, s.NoProxies)...)
	}
	return connect.NewResponse(resp), nil
}

// refusals returns why Apply would refuse policies that are well formed.
func (s *PolicyService) refusals(view fsm.View, source string, policies []*policy.Policy) []*varvev1.PolicyError {
	if large := advice.TooLarge(source, policies); len(large) > 0 {
		return large
	}
	changed := slices.DeleteFunc(slices.Clone(policies), func(p *policy.Policy) bool {
		old, ok := view.Policy(p.Ref)
		return ok && proto.Equal(old.Set, p.Set)
	})
	if err := s.Fit.Policies(view, changed); err != nil {
		return []*varvev1.PolicyError{{Source: source, Problem: err.Error()}}
	}
	return nil
}

// List implements PolicyService.
func (s *PolicyService) List(
	ctx context.Context, req *connect.Request[varvev1.ListPoliciesRequest],
) (*connect.Response[varvev1.ListPoliciesResponse], error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.ListPoliciesResponse{Revision: uint64(c.View.Revision()), At: c.At}
	for p := range c.View.Policies() {
		if req.Msg.Namespace == "" || p.Policy.Ref.Namespace == req.Msg.Namespace {
			resp.Policies = append(resp.Policies, convert.Policy(c.View, p, s.Node))
		}
	}
	return connect.NewResponse(resp), nil
}

// Get implements PolicyService.
func (s *PolicyService) Get(
	ctx context.Context, req *connect.Request[varvev1.GetPolicyRequest],
) (*connect.Response[varvev1.GetPolicyResponse], error) {
	ref, err := policy.RefFromPB(req.Msg.Ref)
	if err != nil {
		return nil, apierr.Invalid("ref: %v", err)
	}
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	p, ok := c.View.Policy(ref)
	if !ok {
		return nil, apierr.NotFound("%s does not exist%s; `varve policy list` shows all policies%s",
			ref, c.AtSuffix(), apierr.PolicyHint(c.View, ref))
	}
	return connect.NewResponse(&varvev1.GetPolicyResponse{
		Policy:   convert.Policy(c.View, p, s.Node),
		Revision: uint64(c.View.Revision()),
		At:       c.At,
	}), nil
}

// Delete implements PolicyService.
func (s *PolicyService) Delete(
	ctx context.Context, req *connect.Request[varvev1.DeletePolicyRequest],
) (*connect.Response[varvev1.DeletePolicyResponse], error) {
	ref, err := policy.RefFromPB(req.Msg.Ref)
	if err != nil {
		return nil, apierr.Invalid("ref: %v", err)
	}
	try, err := s.Writer.Begin(ctx, req.Msg.RequestId)
	if err != nil {
		return nil, err
	}
	view := try.View
	p, ok := view.Policy(ref)
	var absent error
	if !ok {
		absent = apierr.NotFound("%s does not exist; `varve policy list` shows what does%s", ref, apierr.PolicyHint(view, ref))
	}
	if ok && !access.IsDelegate(ctx) && changes.RefusesMissing(try.Now, req.Msg.RequestId) { // a delegate may delete no group at all
		if err := view.CheckDeletion(p.Policy); err != nil {
			return nil, connect.NewError(connect.CodeFailedPrecondition, err)
		}
	}
	revision, err := s.Writer.Delete(ctx, try, absent, &eventpb.Event{
		ExpectedRevision: req.Msg.ExpectedRevision,
		Payload:          &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: req.Msg.Ref}},
	})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.DeletePolicyResponse{Revision: uint64(revision)}), nil
}
