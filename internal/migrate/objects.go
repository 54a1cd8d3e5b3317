package migrate

import (
	"cmp"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy/advise"
)

// objectCheck adds the verdicts on objects to a report.
type objectCheck struct {
	report      *Report
	translation *translation
	usage       *usage
	packets     *packets
	preview     func(manifest []byte, cluster string) *kubernetes.Outlook
}

func nameOf(o input.Object) string {
	return strings.TrimSpace(o.Kind + " " + path.Join(o.Namespace, o.Name))
}

func (c objectCheck) check(place Line, o input.Object) {
	if holdsSettings(o) {
		return
	}
	c.usage.add(o, c.translation)
	c.packets.addObject(place, o)
	lines := slices.Concat(c.byKind(place, o), annotations(place, o))
	if len(lines) == 0 && o.Class == input.Service && o.Kind == "Service" {
		lines = append(lines, place.with(Carries, ""))
	}
	isCiliumService := strings.HasPrefix(o.APIVersion, "cilium.io/") && o.Class == input.Service
	textMatters := o.Class == input.Policy || o.Kind == "Service" || isCiliumService
	// A cluster has accepted its objects as they are.
	if len(lines) > 0 && place.Source != Cluster && textMatters {
		lines = withText(lines, refused(place, o), variables(place, o))
	}
	if len(lines) == 0 {
		c.report.PassedOver[o.Kind]++
	}
	c.report.Lines = append(c.report.Lines, lines...)
}

// withText combines the verdicts on what an object means with those on how it is written. The parsers take a variable
// for a mistake, so their complaints about one are left out.
func withText(lines, refusals, unknowns []Line) []Line {
	if len(refusals)+len(unknowns) == 0 {
		return lines
	}
	return slices.Concat(slices.DeleteFunc(lines, func(l Line) bool {
		aboutVariable := len(unknowns) > 0 && (l.Verdict == Invalid || variable.MatchString(l.Note))
		return l.Verdict.passes() || aboutVariable
	}), refusals, unknowns)
}

func (c objectCheck) byKind(place Line, o input.Object) []Line {
	ofCiliumOrGKE := strings.HasPrefix(o.APIVersion, "cilium.io/") || strings.Contains(o.APIVersion, ".gke.io/")
	if (o.Class != input.Other && o.Class != input.Service) || ofCiliumOrGKE {
		if lines := c.previewed(place, o); lines != nil {
			return lines
		}
	}
	spec := at(o.Node, "spec")
	var l Line
	switch {
	case o.Kind == "CiliumNodeConfig":
		l = place.with(Lacks, "all nodes have the same settings")
	case o.Kind == "CiliumGatewayClassConfig", isCiliums(c.usage.controllers[[2]string{o.Kind, o.Name}]):
		l = place.with(Tuning, "it only describes a class; each Ingress and Gateway of that class has its own line")
	case o.Class == input.Unknown || o.Class == input.Foreign:
		e := o.Refusal("")
		l = place.with(Unknown, strings.TrimSuffix(e.Problem+"; "+e.Remedy, "; "))
	case c.usage.routedByCilium(o, c.translation):
		l = place.with(Lacks, c.routingChanges(o))
	case isRouting(o.Kind) && variable.MatchString(classOf(o)):
		l = place.with(Unknown, "its class "+classOf(o)+" has a variable; if it is Cilium's: "+noGateway)
	case o.Kind == "Service" && textAt(spec, "type") == "LoadBalancer":
		l = balancer(place, o)
	case strings.HasPrefix(o.APIVersion, "metallb.io/") && insteadOfMetalLB[o.Kind] != "":
		l = place.with(Carries, "while MetalLB runs; to do without it, write "+insteadOfMetalLB[o.Kind]+" (docs/start/migrate-from-cilium.md)")
	default:
		return nil
	}
	return []Line{l}
}

