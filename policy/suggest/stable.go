package suggest

import (
	"maps"
	"regexp"
	"slices"
)

// namingLabels name an application.
var namingLabels = []string{"app.kubernetes.io/name", "app", "k8s-app", "serving.knative.dev/service"}

// identifyingLabels tell workloads apart by convention.
var identifyingLabels = slices.Concat(namingLabels, []string{
	"app.kubernetes.io/instance", "app.kubernetes.io/component", "name", "component",
	"tier", "role", "release", "track", "env", "environment", clusterLabel,
})

var (
	// numberedValue matches a counter, a version or a date, and a text that ends in a long number or has a hash.
	numberedValue = regexp.MustCompile(
		`^[vV]?\d[\d._TZ-]*$|\d{4}-?\d\d-?\d\d|[-_.]v?\d{3,}$|[-_.]v\d+$|(^|[-_.])[a-f]*\d[0-9a-f]{5,}($|[-_.])`,
	)
	roleKey = regexp.MustCompile(`(?i)role$`)
	// movingRole matches the roles that pods exchange in a failover.
	movingRole = regexp.MustCompile(
		`(?i)^(primary|secondary|master|slave|replica|standby|active|leader|follower|standby[-_]leader|promoted|demoted)$`,
	)
)

// mayChange reports whether the value of a label looks as if it does not stay. Unlike [Workload.changes] it is a guess.
func mayChange(key, value string) bool {
	if isStage(key, value) || (roleKey.MatchString(key) && movingRole.MatchString(value)) {
		return true
	}
	return !slices.Contains(identifyingLabels, key) && numberedValue.MatchString(value)
}

// version is a workload without the labels that are known to change.
type version struct {
	Workload
	running bool
}

// identifying returns the identifying labels that stay; none if no label names the application.
func (w Workload) identifying() Workload {
	out := Workload{w.Namespace, map[string]string{}}
	if slices.ContainsFunc(namingLabels, func(key string) bool { return w.Labels[key] != "" }) {
		maps.Copy(out.Labels, w.Labels)
		maps.DeleteFunc(out.Labels, func(key, value string) bool { return !slices.Contains(identifyingLabels, key) || mayChange(key, value) })
	}
	return out
}

// application returns a key that the versions of a workload share, whatever their roles are.
func (w Workload) application() string {
	few := w.identifying()
	delete(few.Labels, "role")
	return few.key()
}

// stableLabels returns each workload, by its key, with only the labels that select it. The first running ones of all
// exist now.
func stableLabels(all []Workload, running int) map[string]Workload {
	versions, applications := map[string]*version{}, map[string][]*version{}
	for i, w := range all {
		if versions[w.key()] == nil {
			v := &version{Workload{w.Namespace, maps.Clone(w.Labels)}, i < running}
			maps.DeleteFunc(v.Labels, func(key, _ string) bool { return w.changes(key) })
			application := v.application()
			versions[w.key()], applications[application] = v, append(applications[application], v)
		}
	}
	stable, guessed, namespaces := map[string]Workload{}, map[string][]Workload{}, map[string][]Workload{}
	for key, v := range versions {
		stable[key] = v.withoutGuessed(applications[v.application()])
		guessed[v.Namespace] = append(guessed[v.Namespace], stable[key])
	}
	for key, v := range versions {
		stable[key] = v.keepStages(stable[key], guessed[v.Namespace])
		namespaces[v.Namespace] = append(namespaces[v.Namespace], stable[key])
	}
	for key, w := range stable {
		few := w.identifying()
		isOther := func(other Workload) bool {
			return Selector{Labels: few.Labels}.Matches(other) && !maps.Equal(other.Labels, w.Labels)
		}
		if len(few.Labels) > 0 && len(few.Labels) < len(w.Labels) && !slices.ContainsFunc(namespaces[w.Namespace], isOther) {
			stable[key] = few
		}
	}
	return stable
}

// withoutGuessed removes the labels that have changed, or whose values look like versions or counters. related are the
// versions of the same application. If that would remove every label, it keeps them all.
func (v *version) withoutGuessed(related []*version) Workload {
	out, named := Workload{v.Namespace, maps.Clone(v.Labels)}, len(v.identifying().Labels) > 0
	maps.DeleteFunc(out.Labels, func(key, _ string) bool {
		allMayChange, values, current := true, map[string]bool{}, map[string]bool{}
		for _, other := range related {
			if value, ok := other.Labels[key]; ok {
				allMayChange, values[value] = allMayChange && mayChange(key, value), true
				if other.running {
					current[value] = true
				}
			}
		}
		hasChanged := len(current) == 1 && len(values) > 1
		replaced := named && key != "role" && hasChanged
		return allMayChange || replaced
	})
	if len(out.Labels) == 0 || (len(out.Labels) == 1 && out.Labels[clusterLabel] != "") {
		return v.Workload
	}
	return out
}
