package whatifapi

import (
	"context"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/internal/view/recorded"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/server/internal/apierr"
)

// parseWhatIf returns the changes of policies that a request wants to try.
func (s *Service) parseWhatIf(req *varvev1.AuditReplayRequest) (audit.PolicyOverride, error) {
	var what audit.PolicyOverride
	for _, m := range append([]*varvev1.ReplayManifest{{Source: req.Source, Text: req.Manifest}}, req.Manifests...) {
		if m.Text == "" {
			continue
		}
		policies, _, err := policy.Parse(m.Source, []byte(m.Text), policy.Options{Cluster: s.Cluster})
		if err != nil {
			return what, apierr.FromPolicy(err)
		}
		what.Set = append(what.Set, policies...)
	}
	for i, pb := range req.Delete {
		ref, err := policy.RefFromPB(pb)
		if err != nil {
			return what, apierr.Invalid("delete[%d]: %v", i, err)
		}
		what.Delete = append(what.Delete, ref)
	}
	if req.AgainstRecord && (len(what.Set)+len(what.Delete) > 0 || s.Node != recorded.Node) {
		return what, apierr.Invalid("against_record: only a recorder compares verdicts, and it takes no policies for that; ask one with --socket")
	}
	if len(what.Set)+len(what.Delete) == 0 && !req.AgainstRecord {
		return what, apierr.Invalid("manifest, delete: both are empty; give policies to set or to delete")
	}
	return what, nil
}

// checkDeletable checks the policies that the request wants to delete. Each must exist now, or at the
// beginning of the time range.
func (s *Service) checkDeletable(ctx context.Context, what audit.PolicyOverride, fromNS int64) error {
	for i, ref := range what.Delete {
		if _, ok := s.Log.View().Policy(ref); ok {
			continue
		}
		c, err := s.States.At(ctx, time.Unix(0, fromNS).UTC().Format(time.RFC3339Nano))
		if err == nil {
			if _, ok := c.View.Policy(ref); ok {
				continue
			}
		}
		return apierr.NotFound("delete[%d]: %s exists neither now nor at the beginning of that time; `varve policy list` shows all policies",
			i, ref)
	}
	return nil
}
