package audit

import (
	"context"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// cniCoverage says where the CNI of a recorded cluster is known to enforce policies.
type cniCoverage struct {
	*recorded.CNIProfile
	// covers is about now. For a node that is gone, it is about the revision of the first flow that asks.
	covers func(node string, at log.Revision) bool
}

// coverageOf returns nil without a profile, or if the nodes' mode in the log says that nothing is enforced.
func (a *Auditor) coverageOf(ctx context.Context, d *recorded.CNIProfile) (c *cniCoverage, _ error) {
	if d == nil || d.Enforces == recorded.No {
		return c, nil
	}
	now, err := a.Past.View(ctx, a.Past.Newest())
	if err != nil {
		return nil, err
	}
	coversNow, ofGoneNodes := d.Coverage(now), map[string]bool{}
	covers := func(node string, at log.Revision) bool {
		if n, exists := now.Node(node); exists && !n.Left {
			return coversNow(node)
		}
		if _, known := ofGoneNodes[node]; !known {
			then, err := a.Past.View(ctx, at)
			ofGoneNodes[node] = err == nil && d.Coverage(then)(node)
		}
		return ofGoneNodes[node]
	}
	return &cniCoverage{d, covers}, nil
}

// doubtEnforcement makes a flow undecided if the policies would cut it, but no side that denies it is known to be enforced.
func (r *replayRun) doubtEnforcement(f *flowCount, q *verdict.Question, found *flowResult) {
	if r.cni == nil || found.is != Denied || found.missing != nil {
		return
	}
	isDoubtful := false
	for d, subject := range [2]verdict.Party{q.From, q.To} {
		side := found.by[d]
		if side == nil || side.Allowed {
			continue
		}
		if r.cni.covers(r.real.nodeOf(subject), f.revision) && r.cni.appliesTo(r.supposed.view, subject.Endpoint, side) {
			return
		}
		isDoubtful = true
	}
	if isDoubtful {
		found.undecided(missingEnforcement)
	}
}

// appliesTo reports whether the CNI takes the policies that decide a side. pod is nil for a node.
func (c *cniCoverage) appliesTo(view fsm.View, pod *fsm.Endpoint, side *verdict.Side) bool {
	mayIgnore := func(ref policy.Ref) bool {
		p, exists := view.Policy(ref)
		return exists && c.MayIgnore(p.Policy) != ""
	}
	byRule := slices.ContainsFunc(side.Rules, func(x verdict.Rule) bool { return mayIgnore(x.Policy) })
	byIsolation := slices.ContainsFunc(side.Isolated, func(x verdict.Isolation) bool { return mayIgnore(x.Policy) })
	return !c.Skips(pod) && !byRule && !byIsolation
}