// previewed returns the lines for what the agent would do with an object, or nil.
func (c objectCheck) previewed(place Line, o input.Object) (lines []Line) {
	if problems := input.Decode(o.Node, new(map[string]any)); len(problems) > 0 && o.Class == input.Policy {
		return []Line{place.with(Invalid, problems[0].Error())}
	}
	manifest, _ := json.Marshal(plain(o.Node)) // plain makes nothing that JSON lacks
	outlook := c.preview(manifest, cmp.Or(text(c.translation.carried["cluster.name"]), "default"))
	switch {
	case outlook == nil:
		return nil
	case outlook.Invalid != nil:
		return []Line{place.with(Invalid, strings.ReplaceAll(outlook.Invalid.Error(), "\n", "; "))}
	}
	for _, lacks := range outlook.Lacks {
		lines = append(lines, place.with(Lacks, lacks))
	}
	lines = append(lines, c.selectors(place, outlook)...)
	if outlook.SelectsNodes && c.translation.isUndecided("hostFirewall.enabled") {
		lines = append(lines,
			place.with(Unknown, "hostFirewall.enabled has a variable, so Cilium may ignore this policy for nodes; varve enforces it"))
	}
	if outlook.SelectsNodes && c.translation.found && !isOn(c.translation.cilium["hostFirewall.enabled"]) {
		lines = append(lines,
			place.with(Lacks, "Cilium ignores this policy for nodes, since hostFirewall is off, but varve enforces it; check it, or delete it"))
	}
	enabled := o.Kind == "ClusterNetworkPolicy" && isOn(c.translation.cilium["k8sClusterNetworkPolicy.enabled"])
	if strings.HasPrefix(o.APIVersion, "policy.networking.k8s.io/") && c.translation.found && !enabled {
		lines = append(lines, place.with(Lacks, "Cilium ignores this policy, but varve enforces it; check it, or delete it"))
	}
	if outlook.Switch != "" && c.translation.found && !c.translation.switchedOn(outlook.Switch) {
		lines = append(lines, place.with(Tuning, "it does nothing while "+outlook.Switch+" is off"))
	}
	if outlook.Policy != nil {
		c.packets.addPolicy(place, outlook.Policy, manifest)
		for _, w := range advise.AliasWarnings(outlook.Policy, c.usage.externalNames) { // in Cilium, such an entry does nothing either
			outlook.Warnings = append(outlook.Warnings, w.String())
		}
	}
	if lines == nil {
		lines = append(lines, place.with(Carries, strings.Join(outlook.Warnings, "; ")))
	}
	return lines
}

// selectors returns the lines for those selectors of a policy that may never match.
func (c objectCheck) selectors(place Line, outlook *kubernetes.Outlook) (lines []Line) {
	for _, why := range outlook.NeverMatches {
		lines = append(lines, place.with(Invalid, why))
	}
	for _, label := range slices.Sorted(maps.Keys(outlook.RareLabels)) {
		if !c.usage.podLabels[label] {
			lines = append(lines, place.with(Unknown, "in the workloads that were read, "+outlook.RareLabels[label]))
		}
	}
	return append(lines, c.ingressEntity(place, outlook)...)
}

// isCiliums reports whether the name of an annotation or a class is in a domain of Cilium.
func isCiliums(name string) bool {
	domain, _, _ := strings.Cut(name, "/")
	return strings.HasSuffix("."+domain, ".cilium.io") || strings.HasPrefix(domain+".", "io.cilium.")
}

// readAnnotations are Cilium's annotations that varve reads.
var readAnnotations = []string{
	"service.cilium.io/global", "service.cilium.io/shared", "service.cilium.io/affinity", "service.cilium.io/global-sync-endpoint-slices",
	vip.AnnotationRangesPolicy, vip.AnnotationType, vip.AnnotationNode, vip.AnnotationNodeSelector, vip.AnnotationForwardingMode,
	"lbipam.cilium.io/ips", "lbipam.cilium.io/sharing-key",
	"lbipam.cilium.io/sharing-cross-namespace", "lbipam.cilium.io/sharing-permit-different-pods",
	"io.cilium/lb-ipam-ips", "io.cilium/lb-ipam-sharing-key", "io.cilium/lb-ipam-sharing-cross-namespace",
	"io.cilium/global-service", "io.cilium/shared-service", "io.cilium/service-affinity",
}

// ownAnnotations are those that only Cilium's chart writes.
var ownAnnotations = []string{
	"cilium.io/cilium-configmap-checksum", "cilium.io/hubble-relay-configmap-checksum", "cilium.io/hubble-ui-nginx-configmap-checksum",
	"cilium.io/cilium-envoy-configmap-checksum", "io.cilium/app",
}

// annotations returns a line for each annotation of Cilium that varve ignores, also in a template of pods.
func annotations(place Line, o input.Object) (lines []Line) {
	for _, holder := range []*yaml.Node{o.Node, at(o.Node, "spec", "template"), at(o.Node, "spec", "jobTemplate", "spec", "template")} {
		for key, value := range input.Fields(at(holder, "metadata", "annotations")) {
			place.Line = key.Line
			set := &eventpb.ServiceSet{Annotations: map[string]string{key.Value: value.Value}}
			limits := vip.LimitsOf(set)
			switch _, err := vip.ForwardingMode(set); {
			case o.Kind == "Service" && err != nil && !variable.MatchString(value.Value):
				lines = append(lines, place.with(Invalid, err.Error()+"; the mode of the nodes applies"))
			case o.Kind == "Service" && limits.Err != nil && !variable.MatchString(value.Value):
				lines = append(lines, place.with(Invalid, limits.Err.Error()+"; varve closes its "+strings.Join(limits.Closed(), ", ")))
			case !isCiliums(key.Value), slices.Contains(readAnnotations, key.Value), slices.Contains(ownAnnotations, key.Value):
			case key.Value == "service.cilium.io/weight" && o.Kind == "EndpointSlice" && value.Value == "0":
			case key.Value == "clustermesh.cilium.io/global" && o.Kind == "Namespace":
				if !strings.EqualFold(value.Value, "true") {
					lines = append(lines, place.with(Lacks, "its Services are neither global nor exported, but connected clusters still know its pods"))
				}
			default:
				lines = append(lines, place.with(Lacks, "varve ignores the annotation "+key.Value))
			}
		}
	}
	return lines
}
