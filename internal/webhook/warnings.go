package webhook

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// The API server keeps 4,096 characters of warnings. If there are more, it shortens each to 256 and drops the later ones. These
// limits give at most 18 warnings, with the most important ones first.
const (
	maxWarningRunes = 256
	maxCuts         = 5
	maxUndecided    = 2
	maxGaps         = 2
)

const (
	takeYourTime = "`kubectl varve audit replay` takes the time that it needs"
	// foreign stands for a workload or a Service that the user may not see.
	foreign = "(outside your namespaces)"
)

// warnings words the result of a review.
type warnings struct {
	proposal   *orchestrator.Proposal
	limit      *tenant.Limit
	replay     *varvev1.AuditReplayResponse // after the filter for the limit; nil if no object changes
	assertions []effect
	late       bool // the replay covers only the last minutes
	now        time.Time
}

func (w *warnings) answer() answer {
	all := w.ofAssertions()
	if w.proposal.Problem != "" {
		all = append(all, "varve cannot use this as it is written: "+w.proposal.Problem)
	}
	cut := slices.DeleteFunc(slices.Clone(w.replay.GetGroups()), func(g *varvev1.AuditReplayGroup) bool { return g.Is == "allowed" })
	verb := "would"
	if w.proposal.Unknown != "" {
		verb = "may"
	}
	all = append(all, w.ofConnections(cut, verb, maxCuts)...)
	all = append(all, w.ofConnections(w.replay.GetUndecidedGroups(), "may", maxUndecided)...)
	if w.proposal.Unknown != "" {
		all = append(all, "varve does not know yet "+w.proposal.Unknown+", so this may cut other connections")
	}
	if w.late {
		all = append(all, fmt.Sprintf("varve has checked only the last %.0f minutes, since the last day took too long; %s",
			lately.Minutes(), takeYourTime))
	}
	all = append(all, w.ofGaps()...)
	switch {
	case w.late:
		return answer{resultLate, all}
	case len(all) > 0:
		return answer{resultWarned, all}
	}
	return answer{result: resultClear}
}

// ofConnections has a warning for each connection that has worked, the most recently used first.
func (w *warnings) ofConnections(groups []*varvev1.AuditReplayGroup, verb string, most int) (all []string) {
	newest := map[string]*varvev1.AuditReplayGroup{}
	for _, g := range groups {
		clientEnds := w.proposal.EndsPods && tenant.Of(w.proposal.Namespace).Owns(g.MapFrom, 0)
		if g.Was != "allowed" || g.Flows == 0 || clientEnds { // the gaps have the groups without flows
			continue
		}
		if name := w.connection(g); newest[name].GetLastUnixNs() <= g.LastUnixNs {
			newest[name] = g
		}
	}
	names := slices.SortedFunc(maps.Keys(newest), func(a, b string) int {
		return cmp.Or(cmp.Compare(newest[b].LastUnixNs, newest[a].LastUnixNs), strings.Compare(a, b))
	})
	for _, name := range names[:min(len(names), most)] {
		g := newest[name]
		text := fmt.Sprintf("this %s cut %s, last used %s", verb, name, ago(w.now.Sub(time.Unix(0, g.LastUnixNs))))
		if len(g.Missing) > 0 {
			text += "; the record lacks the " + strings.Join(g.Missing, ", ")
		}
		all = append(all, text)
	}
	if len(names) > most {
		all = append(all, fmt.Sprintf("this %s cut %s", verb, human.Plural(len(names)-most, "more connection")))
	}
	return all
}

// connection returns such words as "shop/web -> shop/db:5432".
func (w *warnings) connection(g *varvev1.AuditReplayGroup) string {
	to := w.visible(g.MapTo)
	if service, dialled := strings.CutPrefix(g.To, "service "); dialled && w.visible(service) == service {
		to = g.To
	}
	return w.visible(g.MapFrom) + " -> " + to + ":" + strings.TrimSuffix(g.Port, "/tcp")
}

// visible hides even the name of a foreign workload, which the filter for teams lets pass.
func (w *warnings) visible(name string) string {
	if w.limit != nil && strings.Contains(name, "/") && !w.limit.Owns(name, w.now.UnixNano()) {
		return foreign
	}
	return name
}

func (w *warnings) ofGaps() (all []string) {
	for _, g := range finding.DecodeGaps(w.replay.GetDoubts()...) {
		switch {
		case g.Kind == finding.FlowsUndecided: // ofConnections has those that have worked
			continue
		case g.Kind == finding.FlowsGone:
			g.TimeNS = 0 // that remedy is a flag of `audit replay`
		case w.namesForeign(g):
			g = finding.Gap{Kind: finding.HiddenDoubt}
		}
		if text := "varve could not see everything. " + finding.Text(g); !slices.Contains(all, text) {
			all = append(all, text)
		}
	}
	if len(all) > maxGaps {
		return append(all[:maxGaps], fmt.Sprintf("varve could not see everything, for %s", human.Plural(len(all)-maxGaps, "more reason")))
	}
	return all
}

// namesForeign reports whether a gap has one of the foreign names that the filter for teams lets pass.
func (w *warnings) namesForeign(g finding.Gap) bool {
	if w.limit == nil {
		return false
	}
	sees := func(namespace string) bool { return w.limit.Sees(namespace, w.now.UnixNano()) }
	ref, _ := policy.ParseRef(g.Policy) // what is no policy has no namespace, and so is foreign
	foreignPolicy := g.Policy != "" && !sees(ref.Namespace)
	foreignNamespace := g.Namespace != "" && !sees(g.Namespace)
	return foreignPolicy || foreignNamespace || w.visible(g.Subject) != g.Subject
}

// ago returns such words as "2 minutes ago".
func ago(d time.Duration) string {
	switch {
	case d >= time.Hour:
		return human.Plural(int(d/time.Hour), "hour") + " ago"
	case d >= time.Minute:
		return human.Plural(int(d/time.Minute), "minute") + " ago"
	case d >= time.Second:
		return human.Plural(int(d/time.Second), "second") + " ago"
	}
	return "just now"
}

// fitted shortens warnings, and replaces control characters. The API server drops a warning that has one.
func fitted(all []string) (out []string) {
	for _, text := range all {
		runes := []rune(finding.Printable(text))
		if len(runes) > maxWarningRunes {
			runes = append(runes[:maxWarningRunes-3], '.', '.', '.')
		}
		out = append(out, string(runes))
	}
	return out
}
