package logapi

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// checkFit refuses a group whose policies or CIDR groups do not fit into the maps.
func (s *Service) checkFit(ctx context.Context, events []*eventpb.Event) error {
	var policies []*policy.Policy
	for _, e := range events {
		set := e.GetPolicySet()
		if set == nil {
			continue
		}
		p, err := policy.Compile(set)
		if err != nil && access.IsDelegate(ctx) {
			return apierr.FromPolicy(err)
		}
		if err != nil {
			return nil //nolint:nilerr // the log rejects the group, and says why
		}
		old, had := s.Log.View().Policy(p.Ref)
		if !had || !proto.Equal(old.Set, set) { // a repeated request needs no new row
			policies = append(policies, p)
		}
	}
	if len(policies) == 0 {
		return nil
	}
	return apierr.FromFit(s.Fit.Policies(s.Log.View(), policies))
}
