package changes

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// FillPolicy compiles the rules of a policy from its manifest. If the client has also sent rules, they must
// be the same, because users see only the manifest. Without a manifest, users see the rules themselves.
func (wr *Writer) FillPolicy(set *eventpb.PolicySet) error {
	if set == nil || set.Manifest == "" {
		return nil
	}
	policies, warnings, err := policy.Parse("manifest", []byte(set.Manifest), policy.Options{Cluster: wr.Cluster})
	if err != nil {
		return apierr.FromPolicy(err)
	}
	if slices.ContainsFunc(warnings, func(w policy.Warning) bool { return w.Path == input.PassedOverPath }) {
		return apierr.Invalid("policy_set.manifest: has objects that are no policies; give only the policy")
	}
	if len(policies) != 1 {
		return apierr.Invalid("policy_set.manifest: %d documents; append one event for each", len(policies))
	}
	written := policy.StoredPolicy(policies[0].Set)
	if set.Ref != nil && !proto.Equal(set.Ref, written.Ref) {
		return apierr.Invalid("policy_set.ref: differs from the manifest's kind, namespace and name; leave it out")
	}
	if len(set.Specs) > 0 && !slices.EqualFunc(set.Specs, written.Specs, func(a, b *eventpb.PolicySpec) bool { return proto.Equal(a, b) }) {
		return apierr.Invalid("policy_set.specs: differ from the rules in the manifest; send only one of the two")
	}
	proto.Reset(set)
	proto.Merge(set, written)
	return nil
}
