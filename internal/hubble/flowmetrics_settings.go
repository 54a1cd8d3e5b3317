package hubble

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
)

// The names of the metrics in the settings, as in Hubble.
const (
	kindDrop   = "drop"
	kindFlow   = "flow"
	kindDNS    = "dns"
	kindHTTPV1 = "http"
	kindHTTP   = "httpV2"
	kindTCP    = "tcp"
	kindICMP   = "icmp"
	kindPort   = "port-distribution"
	kindPolicy = "policy"
	kindWorld  = "flows-to-world"
)

var kinds = []string{kindDrop, kindFlow, kindDNS, kindHTTPV1, kindHTTP, kindTCP, kindICMP, kindPort, kindPolicy, kindWorld}

// MetricsSettings says which metrics are on, with their options. It is empty if all are off.
type MetricsSettings map[string]*options

// options are the options of one metric.
type options struct {
	labels []string // of labelsContext
	// contexts has the alternatives for the labels "source" and "destination", by end and by direction.
	contexts               [2][2][]string
	query, ignoreAAAA      bool // of dns
	anyDrop, port, synOnly bool // of flows-to-world
}

// switches returns the options of a metric that have no value, by their names in lower case.
func (o *options) switches(kind string) map[string]*bool {
	switch kind {
	case kindDNS:
		return map[string]*bool{"query": &o.query, "ignoreaaaa": &o.ignoreAAAA}
	case kindWorld:
		return map[string]*bool{"any-drop": &o.anyDrop, "port": &o.port, "syn-only": &o.synOnly}
	default:
		return nil
	}
}

// ParseMetrics reads settings in Hubble's syntax, such as "dns:query;labelsContext=source_namespace,source_workload". An
// entry may have several, separated by spaces. What varve does not serve is an error that names the remedy.
func ParseMetrics(entries []string) (MetricsSettings, error) {
	s := MetricsSettings{}
	for entry := range strings.FieldsSeq(strings.Join(entries, " ")) {
		kind, text, _ := strings.Cut(entry, ":")
		switch {
		case !slices.Contains(kinds, kind):
			return nil, fmt.Errorf("%q: varve does not serve the metric %s; give some of %s, separated by spaces",
				entry, kind, strings.Join(kinds, ", "))
		case s[kind] != nil:
			return nil, fmt.Errorf("%q: the metric %s is given twice; join its options with \";\"", entry, kind)
		}
		s[kind] = new(options)
		for option := range strings.SplitSeq(text, ";") {
			if err := s[kind].set(kind, option); err != nil {
				return nil, fmt.Errorf("%q: %w", entry, err)
			}
		}
	}
	if s[kindHTTPV1] != nil && s[kindHTTP] != nil {
		return nil, fmt.Errorf("the metrics %s and %s use the same names with other labels; give only one", kindHTTPV1, kindHTTP)
	}
	return s, nil
}

// set takes one option. As in Hubble, its name may have any case.
func (o *options) set(kind, option string) error {
	given, value, hasValue := strings.Cut(option, "=")
	name := strings.ToLower(given)
	on := o.switches(kind)[name]
	switch {
	case option == "":
		return nil
	case on != nil && !hasValue:
		*on = true
		return nil
	case name == "labelscontext":
		o.labels = slices.Compact(slices.Sorted(strings.SplitSeq(value, ",")))
		return allKnown(given, o.labels, labelNames())
	}
	for end, endName := range endNames {
		directions, ok := map[string][]abi.Direction{
			endName + "context": {abi.Egress, abi.Ingress}, endName + "egresscontext": {abi.Egress}, endName + "ingresscontext": {abi.Ingress},
		}[name]
		if !ok {
			continue
		}
		alternatives := strings.Split(value, "|")
		for _, d := range directions {
			if len(directions) == 1 || o.contexts[end][d] == nil { // the option for one direction wins
				o.contexts[end][d] = alternatives
			}
		}
		return allKnown(given, alternatives, slices.Sorted(maps.Keys(identifiers)))
	}
	return fmt.Errorf("varve does not serve the option %s; leave it out. The options are labelsContext, sourceContext, destinationContext, "+
		"their forms such as sourceEgressContext, for dns query and ignoreAAAA, and for flows-to-world any-drop, port and syn-only", option)
}

func allKnown(option string, values, known []string) error {
	for _, v := range values {
		if !slices.Contains(known, v) {
			return fmt.Errorf("%s: varve does not serve %q; give some of %s", option, v, strings.Join(known, ", "))
		}
	}
	return nil
}
