package suggest

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Labels that varve gives to each workload.
const (
	namespaceLabel = "io.kubernetes.pod.namespace"
	clusterLabel   = "io.cilium.k8s.policy.cluster"
)

// knativeRevision names the revision of a Knative service. The default of the label "app" is that name too.
const knativeRevision = "serving.knative.dev/revision"

// jobLabels name one run of a job.
var jobLabels = []string{
	"batch.kubernetes.io/job-name", "job-name", "linkerd.io/proxy-job",
	"workflows.argoproj.io/workflow", "tekton.dev/taskRun", "tekton.dev/pipelineRun",
}

// changingLabels differ between the pods or the versions of a workload, although their names do not say so.
var changingLabels = []string{
	"apps.kubernetes.io/pod-index", "batch.kubernetes.io/job-completion-index", "topology.kubernetes.io/zone", "topology.kubernetes.io/region",
	"kubernetes.io/hostname", "etcd_node", "linkerd.io/proxy-replicaset", "workflows.argoproj.io/completed", "cnpg.io/instanceName",
	"spark-app-selector", "spark-exec-id",
}

var (
	// changingKey matches keys that end in a word for a version or a pod, such as "app.kubernetes.io/version",
	// "helm.sh/chart", "istio.io/rev", "rollouts-pod-template-hash" and "serving.knative.dev/revisionUID".
	changingKey = regexp.MustCompile(`(?i:(^|[-_./])(` + changingWords +
		`)([-_]?(id|number))?)$|[a-z](Version|Revision|Generation|Hash|UID|Sha|SHA)$|(^|/)checksum[-_./]`)
	// changingValue matches a version with three numbers, a UUID, and the hash of a commit.
	changingValue = regexp.MustCompile(`^(v?\d+\.\d+\.\d+([-_].*)?|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{32,})$`)
)

const changingWords = `version|revision|rev|generation|chart|hash|checksum|` +
	`digest|sha|commit|build|uid|uuid|timestamp|image[-_]?tag|pod[-_]?name|run[-_]id`

// changes reports whether the next version of a workload, or its next pod, may have another value for a label.
func (w Workload) changes(key string) bool {
	value := w.Labels[key]
	if revision := w.Labels[knativeRevision]; revision != "" && value == revision {
		return true
	}
	if key == "deployment" && w.Labels["deploymentconfig"] != "" { // OpenShift numbers the rollouts
		return true
	}
	if key == clusterLabel {
		return false
	}
	listed := slices.Contains(jobLabels, key) || slices.Contains(changingLabels, key)
	return listed || changingKey.MatchString(key) || changingValue.MatchString(value)
}

// jobLabel returns the key of the label that names the workload's job; "" if it is no job.
func (w Workload) jobLabel() string {
	for _, key := range jobLabels {
		if _, ok := w.Labels[key]; ok {
			return key
		}
	}
	return ""
}

// group stands for all versions of a workload.
type group struct {
	Workload // with the labels that stay
	// needs is a label that changes, but that all its pods have. It is set only if nothing else tells them from others.
	needs    string
	versions map[string]Workload // by their keys
	// isNamespace says that the group has all pods of its namespace.
	isNamespace bool
}

func (g *group) String() string {
	switch {
	case g.isNamespace:
		return g.Namespace + "/*"
	case g.needs != "" && len(g.Labels) > 0:
		return g.Workload.String() + "," + g.needs
	}
	return g.Workload.String() + g.needs
}

func (g *group) key() string { return g.Workload.key() + "\x01" + g.needs }

// groups finds the group of each workload.
type groups struct {
	byVersion   map[string]*group
	byNamespace map[string][]*group
}

// newGroups groups workloads. The first running ones exist now.
func newGroups(all []Workload, running int) groups {
	out := groups{map[string]*group{}, map[string][]*group{}}
	stable, servers := stableLabels(all, running), map[string]bool{}
	for _, w := range all {
		key := stable[w.key()].key()
		servers[key] = servers[key] || w.jobLabel() == ""
	}
	byKey := map[string]*group{}
	for _, w := range all {
		g := &group{Workload: stable[w.key()], versions: map[string]Workload{}}
		if len(g.Labels) == 0 || servers[g.Workload.key()] { // a job may have the labels of its application's server
			g.needs = w.jobLabel()
		}
		if len(g.Labels) == 0 && g.needs == "" && len(w.Labels) > 0 {
			g.needs = slices.Min(slices.Collect(maps.Keys(w.Labels)))
		}
		if byKey[g.key()] == nil {
			byKey[g.key()], out.byNamespace[g.Namespace] = g, append(out.byNamespace[g.Namespace], g)
		}
		g = byKey[g.key()]
		g.versions[w.key()], out.byVersion[w.key()] = w, g
	}
	return out
}

