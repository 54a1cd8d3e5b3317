package migrate

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/input"
)

const (
	ingressGuide = "docs/load-balancing/ingress.md"
	noGateway    = "varve has no controller for Ingress or Gateway; install one, and give this object its class; see " + ingressGuide
	nameLabel    = "app.kubernetes.io/name"
)

// controller is the workload of a controller for Ingress or Gateway API.
type controller struct {
	namespace string
	name      string // the value of nameLabel
}

// knownControllers are the values of nameLabel that the charts of some controllers give their pods.
var knownControllers = []string{"traefik", "ingress-nginx", "nginx-ingress", "haproxy-ingress", "kubernetes-ingress"}

// guidesController is the one that ingressGuide installs.
var guidesController = controller{namespace: "traefik", name: "traefik"}

// declareRouting notes controllers, and the VIPs of the Services that Cilium has made for its own.
func (u *usage) declareRouting(o input.Object) {
	if o.IsWorkload() && o.Namespace != "" {
		if name := textAt(o.PodTemplate(), "metadata", "labels", nameLabel); slices.Contains(knownControllers, name) {
			u.proxies[controller{o.Namespace, name}] = true
		}
	}
	if o.Kind == "Service" && strings.HasPrefix(o.Name, "cilium-") {
		key := path.Join(o.Namespace, o.Name)
		if o.Name == sharedService {
			key = sharedService
		}
		u.vips[key] = vipsOf(o)
	}
}

// sharedService serves all Ingresses in Cilium's mode "shared".
const sharedService = "cilium-ingress"

// vipsOf returns the addresses that a Service, Ingress or Gateway has, or else those that it asks for.
func vipsOf(o input.Object) string {
	return cmp.Or(
		joined(at(o.Node, "status", "loadBalancer", "ingress"), "ip"),
		joined(at(o.Node, "status", "addresses"), "value"),
		joined(at(o.Node, "spec", "addresses"), "value"),
		requested(at(o.Node, "spec", "infrastructure", "annotations")),
		requested(at(o.Node, "metadata", "annotations")),
		textAt(o.Node, "spec", "loadBalancerIP"),
	)
}

// joined returns one field of the items of a list, with commas between.
func joined(list *yaml.Node, field string) string {
	if list == nil {
		return ""
	}
	var all []string
	for _, item := range list.Content {
		if value := textAt(item, field); value != "" {
			all = append(all, value)
		}
	}
	return strings.Join(all, ",")
}

var vipAnnotations = []string{vip.AnnotationPrefix + "ips", "io.cilium/lb-ipam-ips"}

func requested(annotations *yaml.Node) string {
	return cmp.Or(textAt(annotations, vipAnnotations[0]), textAt(annotations, vipAnnotations[1]))
}

// routingChanges says what to change in an object that Cilium's controller serves.
func (c objectCheck) routingChanges(o input.Object) string {
	var changes []string
	switch o.Kind {
	case "Gateway":
		changes = gatewayChanges(o)
	case "Ingress":
		changes = ingressChanges(o)
	default:
		return "varve routes no requests between pods; give this route a Gateway as its parent; see " + ingressGuide
	}
	changes = append(changes, c.keepVIP(o))
	return "varve has no controller for Ingress or Gateway; install one (" + ingressGuide + "), then " + strings.Join(changes, "; ")
}

func gatewayChanges(o input.Object) []string {
	changes := []string{"set spec.gatewayClassName to its class"}
	if ports := joined(at(o.Node, "spec", "listeners"), "port"); ports != "" {
		changes = append(changes, "for Traefik, change the listeners' ports "+ports+" to those of its pods")
	}
	if at(o.Node, "spec", "addresses") != nil {
		changes = append(changes, "remove spec.addresses, unless the controller makes a Service from it")
	}
	return changes
}

func ingressChanges(o input.Object) []string {
	const oldClass = "kubernetes.io/ingress.class"
	changes := []string{"set spec.ingressClassName to its class"}
	if textAt(o.Node, "metadata", "annotations", oldClass) != "" {
		changes = append(changes, "remove the annotation "+oldClass)
	}
	return changes
}

// keepVIP says how the new controller gets the address of a Gateway or an Ingress.
func (c objectCheck) keepVIP(o input.Object) string {
	service, vips := path.Join(o.Namespace, "cilium-"+strings.ToLower(o.Kind)+"-"+o.Name), vipsOf(o)
	mode := cmp.Or(textAt(o.Node, "metadata", "annotations", "ingress.cilium.io/loadbalancer-mode"),
		text(c.translation.cilium["ingressController.loadbalancerMode"]))
	if o.Kind == "Ingress" && mode == "shared" {
		service = sharedService
		vips = cmp.Or(joined(at(o.Node, "status", "loadBalancer", "ingress"), "ip"), c.usage.vips[service], c.translation.sharedVIPs())
	}
	vips = cmp.Or(vips, c.usage.vips[service])
	if vips == "" {
		return fmt.Sprintf("to keep its VIP, which --live shows, "+
			"put that into the annotation %s of a Service of the controller, and delete the Service %s", vipAnnotations[0], service)
	}
	return fmt.Sprintf("to keep its VIP, annotate a Service of the controller with %s=%s, and delete the Service %s",
		vipAnnotations[0], vips, service)
}

// sharedVIPs returns the addresses that Cilium's values request for the shared Service.
func (t *translation) sharedVIPs() string {
	service, _ := t.cilium["ingressController.service"].(map[string]any)
	annotations, _ := service["annotations"].(map[string]any)
	return cmp.Or(text(annotations[vipAnnotations[0]]), text(annotations[vipAnnotations[1]]), text(service["loadBalancerIP"]))
}

// ingressEntity notes that a policy needs the setting ingressEntity, and returns its lines.
func (c objectCheck) ingressEntity(place Line, outlook *kubernetes.Outlook) []Line {
	t := c.translation
	ingressOff := t.found && !isOn(t.cilium["ingressController.enabled"]) && !isOn(t.cilium["gatewayAPI.enabled"])
	if !outlook.NamesIngress || ingressOff {
		return nil
	}
	c.usage.needsEntity = true
	if outlook.SelectsIngress {
		return []Line{
			place.with(Lacks, "with ingressEntity, it applies to the pods of your controller; name their ports, and let them reach kube-apiserver"),
		}
	}
	return []Line{place.with(Carries, "with ingressEntity, the pods of your controller count as the entity ingress")}
}

// entityLine gives the values the setting ingressEntity, and returns its line.
func (u *usage) entityLine(t *translation) Line {
	chosen, why := guidesController, "as "+ingressGuide+" installs it"
	if len(u.proxies) == 1 {
		chosen, why = slices.Collect(maps.Keys(u.proxies))[0], "which is among the workloads"
	}
	selector := nameLabel + "=" + chosen.name
	t.carried["ingressEntity.namespace"], t.carried["ingressEntity.podSelector"] = chosen.namespace, selector
	return Line{Source: "policies", Subject: "ingressEntity"}.with(Unknown, fmt.Sprintf(
		"ingressEntity.namespace=%s and ingressEntity.podSelector=%s give the rights of the entity ingress to %s, %s; "+
			"check that it replaces Cilium's controller",
		chosen.namespace, selector, chosen.name, why))
}
