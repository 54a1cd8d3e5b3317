package intent

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/policy/suggest"
)

// Unseen is a workload that exists, but has not run in the period. So its connections are not known.
type Unseen struct{ orchestrator.Controller }

// IsCronJob reports whether it will run without anybody's help.
func (u Unseen) IsCronJob() bool { return u.Schedule != "" }

// String says why its connections are not known.
func (u Unseen) String() string {
	switch {
	case u.IsCronJob():
		return fmt.Sprintf("CronJob %s/%s (%s) has not run", u.Namespace, u.Name, u.Schedule)
	case u.Kind == "Service":
		return fmt.Sprintf("Service %s/%s has had no pod", u.Namespace, u.Name)
	}
	return fmt.Sprintf("%s %s/%s is scaled to zero, and has not run", u.Kind, u.Namespace, u.Name)
}

// jobNames are the labels that Kubernetes adds to the pods of each Job.
var jobNames = []string{"batch.kubernetes.io/job-name", "job-name"}

// podOf returns a pod that a controller would start.
func podOf(c orchestrator.Controller) suggest.Workload {
	w := suggest.Workload{Namespace: c.Namespace, Labels: map[string]string{}}
	maps.Copy(w.Labels, c.Labels)
	if c.Schedule != "" {
		for _, key := range jobNames {
			w.Labels[key] = c.Name
		}
	}
	return w
}

// findUnseen compares the controllers with the workloads that run, or that some flows have. Without Kubernetes, only a Service
// tells of a workload that has no pod.
func (p *Plan) findUnseen(flows []suggest.Flow) (all []Unseen) {
	seen := map[string]map[string]suggest.Workload{} // by namespace and version
	note := func(w *suggest.Workload) {
		if w == nil || w.IsRemote() {
			return
		}
		if seen[w.Namespace] == nil {
			seen[w.Namespace] = map[string]suggest.Workload{}
		}
		seen[w.Namespace][w.String()] = *w
	}
	for _, w := range p.cluster.running {
		note(&w)
	}
	for _, f := range flows {
		note(f.From.Workload)
		note(f.To.Workload)
	}
	for _, c := range p.idleControllers() {
		if !slices.ContainsFunc(slices.Collect(maps.Values(seen[c.Namespace])), func(w suggest.Workload) bool { return p.isPodOf(c, w) }) {
			all = append(all, Unseen{c})
		}
	}
	slices.SortFunc(all, func(a, b Unseen) int { return cmp.Compare(a.String(), b.String()) })
	return all
}

// idleControllers returns those that may have had no pod in the period.
func (p *Plan) idleControllers() (all []orchestrator.Controller) {
	for _, c := range p.in.Controllers {
		isDue := c.Schedule != "" && !c.Suspended && c.SucceededNS <= p.in.FromNS
		if isDue || c.ScaledToZero {
			all = append(all, c)
		}
	}
	if p.in.HasControllers {
		return all
	}
	for x := range p.in.View.Services() {
		if x.Set.SelectEndpoints && len(x.Set.Selector) > 0 && !isCanary(p.in.View, x) {
			all = append(all, orchestrator.Controller{Kind: "Service", Namespace: x.Ref.Namespace, Name: x.Ref.Name, Labels: x.Set.Selector})
		}
	}
	return all
}

func (p *Plan) isPodOf(c orchestrator.Controller, w suggest.Workload) bool {
	switch {
	case c.Kind == "Service":
		return suggest.Selector{Labels: c.Labels}.Matches(w)
	case c.Schedule != "": // the jobs of several CronJobs may have the same labels
		return slices.ContainsFunc(jobNames, func(key string) bool { return isRunOf(w.Labels[key], c.Name) })
	}
	return p.index.Selector(w).Matches(podOf(c))
}

// isRunOf reports whether a Job has the name that a CronJob gives: its own, a dash, and a number.
func isRunOf(job, cronJob string) bool {
	number, hasName := strings.CutPrefix(job, cronJob+"-")
	return hasName && strings.Trim(number, "0123456789") == ""
}
