package hints

import (
	"slices"
	"strings"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/workload"
	"github.com/varve-net/varve/internal/nearest"
	"github.com/varve-net/varve/verdict"
)

// Party returns the end of an error message about the first of some parties that does not exist. It suggests
// endpoints, workloads, nodes and services. It is "" if none has a similar name.
func Party(view fsm.View, parties ...string) string {
	for _, words := range parties {
		if ref, ok := workload.Parse(words); ok && len(workload.Pods(view, ref)) > 0 {
			continue
		}
		p, err := verdict.ParseParty(view, words)
		if _, exists := view.Service(p.Service); err == nil && (exists || !p.IsService() || p.Name != "") {
			continue
		}
		var known []string
		for e := range view.AllEndpoints() {
			known = append(known, e.Ref.String(), flows.Workload(e.Ref.String()))
		}
		for n := range view.Nodes() {
			if !n.Left {
				known = append(known, verdict.Party{Node: n}.String())
			}
		}
		for x := range view.Services() {
			known = append(known, verdict.Party{Service: x.Ref}.String())
		}
		if p.IsService() {
			words = p.String()
		} else if !strings.ContainsAny(words, "/:") {
			words = "default/" + words
		}
		return nearest.Hint(words, slices.Values(known))
	}
	return ""
}
