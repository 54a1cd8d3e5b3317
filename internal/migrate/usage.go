package migrate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy/advise"
)

// usage knows what the objects of an installation ask of Cilium.
type usage struct {
	objects int // those that may use a feature; sources of charts and the like do not count
	// first has the first object with each kind, field, annotation and class of load balancer. Ingresses, Gateways and
	// routes count only if Cilium serves them.
	first map[string]string
	// controllers has the controller of each IngressClass and GatewayClass, by kind and name. The default class also has the name "".
	controllers   map[[2]string]string
	podLabels     map[string]bool
	proxies       map[controller]bool
	vips          map[string]string // of Cilium's Services for Ingresses and Gateways, by namespace and name
	externalNames []advise.AliasService
	needsEntity   bool // a policy names the entity ingress
}

// declare notes what other objects may refer to. It must see all objects before [usage.add] sees one.
func (u *usage) declare(o input.Object) {
	if o.Class != input.Other || o.IsWorkload() || isRouting(o.Kind) {
		u.objects++
	}
	u.declareRouting(o)
	if o.IsWorkload() {
		for key := range input.Fields(at(o.PodTemplate(), "metadata", "labels")) {
			u.podLabels[key.Value] = true
		}
	}
	if o.Kind == "Service" && textAt(o.Node, "spec", "type") == "ExternalName" {
		u.externalNames = append(u.externalNames, externalNameOf(o))
	}
	if o.Kind == "IngressClass" || o.Kind == "GatewayClass" {
		controller := cmp.Or(textAt(o.Node, "spec", "controller"), textAt(o.Node, "spec", "controllerName"))
		u.controllers[[2]string{o.Kind, o.Name}] = controller
		if textAt(o.Node, "metadata", "annotations", "ingressclass.kubernetes.io/is-default-class") == "true" {
			u.controllers[[2]string{o.Kind, ""}] = controller
		}
	}
}

func externalNameOf(o input.Object) advise.AliasService {
	s := advise.AliasService{Namespace: cmp.Or(o.Namespace, "default"), Name: o.Name, Labels: map[string]string{}}
	s.ExternalName = textAt(o.Node, "spec", "externalName")
	for key, value := range input.Fields(at(o.Node, "metadata", "labels")) {
		s.Labels[key.Value] = value.Value
	}
	return s
}

// isRouting reports whether a controller for Ingress or Gateway API serves objects of a kind.
func isRouting(kind string) bool {
	return slices.Contains([]string{"Ingress", "Gateway", "HTTPRoute", "GRPCRoute"}, kind)
}

func classOf(o input.Object) string {
	return cmp.Or(textAt(o.Node, "spec", "ingressClassName"), textAt(o.Node, "spec", "gatewayClassName"),
		textAt(o.Node, "metadata", "annotations", "kubernetes.io/ingress.class"))
}

// routedByCilium reports whether an object needs Cilium's controller for Ingress or Gateway API.
func (u *usage) routedByCilium(o input.Object, t *translation) bool {
	if !isRouting(o.Kind) {
		return false
	}
	if parents := at(o.Node, "spec", "parentRefs"); parents != nil { // a route needs no Gateway if its parent is a Service
		for _, parent := range parents.Content {
			if textAt(parent, "kind") == "Service" && isOn(t.cilium["gatewayAPI.enabled"]) {
				return true
			}
		}
	}
	class := classOf(o)
	if controller, ok := u.controllers[[2]string{o.Kind + "Class", class}]; ok {
		return isCiliums(controller)
	}
	byDefault := o.Kind == "Ingress" && class == "" && isOn(t.cilium["ingressController.default"])
	return class == "cilium" || byDefault
}

// add notes what an object uses.
func (u *usage) add(o input.Object, t *translation) {
	note := func(what string) {
		if u.first[what] == "" {
			u.first[what] = nameOf(o)
		}
	}
	if !isRouting(o.Kind) || u.routedByCilium(o, t) || variable.MatchString(classOf(o)) {
		note(o.Kind)
	}
	if o.Class != input.Policy && o.Class != input.Service {
		return
	}
	note(textAt(o.Node, "spec", "loadBalancerClass"))
	for f := range fieldsOf(o) {
		if f.is("metadata", "annotations", "*") || (f.inSpec() && len(f.Content) > 0) {
			note(f.key())
		}
	}
}

// settle gives the verdict on a feature that does something only for objects. complete says that all were read.
func (u *usage) settle(l Line, usedBy []string, complete bool) Line {
	for _, what := range usedBy {
		if user := u.first[what]; user != "" {
			return l.with(l.Verdict, user+" uses it; "+l.Note)
		}
	}
	what := strings.Join(usedBy, ", ")
	switch {
	case !complete:
		return l.with(Unknown, fmt.Sprintf("it depends on the objects that could not be read; the others do not use it (%s)", what))
	case u.objects == 0:
		return l.with(Unknown, fmt.Sprintf("it depends on whether an object uses it (%s), so give the manifests or --live too; %s", what, l.Note))
	}
	return l.with(Tuning, fmt.Sprintf("no object that was read uses it (%s)", what))
}
