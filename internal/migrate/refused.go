package migrate

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/varve-net/varve/internal/x/input"
)

// refused returns a line for each part of an object that the API server or Cilium's CRDs refuse, although varve's
// parsers may take it. Parts with a variable are left to [variables].
func refused(place Line, o input.Object) (lines []Line) {
	for f := range fieldsOf(o) {
		if f.ShortTag() == "!!null" || f.variable() != "" {
			continue
		}
		var why string
		switch {
		case !f.inSpec():
			why = refusedOutsideSpec(o, f)
		case f.endsWith("matchLabels", "*"), f.endsWith("matchExpressions", "", "values", ""):
			why = needsString(f)
		case strings.HasPrefix(o.APIVersion, "cilium.io/"):
			why = refusedByCilium(f)
		default:
			why = refusedByKubernetes(o.Kind, f)
		}
		place.Line = f.Line
		if why != "" {
			lines = append(lines, place.with(Invalid, fmt.Sprintf("%s: the cluster refuses this: %s", f.path(), why)))
		}
	}
	return lines
}

// objectFields are those of the kinds that get a verdict. People put a description there, and it does no harm.
var (
	objectFields   = []string{"apiVersion", "kind", "metadata", "spec", "specs", "status", "description"}
	metadataFields = []string{
		"name", "generateName", "namespace", "labels", "annotations", "uid",
		"resourceVersion", "generation", "creationTimestamp", "deletionTimestamp",
		"deletionGracePeriodSeconds", "ownerReferences", "finalizers", "managedFields", "selfLink", "description",
	}
)

func refusedOutsideSpec(o input.Object, f field) string {
	switch {
	case f.is("*") && !slices.Contains(objectFields, f.key()), f.is("metadata", "*") && !slices.Contains(metadataFields, f.key()):
		return "the field is unknown, so it would have no effect; check its spelling and indentation"
	case f.is("metadata", "name") && o.Kind == "Service":
		return strings.Join(validation.IsDNS1123Label(f.Value), "; ")
	case f.is("metadata", "annotations", "*"):
		return strings.Join(append(content.IsLabelKey(strings.ToLower(f.key())), nonEmpty(needsString(f))...), "; ")
	case f.is("metadata", "labels", "*"):
		return strings.Join(slices.Concat(content.IsLabelKey(f.key()), content.IsLabelValue(f.Value), nonEmpty(needsString(f))),
			"; ")
	}
	return ""
}

func refusedByCilium(f field) string {
	has := func(key string) bool { return at(f.Node, key) != nil }
	switch {
	case f.endsWith("ports", "", "port"):
		return needsString(f)
	case f.endsWith("ports", "", "endPort"):
		return needsNumber(f)
	case f.endsWith("ports", "", "protocol") && (f.Value == "" || f.Value != strings.ToUpper(f.Value)):
		return "write TCP, UDP, SCTP or ANY"
	case (f.endsWith("toEntities", "") || f.endsWith("fromEntities", "")) && strings.HasPrefix(f.Value, "world-ipv"):
		return "Cilium's CRD lacks this entity; write world, or the CIDR 0.0.0.0/0 or ::/0"
	case f.endsWith("rules", "dns", "") && has("matchName") == has("matchPattern"):
		return "give either matchName or matchPattern"
	case f.endsWith("toPorts", "", "rules"), f.endsWith("toPorts", "", "serverNames"):
		if len(f.Content) == 0 {
			return "it is empty; remove it"
		}
	}
	return ""
}

func refusedByKubernetes(kind string, f field) string {
	oneOf := func(words ...string) string {
		if f.Value == "" || slices.Contains(words, f.Value) {
			return ""
		}
		return "write one of " + strings.Join(words, ", ")
	}
	switch {
	case f.endsWith("ports", "", "protocol"):
		return oneOf("TCP", "UDP", "SCTP")
	case kind == "Service" && f.is("spec", "type"):
		return oneOf("ClusterIP", "NodePort", "LoadBalancer", "ExternalName")
	case kind == "Service" && f.is("spec", "externalTrafficPolicy"), kind == "Service" && f.is("spec", "internalTrafficPolicy"):
		return oneOf("Cluster", "Local")
	case kind == "Service" && f.is("spec", "selector", "*"):
		return strings.Join(append(content.IsLabelValue(f.Value), nonEmpty(needsString(f))...), "; ")
	case kind == "Service" && f.is("spec", "ports", "", "port"):
		if port, err := strconv.ParseUint(f.Value, 10, 16); err != nil || port == 0 {
			return "write a number from 1 to 65535"
		}
		return needsNumber(f)
	case f.endsWith("ipBlock", "cidr"):
		if _, err := netip.ParsePrefix(f.Value); err != nil {
			return "write a CIDR such as 192.0.2.0/24"
		}
	case f.Kind == yaml.ScalarNode && slices.Contains([]string{"port", "endPort", "priority", "number", "start", "end"}, f.key()):
		return needsNumber(f)
	}
	return ""
}

// needsString refuses what kubectl does not send as a string. It reads YAML 1.1, in which yes and no are booleans.
func needsString(f field) string {
	word := strings.ToLower(f.Value)
	_, isBool := booleans[word]
	hasStringTag := f.ShortTag() == "!!str" || f.ShortTag() == "!!timestamp"
	looksBoolean := isBool || word == "y" || word == "n"
	if !hasStringTag || (f.Style == 0 && looksBoolean) {
		return "it must be a string; put it in quotes"
	}
	return ""
}

func needsNumber(f field) string {
	if f.ShortTag() == "!!str" && input.IsDecimal(f.Value) {
		return "it must be a number; leave out the quotes"
	}
	return ""
}

func nonEmpty(s string) []string {
	if s == "" {
		return nil
	}
	return []string{s}
}

// variables returns a line for each variable on which the verdict on an object depends.
func variables(place Line, o input.Object) (lines []Line) {
	for f := range fieldsOf(o) {
		found := f.variable()
		if found == "" {
			continue
		}
		identifies := f.is("metadata", "name") || f.is("metadata", "namespace") || f.is("metadata", "labels", "*")
		matters := identifies || (f.inSpec() && f.key() != "description")
		if o.Class != input.Policy && !strings.HasPrefix(o.APIVersion, "cilium.io/") {
			matters = f.is("spec", "*") && slices.Contains([]string{"type", "loadBalancerClass", "loadBalancerIP"}, f.key())
		}
		if (f.is("metadata", "annotations", "*") && slices.Contains(readAnnotations, f.key())) || matters {
			place.Line = f.Line
			lines = append(lines, place.with(Unknown, fmt.Sprintf("%s: %.60s has no value; give it one", f.path(), found)))
		}
	}
	return lines
}
