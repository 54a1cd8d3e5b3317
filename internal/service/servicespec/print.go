package servicespec

import (
	"net/netip"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// ToKubernetes converts an event to a Service of Kubernetes.
func ToKubernetes(set *eventpb.ServiceSet) *Service {
	s := &Service{APIVersion: "v1", Kind: "Service", Metadata: Metadata{
		Name: set.GetRef().GetName(), Namespace: set.GetRef().GetNamespace(), Labels: set.Labels, Annotations: relevant(set.Annotations),
	}}
	s.Spec = ServiceSpec{
		Selector: set.Selector, ExternalName: set.ExternalName, ClusterIPs: addrStrings(set.ClusterIps), ExternalIPs: addrStrings(set.ExternalIps),
		LoadBalancerSourceRanges: set.SourceRanges, PublishNotReadyAddresses: set.PublishNotReady, HealthCheckNodePort: set.HealthCheckNodePort,
	}
	s.Spec.IPFamilyPolicy = set.Annotations[vip.KeyFamilyPolicy]
	if class := set.Annotations[vip.KeyClass]; class != "" {
		s.Spec.LoadBalancerClass = class
	}
	if address := set.Annotations[vip.KeyAddress]; address != "" {
		s.Spec.LoadBalancerIP = address
	}
	switch set.Type {
	case eventpb.ServiceType_NODE_PORT:
		s.Spec.Type = "NodePort"
	case eventpb.ServiceType_LOAD_BALANCER:
		s.Spec.Type = "LoadBalancer"
	case eventpb.ServiceType_EXTERNAL_NAME:
		s.Spec.Type = "ExternalName"
	default:
		s.Spec.Type = "ClusterIP"
	}
	if set.Headless {
		s.Spec.ClusterIPs = []string{"None"}
	}
	if len(s.Spec.ClusterIPs) > 0 {
		s.Spec.ClusterIP = s.Spec.ClusterIPs[0]
	}
	if set.InternalLocal {
		s.Spec.InternalTrafficPolicy = "Local"
	}
	if set.ExternalLocal {
		s.Spec.ExternalTrafficPolicy = "Local"
	}
	if set.AffinitySeconds > 0 {
		s.Spec.SessionAffinity = "ClientIP"
		s.Spec.SessionAffinityConfig = new(AffinityConfig)
		s.Spec.SessionAffinityConfig.ClientIP = &struct {
			TimeoutSeconds *uint32 `json:"timeoutSeconds,omitempty" yaml:"timeoutSeconds,omitempty"`
		}{&set.AffinitySeconds}
	}
	switch set.TrafficDistribution {
	case eventpb.TrafficDistribution_PREFER_SAME_ZONE:
		s.Spec.TrafficDistribution = "PreferSameZone"
	case eventpb.TrafficDistribution_PREFER_SAME_NODE:
		s.Spec.TrafficDistribution = "PreferSameNode"
	default:
	}
	for _, p := range set.Ports {
		port := Port{Name: p.Name, Protocol: ProtocolName(p.Protocol), Port: p.Port, NodePort: p.NodePort, AppProtocol: p.AppProtocol}
		if p.TargetName != "" {
			port.TargetPort = p.TargetName
		} else if p.TargetPort != 0 {
			port.TargetPort = int(p.TargetPort)
		}
		s.Spec.Ports = append(s.Spec.Ports, port)
	}
	for _, a := range addrStrings(set.LoadBalancerIps) {
		s.Status.LoadBalancer.Ingress = append(s.Status.LoadBalancer.Ingress, struct {
			IP       string  `json:"ip,omitempty" yaml:"ip,omitempty"`
			Hostname string  `json:"hostname,omitempty" yaml:"hostname,omitempty"`
			IPMode   string  `json:"ipMode,omitempty" yaml:"ipMode,omitempty"`
			Ports    ignored `json:"ports,omitempty" yaml:"ports,omitempty"`
		}{IP: a})
	}
	return s
}

func addrStrings(raw [][]byte) []string {
	var out []string
	for _, b := range raw {
		if a, ok := netip.AddrFromSlice(b); ok {
			out = append(out, a.String())
		}
	}
	return out
}

// ProtocolName returns the name of an IP protocol as Kubernetes writes it.
func ProtocolName(protocol uint32) string {
	switch protocol {
	case 17:
		return "UDP"
	case 132:
		return "SCTP"
	}
	return "TCP"
}
