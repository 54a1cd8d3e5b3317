package kubernetes

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// PolicySecret returns the only entry of a Secret that an HTTP rule names. The error is fs.ErrNotExist if there is no such Secret.
func (c *Client) PolicySecret(ctx context.Context, namespace, name string) ([]byte, error) {
	var s corev1.Secret
	err := c.core.Get().Namespace(namespace).Resource("secrets").Name(name).Do(ctx).Into(&s)
	values := slices.Collect(maps.Values(s.Data))
	switch {
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("%w; create the Secret, with one key", fs.ErrNotExist)
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf("varve may not read it; add %s/%s to the Helm value policySecrets", namespace, name)
	case err != nil:
		return nil, err
	case len(values) != 1:
		return nil, fmt.Errorf("%w: it has %d keys; give it exactly one", policy.ErrInvalid, len(values))
	}
	return values[0], nil
}

// waitsForUpgrade reports whether a policy names a Secret, which the last release could not read from the log.
func waitsForUpgrade(view fsm.View, set *eventpb.PolicySet) bool {
	return set != nil && upgrade.Admit(view, &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: set}}) != nil
}

// admittedPolicy returns a policy without the HTTP rules that the log does not take yet. So it allows less.
func admittedPolicy(view fsm.View, set *eventpb.PolicySet) *eventpb.PolicySet {
	if !waitsForUpgrade(view, set) {
		return set
	}
	namesSecret := func(r *eventpb.HttpRule) bool {
		return slices.ContainsFunc(r.Headers, func(h *eventpb.HttpHeader) bool { return h.Secret != "" })
	}
	set = proto.CloneOf(set)
	for _, spec := range set.Specs {
		for _, rule := range slices.Concat(spec.Ingress, spec.Egress) {
			for _, port := range rule.Ports {
				if port.Http != nil {
					port.Http.Rules = slices.DeleteFunc(port.Http.Rules, namesSecret)
				}
			}
		}
	}
	return set
}

// secretFindings returns a finding for each policy that [admittedPolicy] has reduced. It lets the follower complete those
// that the log takes by now.
func (s *survey) secretFindings(view fsm.View) (found []finding) {
	for key := range s.reduced.Range {
		ref, _ := key.(policy.Ref)
		w := s.wantedPolicy(ref)
		if w != nil && waitsForUpgrade(view, w.event.GetPolicySet()) {
			const text = "its HTTP rules with a secret match no request yet; upgrade all nodes, and run `varve cluster upgrade finish`"
			found = append(found, finding{problemWaiting, w.object.ref, text})
			continue
		}
		s.reduced.Delete(ref)
		i := slices.IndexFunc(policyKinds, func(k policyKind) bool { return k.kind == ref.Kind })
		sourceNamed(s.sources, policyKinds[i].resource.Resource).markDirty([]string{strings.TrimPrefix(ref.Namespace+"/"+ref.Name, "/")})
	}
	return found
}
