package hubble

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// endNames are the names of the two ends of a flow in labels and options.
var endNames = [2]string{"source", "destination"}

const directionLabel = "traffic_direction"

func directionName(d abi.Direction) string {
	if d == abi.Egress {
		return "egress"
	}
	return "ingress"
}

// end is the source or the destination of a flow.
type end struct {
	view     fsm.View
	pod      string // "namespace/name"; empty: the end is no endpoint
	addr     netip.Addr
	identity uint32
	own      *fsm.Endpoint
	other    *fsm.Endpoint // that of the other end
}

func endsOf(e *flows.ExplainedEvent, f *flows.Flow) [2]end {
	return [2]end{
		{e.View, f.SrcName, f.Src, f.SrcIdentity, e.Source.Endpoint, e.Dest.Endpoint},
		{e.View, f.DstName, f.Dst, f.DstIdentity, e.Dest.Endpoint, e.Source.Endpoint},
	}
}

// scope is what the value of a label stands for. A series ends when that is deleted. Later scopes are smaller.
type scope uint8

const (
	noScope scope = iota
	namespaceScope
	workloadScope
	podScope
)

// of returns the namespace ("shop/"), the workload or the pod of a pod.
func (s scope) of(pod string) string {
	switch s {
	case namespaceScope:
		return pod[:strings.IndexByte(pod, '/')+1]
	case workloadScope:
		return workload.NameOf(pod)
	case podScope:
		return pod
	default:
		return ""
	}
}

// identifier is one way to name an end. The value is empty if the end has no such name.
type identifier struct {
	scope scope
	value func(*end) string
}

// identifiers are the values of sourceContext and destinationContext.
var identifiers = map[string]identifier{
	"namespace":         {namespaceScope, func(e *end) string { return strings.TrimSuffix(namespaceScope.of(e.pod), "/") }},
	"workload":          {workloadScope, func(e *end) string { return workload.NameOf(e.pod) }},
	"pod-short":         {workloadScope, func(e *end) string { return workload.NameOf(e.pod) }},
	"workload-name":     {workloadScope, func(e *end) string { return withoutNamespace(workload.NameOf(e.pod)) }},
	"app":               {workloadScope, (*end).app},
	"identity":          {workloadScope, func(e *end) string { return strings.Join(e.labels().Strings(), ",") }},
	"pod":               {podScope, func(e *end) string { return e.pod }},
	"pod-name":          {podScope, func(e *end) string { return withoutNamespace(e.pod) }},
	"ip":                {podScope, (*end).ip},
	"dns":               {noScope, (*end).dnsNames},
	"reserved-identity": {noScope, (*end).reserved},
}

// labelIdentifiers has the identifier for each label of labelsContext, without "source_" or "destination_".
var labelIdentifiers = map[string]string{"namespace": "namespace", "workload": "workload-name", "app": "app", "pod": "pod-name", "ip": "ip"}

// labelNames returns the values of labelsContext.
func labelNames() (names []string) {
	for _, endName := range endNames {
		for _, name := range slices.Sorted(maps.Keys(labelIdentifiers)) {
			names = append(names, endName+"_"+name)
		}
	}
	return append(names, directionLabel)
}

func withoutNamespace(name string) string { return name[strings.IndexByte(name, '/')+1:] }

func (e *end) ip() string {
	if !e.addr.IsValid() {
		return ""
	}
	return e.addr.String()
}

func (e *end) app() string {
	if e.own == nil {
		return ""
	}
	return cmp.Or(e.own.Labels["app.kubernetes.io/name"], e.own.Labels["k8s-app"], e.own.Labels["app"])
}

func (e *end) labels() policy.Labels {
	if id, ok := e.view.Identity(e.identity); ok {
		return id.Labels
	}
	return policy.ReservedLabels(e.identity)
}

func (e *end) reserved() string {
	all := policy.ReservedLabels(e.identity).Strings()
	if apiServer := policy.SourceReserved + ":kube-apiserver"; slices.Contains(all, apiServer) {
		return apiServer
	}
	if len(all) == 0 {
		return ""
	}
	return all[0]
}

// dnsNames returns the names for which the other end has learned this end's address.
func (e *end) dnsNames() string {
	if e.other == nil {
		return ""
	}
	var names []string
	for _, learned := range verdict.LearnedAt(e.view, e.other, e.addr) {
		names = append(names, strings.TrimSuffix(learned.Name, "."))
	}
	return strings.Join(names, ",")
}

// labelValues has the values of the labels of a series, and what each end's labels stand for.
type labelValues struct {
	values []string
	owners [2]string
}

// with returns a copy that has more values.
func (l labelValues) with(values ...string) labelValues {
	l.values = slices.Concat(l.values, values)
	return l
}

// names returns the names of the labels that the options add: those that [options.values] fills, and then "query".
func (o *options) names() []string {
	names := slices.Clone(o.labels)
	for i, endName := range endNames {
		if o.hasContext(i) {
			names = append(names, endName)
		}
	}
	if o.query {
		names = append(names, "query")
	}
	return names
}

func (o *options) hasContext(end int) bool {
	return o.contexts[end][abi.Egress] != nil || o.contexts[end][abi.Ingress] != nil
}

// values returns the labels that describe the ends of a flow.
func (o *options) values(ends [2]end, direction abi.Direction) (out labelValues) {
	var scopes [2]scope
	first := func(i int, alternatives ...string) string {
		for _, name := range alternatives {
			if value := identifiers[name].value(&ends[i]); value != "" {
				scopes[i] = max(scopes[i], identifiers[name].scope)
				return value
			}
		}
		return ""
	}
	for _, label := range o.labels {
		endName, name, _ := strings.Cut(label, "_")
		if label == directionLabel {
			out.values = append(out.values, directionName(direction))
			continue
		}
		out.values = append(out.values, first(slices.Index(endNames[:], endName), labelIdentifiers[name]))
	}
	for i := range ends {
		if o.hasContext(i) {
			out.values = append(out.values, first(i, o.contexts[i][direction]...))
		}
		out.owners[i] = scopes[i].of(ends[i].pod)
	}
	return out
}
