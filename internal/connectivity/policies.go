package connectivity

import (
	"context"
	"slices"
)

// enforcer returns the pod whose policy denies a connection of the denialChecks.
func (c connection) enforcer() *pod {
	if c.from.role == client {
		return c.from
	}
	return c.to
}

// tryPolicies applies the policies, and reports the checks. controls has what each connection did before.
//
// The denials come first, also if the user has not asked for them: an allowed connection proves something only if
// its policies are in force.
func (r *run) tryPolicies(ctx context.Context, checks, denials []check, controls outcomes) error {
	for _, policy := range []object{ingressPolicy(r.admitted), egressPolicy(r.dns)} {
		if err := r.create(ctx, "/apis/networking.k8s.io/v1/namespaces/"+r.namespace+"/networkpolicies", policy, nil); err != nil {
			return err
		}
	}
	found := outcomes{}
	denied := connectionsOf(denials)
	for _, c := range denied {
		if !r.hasAgent(c.enforcer().node.Name) {
			found[c] = r.notInForce(c.enforcer())
		}
	}
	found = r.tryAgain(ctx, denied, mustBeDenied, controls, found)

	isolated := map[*pod]bool{}
	for _, c := range denied {
		isolated[c.enforcer()] = isolated[c.enforcer()] || found[c].state == OK
	}
	allowed := slices.DeleteFunc(connectionsOf(checks), func(c connection) bool { return slices.Contains(denied, c) })
	found = r.tryAgain(ctx, allowed, mustWork, controls, found)
	for _, c := range allowed {
		for _, end := range []*pod{c.from, c.to} {
			if end != nil && !isolated[end] && found[c].state == OK {
				found[c] = r.notInForce(end)
			}
		}
	}
	r.conclude(ctx, checks, found)
	return nil
}

// tryAgain tries the connections that worked without policies, and have no outcome yet. It returns all outcomes.
func (r *run) tryAgain(ctx context.Context, connections []connection, want expectation, controls, known outcomes) outcomes {
	var fit []connection
	unfit := outcomes{}
	for _, c := range connections {
		switch controls[c].state {
		case OK:
			if known[c] == (outcome{}) {
				fit = append(fit, c)
			}
		case Failed:
			unfit[c] = outcome{Skipped, c.String() + " fails also without a policy: " + controls[c].reason}
		default:
			unfit[c] = controls[c]
		}
	}
	return known.with(unfit).with(r.try(ctx, fit, want))
}

func (r *run) notInForce(p *pod) outcome {
	if !r.hasAgent(p.node.Name) {
		return outcome{Skipped, noAgent(p.node.Name)}
	}
	return outcome{Skipped, "no denial has shown that the policy of " + p.String() + " is in force"}
}

func noAgent(node string) string { return "node " + node + " has no agent of varve" }
