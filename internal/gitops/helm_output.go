package gitops

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/gitops/charts"
	"github.com/varve-net/varve/internal/x/input"
)

func annotation(o input.Object, key string) string {
	return strings.ToLower(Text(o.Node, "metadata", "annotations", key))
}

func isHook(o input.Object) bool { return annotation(o, "helm.sh/hook") != "" }

// take adds an object of Helm's output to a rendering, if the deployer leaves it in the cluster.
func (j *job) take(out *rendering, it item) {
	hook, deletion := annotation(it.Object, "helm.sh/hook"), annotation(it.Object, "helm.sh/hook-delete-policy")
	runs := slices.ContainsFunc(j.hooks, func(word string) bool { return strings.Contains(hook, word) })
	if own := annotation(it.Object, "argocd.argoproj.io/hook"); own != "" && j.Deployer == charts.ArgoCD { // it hides Helm's
		hook, runs = own, strings.Contains(own, "sync") || own == "skip"
		deletion += annotation(it.Object, "argocd.argoproj.io/hook-delete-policy")
	}
	switch {
	case hook == "":
	case !runs:
		return
	case it.Class == input.Policy && j.Deployer != charts.Kustomize:
		effect, _ := charts.EffectOf(it.Object) // a policy has one
		out.hookPolicies = append(out.hookPolicies, fmt.Sprint(effect))
		if strings.Contains(deletion, "succeeded") {
			return
		}
	}
	if hook == "" && j.Deployer == charts.Installer {
		it.Node = With(it.Node, scalar("Helm"), "metadata", "labels", "app.kubernetes.io/managed-by")
	}
	out.items = append(out.items, it)
}

// hookSetting returns the gap for the policies among the hooks of a rendering. Helm does not keep hooks as the chart has
// them: some run only once, some are deleted when they have run, and none is deleted when the chart drops it.
func (r *reader) hookSetting(path string) Part {
	out := r.renderings[path]
	p := r.gap(Setting, path, 0, "it changes a policy that is a hook, which the cluster may not get, or may keep",
		"take the annotation helm.sh/hook off the policy", out.hookPolicies...)
	p.Subject = "the hooks of " + out.release
	return p
}

// unstableGaps returns a gap for each release with a label or Service that only its deployer knows, if a policy selects
// by that.
func unstableGaps(parts []Part) (gaps []Part) {
	for _, p := range parts {
		if p.rendering == nil {
			continue
		}
		for _, word := range p.rendering.unstable {
			users := policiesWith(parts, word)
			if users == nil {
				continue
			}
			gap := p
			gap.Gap, gap.Subject = Chart, "the release "+p.rendering.release
			gap.Digest = digest(append(users, word, effectOf([]Part{p}))...)
			gap.File = input.File{Name: p.Name, Err: &input.Error{
				Source:  p.Name,
				Problem: fmt.Sprintf("a policy selects by %.200q, and what that finds in this release depends on the cluster or the deployer", word),
				Remedy:  "select its pods by a label with a fixed value",
			}}
			gap.Target.Namespace = p.rendering.namespace
			gaps = append(gaps, gap)
		}
	}
	return gaps
}

// policiesWith returns the content of the policies that have a key or a label, with any prefix.
func policiesWith(parts []Part, word string) (policies []string) {
	var has func(n *yaml.Node) bool
	has = func(n *yaml.Node) bool {
		prefix, found := strings.CutSuffix(n.Value, word)
		isWhole := prefix == "" || strings.HasSuffix(prefix, ":") || strings.HasSuffix(prefix, "labels.")
		return (found && isWhole) || slices.ContainsFunc(n.Content, has)
	}
	for _, p := range parts {
		if p.Gap != None || !bytes.Contains(p.Text, []byte(word)) {
			continue
		}
		for o, err := range p.Objects() {
			if err != nil || o.Class != input.Policy { // the command reports an error
				continue
			}
			if rules := With(o.Node, nil, "metadata"); has(rules) {
				policies = append(policies, NameOf(o)+Canonical(rules, false))
			}
		}
	}
	slices.Sort(policies)
	return policies
}

// Covers reports whether an object is a release, or has the values of one. The parts then have what becomes of it: the
// output of Helm, or a gap. t may be nil.
func (t *Tree) Covers(o input.Object) bool {
	return t != nil && (isRelease(o) || t.valueHolders[NameOf(o)])
}

func isRelease(o input.Object) bool {
	return is(o, fluxHelmGroup, "HelmRelease") || is(o, k3sGroup, "HelmChart", "HelmChartConfig")
}
