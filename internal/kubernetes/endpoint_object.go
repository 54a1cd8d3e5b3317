package kubernetes

import (
	"encoding/json"
	"hash/maphash"
	"maps"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

const (
	endpointKind = "CiliumEndpoint"
	// writtenLabel marks the CiliumEndpoints that varve has written, and their CRD if varve has installed it.
	writtenLabel = "varve.net/written"
)

var endpointsResource = schema.GroupVersionResource{Group: ciliumGroup, Version: "v2", Resource: "ciliumendpoints"}

// endpointDefinition returns the CRD. Like Cilium's, it has no subresource, so that one request writes a whole object.
func endpointDefinition() *unstructured.Unstructured {
	column := func(name, kind, path string) any {
		return map[string]any{"name": name, "type": kind, "jsonPath": ".status." + path}
	}
	d := definition(endpointsResource, "Namespaced", endpointKind, "ciliumendpoint", "cep", "ciliumep")
	d.SetLabels(map[string]string{writtenLabel: "true"})
	_ = unstructured.SetNestedSlice(d.Object, []any{map[string]any{ // spec is a map
		"name": endpointsResource.Version, "served": true, "storage": true,
		"additionalPrinterColumns": []any{
			column("Security Identity", "integer", "identity.id"),
			column("Ingress Enforcement", "string", "policy.ingress.state"),
			column("Egress Enforcement", "string", "policy.egress.state"),
			column("Endpoint State", "string", "state"),
			column("IPv4", "string", "networking.addressing[0].ipv4"),
			column("IPv6", "string", "networking.addressing[0].ipv6"),
		},
		"schema": map[string]any{"openAPIV3Schema": map[string]any{"type": "object", "properties": map[string]any{"status": map[string]any{
			"type": "object", "x-kubernetes-preserve-unknown-fields": true,
			"description": "Identity, addresses and policy enforcement of the pod with the same name. Changes have no effect.",
		}}}},
	}}, "spec", "versions")
	return d
}

// The values of status.policy.*.state. `varve endpoint list` calls them enforced, audited and open.
const (
	stateEnforcing    = "enforcing"
	stateAuditing     = "auditing"
	stateNonEnforcing = "non-enforcing"
)

// podEndpoint is all that a CiliumEndpoint is made of. Equal values give equal objects.
type podEndpoint struct {
	pod      *desired
	endpoint *fsm.Endpoint
	states   [2]string // by policy.Direction
}

// isolatedIdentities remembers in which directions policies isolate an identity. Its user removes what is outdated.
type isolatedIdentities map[uint32][2]bool

func (known isolatedIdentities) of(view fsm.View, identity uint32) [2]bool {
	isolated, ok := known[identity]
	if ok {
		return isolated
	}
	id, ok := view.Identity(identity)
	if !ok {
		return isolated
	}
	namespace, _ := id.Labels.Get(policy.SourceK8s, policy.KeyNamespace)
	for _, p := range slices.AppendSeq(slices.Collect(view.PoliciesIn("")), view.PoliciesIn(namespace)) {
		for i := range p.Policy.Specs {
			if spec := &p.Policy.Specs[i]; spec.Selects(id.Labels) {
				for d := range isolated {
					isolated[d] = isolated[d] || policy.Isolates(spec, policy.Direction(d))
				}
			}
		}
	}
	known[identity] = isolated
	return isolated
}

// states returns what the endpoint's node does with the packets that no rule allows.
func (known isolatedIdentities) states(view fsm.View, e *fsm.Endpoint) (states [2]string) {
	mode, audits := fsm.EnforceDefault, e.AuditMode
	if n, ok := view.Node(e.Node); ok {
		mode, audits = n.Enforcement, audits || n.AuditMode
	}
	for d, isolated := range known.of(view, e.Identity) {
		switch {
		case mode == fsm.EnforceNever, !isolated && mode != fsm.EnforceAlways:
			states[d] = stateNonEnforcing
		case audits:
			states[d] = stateAuditing
		default:
			states[d] = stateEnforcing
		}
	}
	return states
}

// endpointOfPod returns nil if varve has not connected a pod. An endpoint with the pod's name may be that of an
// earlier pod, or be left from before another network connected the pod.
func endpointOfPod(view fsm.View, pod *desired) *fsm.Endpoint {
	set := pod.event.GetWorkloadSet()
	e, ok := view.Endpoint(fsm.EndpointRef{Namespace: set.Ref.Namespace, Name: set.Ref.Name})
	if !ok || e.WorkloadUID != set.Uid || e.Node != set.Node {
		return nil
	}
	if len(pod.addresses) > 0 && !slices.Contains(pod.addresses, e.IPv4) && !slices.Contains(pod.addresses, e.IPv6) {
		return nil
	}
	return e
}

// object returns the CiliumEndpoint. It has only fields that Cilium's CRD keeps.
//
// It must never have status.networking.node. Agents of Cilium ignore an object without it. Otherwise they would take
// varve's number of the identity for their own, and apply the policies of other pods.
func (p podEndpoint) object(view fsm.View) *unstructured.Unstructured {
	e, addresses, state := p.endpoint, map[string]any{}, "ready"
	if e.IPv4.IsValid() {
		addresses["ipv4"] = e.IPv4.String()
	}
	if e.IPv6.IsValid() {
		addresses["ipv6"] = e.IPv6.String()
	}
	if e.NoInterface {
		state = "disconnected"
	}
	identityLabels := []any{}
	if id, ok := view.Identity(e.Identity); ok {
		for _, label := range id.Labels.Strings() {
			identityLabels = append(identityLabels, label)
		}
	}
	direction := func(d policy.Direction) any {
		return map[string]any{"enforcing": p.states[d] == stateEnforcing, "state": p.states[d]}
	}
	o := &unstructured.Unstructured{Object: map[string]any{"status": map[string]any{
		"id": int64(e.ID), "state": state,
		"identity":   map[string]any{"id": int64(e.Identity), "labels": identityLabels},
		"networking": map[string]any{"addressing": []any{addresses}},
		"policy":     map[string]any{"ingress": direction(policy.Ingress), "egress": direction(policy.Egress)},
	}}}
	labels := map[string]string{}
	maps.Copy(labels, p.pod.event.GetWorkloadSet().Labels)
	labels[writtenLabel] = "true"
	o.SetGroupVersionKind(endpointsResource.GroupVersion().WithKind(endpointKind))
	o.SetNamespace(e.Ref.Namespace)
	o.SetName(e.Ref.Name)
	o.SetLabels(labels)
	o.SetOwnerReferences([]metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: e.Ref.Name, UID: p.pod.uid}})
	return o
}

// endpointSum stands for the parts of a CiliumEndpoint that varve writes.
type endpointSum struct{ metadata, status uint64 }

func sumOfEndpoint(o *unstructured.Unstructured) endpointSum {
	sum := func(parts ...any) uint64 {
		text, _ := json.Marshal(parts) // they are made of JSON's types
		return maphash.Bytes(traceSeed, text)
	}
	return endpointSum{sum(o.GetLabels(), o.GetOwnerReferences()), sum(o.Object["status"])}
}
