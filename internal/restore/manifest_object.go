package restore

import (
	"encoding/json"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// OfObject returns an object as a manifest for Kubernetes, or "" if Kubernetes has no such kind. The manifest has only
// the fields that the log has.
func OfObject(o *eventpb.Object) string {
	value := manifestValue(o)
	if value == nil {
		return ""
	}
	text, _ := toYAML(value) // "" for a policy that was appended without a manifest
	return text
}

// manifestValue returns the manifest of an object for encoding/json, or nil.
func manifestValue(o *eventpb.Object) (value any) {
	switch v := o.GetValue().(type) {
	case *eventpb.Object_Namespace:
		value = object{"apiVersion": "v1", "kind": "Namespace", "metadata": object{"name": v.Namespace.Name, "labels": v.Namespace.Labels}}
	case *eventpb.Object_Policy:
		value = json.RawMessage(policy.StoredManifest(v.Policy))
	case *eventpb.Object_Service:
		value = serviceObject(v.Service.Set)
	case *eventpb.Object_NodeLabels:
		value = object{"apiVersion": "v1", "kind": "Node", "metadata": object{"name": v.NodeLabels.Name, "labels": v.NodeLabels.Labels}}
	case *eventpb.Object_Backends:
		value = sliceObject(v.Backends)
	case *eventpb.Object_Export:
		ref := v.Export.Ref
		value = object{"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceExport", "metadata": object{
			"name": ref.Name, "namespace": ref.Namespace,
		}}
	case *eventpb.Object_Assertion:
		value = assertion.ManifestOf(v.Assertion)
	case *eventpb.Object_Edge:
		value = edgeObject(v.Edge)
	}
	return value
}

func serviceObject(set *eventpb.ServiceSet) *service.Service {
	s := service.ToKubernetes(set)
	lacksNodePort := slices.ContainsFunc(set.Ports, func(p *eventpb.ServicePort) bool { return p.NodePort == 0 })
	if set.Type == eventpb.ServiceType_LOAD_BALANCER && lacksNodePort {
		s.Spec.AllocateLoadBalancerNodePorts = new(false)
	}
	return s
}

func sliceObject(list *eventpb.BackendsChanged) object {
	family := "IPv4"
	endpoints := each(list.Changed, func(b *eventpb.Backend) object {
		a, _ := netip.AddrFromSlice(b.Address)
		if a.Is6() {
			family = "IPv6"
		}
		return object{
			"addresses":  []string{a.String()},
			"conditions": object{"ready": b.Ready, "serving": b.Serving, "terminating": b.Terminating},
			"hostname":   b.Hostname,
			"nodeName":   b.Node,
			"zone":       b.Zone,
		}.short()
	})
	return object{
		"apiVersion": "discovery.k8s.io/v1",
		"kind":       "EndpointSlice",
		"metadata": object{
			"name": list.Ref.Name, "namespace": list.Ref.Namespace, "labels": object{"kubernetes.io/service-name": list.Service},
		},
		"addressType": family,
		"endpoints":   endpoints,
		"ports": each(list.Ports.GetPorts(), func(p *eventpb.BackendPort) object {
			return object{"name": p.Name, "protocol": service.ProtocolName(p.Protocol), "port": p.Port}.short()
		}),
	}
}