// selector returns a selector that matches all versions of a workload, and no other known workload. A peer's selector
// names the namespace.
func (all groups) selector(g *group, peer bool) Selector {
	if g.isNamespace {
		return Selector{}
	}
	out := Selector{Labels: maps.Clone(g.Labels)}
	absent := map[string]bool{}
	for _, other := range all.byNamespace[g.Namespace] {
		if other == g || other.Labels[clusterLabel] != g.Labels[clusterLabel] || !g.selectsSome(other) {
			continue
		}
		keys := append(slices.Sorted(maps.Keys(other.Labels)), other.needs)
		if i := slices.IndexFunc(keys, func(key string) bool { return key != "" && !g.mayHave(key) }); i >= 0 {
			absent[keys[i]] = true
		}
	}
	if g.needs != "" {
		out.None = append(out.None, Requirement{g.needs, "Exists"})
	}
	for _, key := range slices.Sorted(maps.Keys(absent)) {
		out.None = append(out.None, Requirement{key, "DoesNotExist"})
	}
	if peer {
		if out.Labels == nil {
			out.Labels = map[string]string{}
		}
		out.Labels[namespaceLabel] = g.Namespace
	}
	return out
}

// mayHave reports whether some version has a label.
func (g *group) mayHave(key string) bool {
	for _, w := range g.versions {
		if _, ok := w.Labels[key]; ok {
			return true
		}
	}
	return false
}

// selectsSome reports whether some version of another group has the labels of g.
func (g *group) selectsSome(other *group) bool {
	s := Selector{Labels: g.Labels}
	if g.needs != "" {
		s.None = []Requirement{{g.needs, "Exists"}}
	}
	return slices.ContainsFunc(slices.Collect(maps.Values(other.versions)), s.Matches)
}

// Matches reports whether the selector matches the labels of a workload.
func (s Selector) Matches(w Workload) bool {
	for key, want := range s.Labels {
		if value, ok := w.Labels[key]; !ok || value != want {
			return false
		}
	}
	return !slices.ContainsFunc(s.None, func(r Requirement) bool {
		_, ok := w.Labels[r.Key]
		return ok != (r.Operator == "Exists")
	})
}

// warning says what the selector of a group matches besides one version of one workload, and which of its labels
// may change; "" if there is nothing to say.
func (all groups) warning(g *group) string {
	if len(g.Labels) == 0 {
		return "its pods have no label that stays, so it also selects other such pods in the namespace; give them a label such as app"
	}
	selector, versions := all.selector(g, false), slices.Collect(maps.Values(g.versions))
	for _, other := range all.byNamespace[g.Namespace] {
		for _, w := range other.versions {
			if other != g && other.Labels[clusterLabel] == g.Labels[clusterLabel] && selector.Matches(w) {
				versions = append(versions, w)
			}
		}
	}
	differing := map[string]bool{}
	for _, w := range versions {
		for key, value := range w.Labels {
			if slices.ContainsFunc(versions, func(other Workload) bool { return other.Labels[key] != value }) {
				differing[key] = true
			}
		}
	}
	var warnings []string
	if len(differing) > 0 {
		warnings = append(warnings, "it treats pods alike that differ in "+strings.Join(slices.Sorted(maps.Keys(differing)), ", ")+
			"; if these are different workloads, give each a label of its own")
	}
	for _, key := range slices.Sorted(maps.Keys(g.Labels)) {
		if mayChange(key, g.Labels[key]) || (slices.Contains(namingLabels, key) && stagedName.MatchString(g.Labels[key])) {
			warnings = append(warnings, "it needs the label "+key+", whose value may change; give the pods a label of their own that stays")
		}
	}
	return strings.Join(warnings, "; ")
}
