package gitops

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/internal/gitops/charts"
)

// hold is an object of Flux or Argo CD that may keep a change in the repository from reaching the cluster.
type hold struct {
	// gap names the object.
	gap Part
	// suspended says that the object, or one of its sources, is not reconciled.
	suspended bool
	// pinned is set if Flux builds the chart of a release only when its version changes.
	pinned *pinnedChart
}

// pinnedChart is a chart of this repository with reconcileStrategy: ChartVersion.
type pinnedChart struct {
	// Flux builds the chart again when version changes. files and values are digests of the chart and of the release.
	version, files, values string
	// unreleased reports whether the files may have changed since the version has.
	unreleased func() bool
}

// held is a hold with all that it deploys in one root.
type held struct {
	*hold
	parts []Part
}

// newHold returns the hold of an object with its sources.
func (r *reader) newHold(it item, sources []item) *hold {
	isSuspended := func(it item) bool {
		return Text(it.Node, "spec", "suspend") == "true" || annotation(it.Object, "argocd.argoproj.io/skip-reconcile") == "true"
	}
	return &hold{gap: r.about(it, Paused, "", ""), suspended: isSuspended(it) || slices.ContainsFunc(sources, isSuspended)}
}

// carrier returns a part that only tells [takeHolds] of the hold, which may deploy nothing.
func (h *hold) carrier() Part {
	p := h.gap
	p.Gap, p.isCarrier, p.holds = Setting, true, []*hold{h}
	p.Digest = "carrier"
	return p
}

// takeHolds sorts the parts by their holds, and removes the carriers.
func (t *Tree) takeHolds() {
	t.held = map[string]*held{}
	for _, p := range t.Parts {
		for _, h := range p.holds {
			key := p.Root + " " + h.gap.Subject
			if t.held[key] == nil {
				h.gap.Root = p.Root
				t.held[key] = &held{hold: h}
			}
			t.held[key].parts = append(t.held[key].parts, p)
		}
	}
	t.Parts = slices.DeleteFunc(t.Parts, func(p Part) bool { return p.isCarrier })
}

// HeldBack returns a gap for each object of Flux or Argo CD that does not deploy the change between two trees, or that
// may also deploy earlier ones.
func HeldBack(before, after *Tree) (gaps []Part) {
	all := map[string]*held{}
	maps.Copy(all, before.held)
	maps.Copy(all, after.held)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		problem, remedy := cmp.Or(before.held[key], &held{hold: &hold{}}).doubt(after.held[key])
		if problem == "" {
			continue
		}
		gap := all[key].gap
		err := *gap.Err
		err.Problem += problem
		err.Remedy = remedy
		gap.Err, gap.Digest = &err, digest(key)
		gaps = append(gaps, gap)
	}
	return gaps
}

// doubt says why the cluster may not go from h to next, which is nil if the object is removed.
func (h *held) doubt(next *held) (problem, remedy string) {
	const compare = "compare the revision that the cluster has as OLD"
	switch {
	case next == nil && h.suspended:
		return "it is removed while it is suspended, so its objects may stay in the cluster", "resume it first"
	case next == nil:
		return "", ""
	case h.suspended && !next.suspended:
		return "it is no longer suspended, so earlier changes may come into force", compare
	case next.suspended && effectOf(h.parts) != effectOf(next.parts):
		return "it or its source is suspended, so the change is not deployed", "resume it"
	case h.pinned == nil:
		return "", ""
	}
	old, now := h.pinned, cmp.Or(next.pinned, &pinnedChart{})
	rebuilt := old.version != now.version
	edited := !rebuilt && old.files != now.files
	switch {
	case edited && (old.values != now.values || effectOf(h.parts) != effectOf(next.parts)):
		return "its chart changes without a new version, so Flux does not deploy that",
			"raise the version in Chart.yaml, or set reconcileStrategy: Revision"
	case (rebuilt || old.values != now.values) && old.unreleased():
		return "its chart has changed since the last new version in Chart.yaml, so Flux may have deployed an earlier one", compare
	}
	return "", ""
}

// effectOf returns a digest of what parts mean for the network.
func effectOf(parts []Part) string {
	var effects []string
	for _, p := range parts {
		if p.Gap != None {
			effects = append(effects, p.Digest)
			continue
		}
		for o, err := range p.Objects() {
			if err != nil {
				effects = append(effects, string(p.Text))
			} else if e, ok := charts.EffectOf(o); ok {
				effects = append(effects, fmt.Sprint(e))
			}
		}
	}
	slices.Sort(effects)
	return digest(effects...)
}

// pin returns the pinnedChart of a job that has its chart from a folder. version has what else makes Flux build it again.
func (r *reader) pin(j *job, dir, version string) *pinnedChart {
	metadata, _ := j.chart.Files.Metadata() // the job has failed with this error
	p := &pinnedChart{version: digest(metadata.Name, metadata.Version, version), unreleased: func() bool { return false }}
	var paths []string
	for _, path := range j.paths() {
		p.files += r.content(path)
		paths = append(paths, relative(r.top, path))
	}
	if r.Checkout != nil && r.Checkout.Unreleased != nil { // a folder has no history, so it stands for what is deployed
		p.unreleased = func() bool { return r.Checkout.Unreleased(relative(r.top, filepath.Join(dir, chartFile)), paths) }
	}
	return p
}
