package apierr

import (
	"math"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/verdict"
)

// PeerHint returns the end of an error message about the first of some parties that does not exist. It suggests
// endpoints, workloads, nodes and services. It is "" if none has a similar name.
// limit, which may be nil, has the namespaces whose names it may suggest.
func PeerHint(view fsm.View, limit *tenant.Limit, parties ...peerref.Name) string {
	for _, n := range parties {
		p, err := n.Find(view)
		_, isService := view.Service(p.Service)
		unknownService := !isService && p.IsService() && p.Name == ""
		exists := err == nil && !unknownService
		if exists || len(n.Pods(view)) > 0 {
			continue
		}
		var known []string
		for e := range view.AllEndpoints() {
			if limit == nil || limit.Owns(e.Ref.String(), math.MaxInt64) {
				known = append(known, e.Ref.String(), workload.NameOf(e.Ref.String()))
			}
		}
		for node := range view.Nodes() {
			if !node.Left {
				known = append(known, verdict.Party{Node: node}.String())
			}
		}
		for x := range view.Services() {
			if limit == nil || limit.Owns(x.Ref.String(), math.MaxInt64) {
				known = append(known, verdict.Party{Service: x.Ref}.String())
			}
		}
		words := n.String()
		if p.IsService() {
			words = p.String()
		} else if n.Kind == peerref.Pod || n.Kind == peerref.Workload {
			words = n.Ref.String()
		}
		return phrase.Hint(words, slices.Values(known))
	}
	return ""
}
