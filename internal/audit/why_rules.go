package audit

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// headline names the connection as it was asked for. The server adds its outcome and time.
func (w *Why) headline() finding.Outcome {
	a := w.Answer
	name := func(asked peerref.Name, found verdict.Party) string {
		switch {
		case asked.Kind == peerref.Workload:
			return asked.Ref.String()
		case asked.Kind == peerref.Address && (found.Endpoint == nil || found.Addr != asked.Addr), asked.Kind == peerref.Fixed:
			return asked.Party.String()
		case asked.Kind == peerref.Node, asked.Kind == peerref.Pod && (found.Endpoint == nil || found.Endpoint.Ref != asked.Ref):
			return verdict.Party{Node: &fsm.Node{Name: asked.Node}}.String()
		}
		return found.String()
	}
	f := finding.Outcome{Kind: finding.AtState, Word: w.Outcome.String(), Revision: w.Revision}
	f.Client = name(cmp.Or(w.workloads.From, w.From), a.From)
	f.Server = name(cmp.Or(w.workloads.To, w.To), a.To)
	port := Port{Protocol: a.Protocol, Number: a.Port}
	switch {
	case a.Service != nil:
		port.Number = a.Service.Port
	case a.HostPort.IsValid():
		port.Number = a.HostPort.Port()
	}
	f.Port = port.String()
	if w.To.IsService() && w.To.Name == "" {
		f.Service, f.Server = w.To.Service.String(), ""
	}
	f.Request = cmp.Or(w.ServerName, w.DNSName)
	if w.Request != nil {
		f.Request = w.Request.Method + " " + w.Request.Path
	}
	return f
}

// addRules finds the rules that allow a connection, or those that nearly do.
func (a *Auditor) addRules(ctx context.Context, w *Why, view fsm.View) (err error) {
	answer := w.Answer
	switch {
	case answer.Result == verdict.ResultAllowed, answer.Result == verdict.ResultSomeMembers:
		w.Findings = append(w.Findings, allowingRules(answer)...)
		return nil
	case finding.Has(answer.Conclusion, finding.NoDNSService):
		query := Query{Port: Port{Protocol: policy.ProtoUDP, Number: dnsPort}, TimeNS: w.AskedNS}
		answer, err = a.Answer(ctx, query.Between(peerref.Pair{From: w.From, To: peerref.OfService(dnsServiceOf(answer))}), w.Revision)
		if err != nil {
			return ignoreAbsent(err)
		}
	}
	if finding.Has(answer.Conclusion, finding.SelectsNothing, finding.NoBackend) {
		w.Findings = append(w.Findings, nearestBackend(view, answer.Service.Ref)...)
	} else if finding.Has(answer.Conclusion, finding.Denied) {
		w.Findings = append(w.Findings, misses(view, answer, cmp.Or(w.Diagnosis, new(Diagnosis)).matched)...)
	}
	return nil
}

func allowingRules(a *verdict.Answer) (all []finding.Finding) {
	for d, side := range [...]*verdict.Side{policy.Egress: &a.Egress, policy.Ingress: &a.Ingress} {
		if side.Reason == verdict.ByRule && len(side.Rules) > 0 {
			all = append(all, finding.AllowedBy{
				Direction: policy.Direction(d).String(),
				Rule:      side.Rules[0].String(),
			})
		}
	}
	return all
}

// misses has the nearest miss of each direction that denies. The verdict names only the first of these.
func misses(view fsm.View, a *verdict.Answer, matched []verdict.Rule) (all []finding.Finding) {
	egress, _ := a.NearestMiss(view, policy.Egress, matched...)
	if !a.Egress.Allowed {
		all = egress.Findings
	}
	if !a.Egress.Allowed && !a.Ingress.Allowed {
		all = append(all, a.Ingress.Denial(finding.AlsoDenied, policy.Ingress, a.To))
	}
	if !a.Ingress.Allowed {
		ingress, _ := a.NearestMiss(view, policy.Ingress, matched...)
		all = append(all, ingress.Findings...)
	}
	return all
}

// nearestBackend names the pod that a service would select but for one label.
func nearestBackend(view fsm.View, ref fsm.ServiceRef) []finding.Finding {
	x, ok := view.Service(ref)
	if !ok {
		return nil
	}
	var best *finding.SelectorWants
	lowest := 0
	for e := range view.EndpointsIn(ref.Namespace) {
		keys := slices.DeleteFunc(slices.Sorted(maps.Keys(x.Set.Selector)), func(key string) bool { return e.Labels[key] == x.Set.Selector[key] })
		if len(keys) == 0 {
			return nil // the selector is right
		}
		key, wanted := keys[0], x.Set.Selector[keys[0]]
		found := keyInPlaceOf(e.Labels, key, wanted)
		distance := phrase.Distance(wanted, e.Labels[found])
		isNamesake := workload.NameOf(e.Ref.Name) == ref.Name
		if isNamesake {
			distance = 0
		}
		const typo = 2
		noNearer := best != nil && distance >= lowest
		if len(keys) > 1 || distance > typo || noNearer {
			continue
		}
		best = &finding.SelectorWants{Service: ref.String(), Subject: e.Ref.String()}
		best.Wanted = key + "=" + wanted
		if found != "" {
			best.Found = found + "=" + e.Labels[found]
		}
		lowest = distance
	}
	if best == nil {
		return nil
	}
	return finding.Of(*best)
}

// keyInPlaceOf returns a key if the labels have it, or else another one with the wanted value, or "".
func keyInPlaceOf(labels map[string]string, key, wanted string) string {
	if _, has := labels[key]; has {
		return key
	}
	for _, other := range slices.Sorted(maps.Keys(labels)) {
		if labels[other] == wanted {
			return other
		}
	}
	return ""
}
