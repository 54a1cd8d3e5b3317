package intent

import (
	"maps"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// cluster has the workloads that run now, and says what the policies in force do to them.
type cluster struct {
	view        fsm.View
	running     []suggest.Workload            // also those of other clusters
	byNamespace map[string][]suggest.Workload // only those of this cluster
	pods        map[string][]*fsm.Endpoint    // by [suggest.Workload.String]
	specs       map[string][]*policy.Spec     // the results of inForce, by the same key
}

func newCluster(view fsm.View) *cluster {
	c := &cluster{view: view, byNamespace: map[string][]suggest.Workload{}, pods: map[string][]*fsm.Endpoint{}}
	c.specs = map[string][]*policy.Spec{}
	for e := range view.AllEndpoints() {
		w, known := c.workloadOf(e)
		if !known {
			continue
		}
		key := w.String()
		if c.pods[key] == nil {
			c.running = append(c.running, w)
			if !w.IsRemote() {
				c.byNamespace[w.Namespace] = append(c.byNamespace[w.Namespace], w)
			}
		}
		c.pods[key] = append(c.pods[key], e)
	}
	return c
}

func (c *cluster) workloadOf(e *fsm.Endpoint) (suggest.Workload, bool) {
	id, known := c.view.Identity(e.Identity)
	if !known {
		return suggest.Workload{}, false
	}
	return workload.OfLabels(id.Labels, c.view.Cluster()), true
}

// labelsOf returns the security labels that a workload has, or would have.
func (c *cluster) labelsOf(w suggest.Workload) policy.Labels {
	if pods := c.pods[w.String()]; pods != nil {
		id, _ := c.view.Identity(pods[0].Identity) // newCluster has found it
		return id.Labels
	}
	cluster, ofNamespace := c.view.Cluster(), map[string]string{}
	if w.IsRemote() {
		cluster = w.Labels[policy.KeyCluster]
	} else if n, exists := c.view.Namespace(w.Namespace); exists {
		maps.Copy(ofNamespace, n.Labels)
	}
	return policy.EndpointLabels(cluster, w.Namespace, ofNamespace, w.Labels, "")
}

// inForce returns the specs that select a workload.
func (c *cluster) inForce(w suggest.Workload) (all []*policy.Spec) {
	key := w.String()
	if all, known := c.specs[key]; known {
		return all
	}
	labels := c.labelsOf(w)
	for _, namespace := range []string{"", w.Namespace} {
		for p := range c.view.PoliciesIn(namespace) {
			all = append(all, selecting(p.Policy, labels)...)
		}
	}
	c.specs[key] = all
	return all
}

func selecting(p *policy.Policy, labels policy.Labels) (all []*policy.Spec) {
	for i := range p.Specs {
		if p.Specs[i].Selects(labels) {
			all = append(all, &p.Specs[i])
		}
	}
	return all
}

// isolates reports whether a workload drops what no rule allows. A new rule would outrank a deny rule of the baseline tier, so
// that counts too.
func (c *cluster) isolates(w suggest.Workload, d policy.Direction) bool {
	byPolicy := slices.ContainsFunc(c.inForce(w), func(s *policy.Spec) bool {
		denies := func(r policy.Rule) bool { return r.Section.Direction() == d && r.Section.Denies() }
		isBaseline := s.Tier == policy.TierBaseline && slices.ContainsFunc(s.Rules, denies)
		return !s.Audit && (policy.Isolates(s, d) || isBaseline)
	})
	pods := c.pods[w.String()]
	if pods == nil {
		return byPolicy
	}
	return slices.ContainsFunc(pods, func(e *fsm.Endpoint) bool {
		n, known := c.view.Node(e.Node)
		if !known {
			return byPolicy
		}
		isExempt := e.AuditMode || n.AuditMode || n.Enforcement == fsm.EnforceNever
		return !isExempt && (byPolicy || n.Enforcement == fsm.EnforceAlways)
	})
}

// isOpen reports whether the policies in force let a workload use a port with a peer, and with which limit.
func (c *cluster) isOpen(w suggest.Workload, d policy.Direction, peer suggest.Party, port Port) (only *suggest.Content, is bool) {
	ports := c.allowing(c.inForce(w), d, end{subject: w, peer: peer}, port)
	if ports == nil {
		return nil, !c.isolates(w, d)
	}
	return contentOfPorts(ports), true
}
