package servicespec

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Labels with which Kubernetes marks Services and EndpointSlices.
const (
	labelServiceName = "kubernetes.io/service-name"
	labelHeadless    = "service.kubernetes.io/headless"
	labelProxyName   = "service.kubernetes.io/service-proxy-name"
)

const (
	annotationSourceRanges = "service.beta.kubernetes.io/load-balancer-source-ranges"
	annotationWeight       = "service.cilium.io/weight" // of an EndpointSlice
)

// defaultAffinity is how long a client keeps its backend by default, in seconds.
const defaultAffinity = 10800

// relevantAnnotations are the prefixes of annotations that change how a service behaves.
var relevantAnnotations = []string{annotationPrefix, vip.AnnotationPrefix, "service.cilium.io/", "io.cilium/", "service.kubernetes.io/topology-mode"}

// FieldError is about a field with a value that is not allowed.
type FieldError struct {
	Path    string // "spec.ports[0].port"
	Problem string // what is wrong, and what to do
}

func (e *FieldError) Error() string { return e.Path + ": " + e.Problem }

func fieldError(path, format string, args ...any) error {
	return &FieldError{path, fmt.Sprintf(format, args...)}
}

// FromKubernetes converts a Service of the API server to an event. Its backends come from
// EndpointSlices.
func FromKubernetes(s *Service) (*eventpb.ServiceSet, error) {
	set := &eventpb.ServiceSet{
		Ref:    &eventpb.ServiceRef{Namespace: cmp.Or(s.Metadata.Namespace, "default"), Name: s.Metadata.Name},
		Labels: s.Metadata.Labels, Annotations: relevant(s.Metadata.Annotations), ProxyName: s.Metadata.Labels[labelProxyName],
		PublishNotReady: s.Spec.PublishNotReadyAddresses, HealthCheckNodePort: s.Spec.HealthCheckNodePort, ExternalName: s.Spec.ExternalName,
		Selector: s.Spec.Selector,
	}
	var err error
	if set.Type, err = typeOf(s.Spec.Type); err != nil {
		return nil, err
	}
	if set.Type == eventpb.ServiceType_LOAD_BALANCER {
		recordBalancerFields(set, &s.Spec)
	}
	if err := clusterIPs(set, &s.Spec); err != nil {
		return nil, err
	}
	if set.ExternalIps, err = sortedAddresses("spec.externalIPs", s.Spec.ExternalIPs); err != nil {
		return nil, err
	}
	var ingress []string
	for _, i := range s.Status.LoadBalancer.Ingress {
		// Tunnels of local clusters publish 127.0.0.1. Like a proxy, they take the connections themselves.
		a, _ := netip.ParseAddr(i.IP) // sortedAddresses reports the error
		isProxy := i.IPMode == "Proxy" || a.IsLoopback() || a.IsUnspecified()
		if i.IP != "" && !isProxy {
			ingress = append(ingress, i.IP)
		}
	}
	if set.LoadBalancerIps, err = sortedAddresses("status.loadBalancer.ingress", ingress); err != nil {
		return nil, err
	}
	if set.SourceRanges, err = sourceRanges(s); err != nil {
		return nil, err
	}
	for _, key := range []string{"service.cilium.io/shared", "io.cilium/shared-service"} {
		if value, ok := set.Annotations[key]; ok && !strings.EqualFold(value, "true") && !strings.EqualFold(value, "false") {
			set.Annotations[key] = "false" // Cilium shares only with "true"
		}
	}
	if err := setTrafficPolicy(set, &s.Spec); err != nil {
		return nil, err
	}
	for i := range s.Spec.Ports {
		p, err := port(&s.Spec.Ports[i], fmt.Sprintf("spec.ports[%d]", i))
		if err != nil {
			return nil, err
		}
		set.Ports = append(set.Ports, p)
	}
	return set, nil
}

// sourceRanges returns the ranges of the field. As in Kubernetes, the older annotation counts only without them.
func sourceRanges(s *Service) (ranges []string, err error) {
	path, texts := "spec.loadBalancerSourceRanges", s.Spec.LoadBalancerSourceRanges
	if value := strings.TrimSpace(s.Metadata.Annotations[annotationSourceRanges]); len(texts) == 0 && value != "" {
		path, texts = "metadata.annotations."+annotationSourceRanges, strings.Split(value, ",")
	}
	for i, text := range texts {
		p, err := netip.ParsePrefix(strings.TrimSpace(text))
		if err != nil {
			return nil, fieldError(fmt.Sprintf("%s[%d]", path, i), "%q: want a range such as 192.0.2.0/24", text)
		}
		ranges = append(ranges, p.Masked().String())
	}
	return ranges, nil
}

func relevant(annotations map[string]string) map[string]string {
	out := map[string]string{}
	for k, v := range annotations {
		if slices.ContainsFunc(relevantAnnotations, func(prefix string) bool { return strings.HasPrefix(k, prefix) }) {
			out[k] = v
		}
	}
	return out
}

// recordBalancerFields adds the fields that pools and announcements need to the annotations.
func recordBalancerFields(set *eventpb.ServiceSet, spec *ServiceSpec) {
	for key, value := range map[string]any{vip.KeyClass: spec.LoadBalancerClass, vip.KeyAddress: spec.LoadBalancerIP} {
		if value != nil && value != "" {
			set.Annotations[key] = fmt.Sprint(value)
		}
	}
	if spec.IPFamilyPolicy == "RequireDualStack" {
		set.Annotations[vip.KeyFamilyPolicy] = spec.IPFamilyPolicy
	}
}

func typeOf(text string) (eventpb.ServiceType, error) {
	switch text {
	case "", "ClusterIP":
		return eventpb.ServiceType_CLUSTER_IP, nil
	case "NodePort":
		return eventpb.ServiceType_NODE_PORT, nil
	case "LoadBalancer":
		return eventpb.ServiceType_LOAD_BALANCER, nil
	case "ExternalName":
		return eventpb.ServiceType_EXTERNAL_NAME, nil
	}
	return 0, fieldError("spec.type", "%q: want ClusterIP, NodePort, LoadBalancer or ExternalName", text)
}

func clusterIPs(set *eventpb.ServiceSet, spec *ServiceSpec) error {
	texts := spec.ClusterIPs
	if len(texts) == 0 && spec.ClusterIP != "" {
		texts = []string{spec.ClusterIP}
	}
	if set.Headless = slices.Contains(texts, "None"); set.Headless || set.Type == eventpb.ServiceType_EXTERNAL_NAME {
		return nil
	}
	for i, text := range texts {
		a, err := netip.ParseAddr(text)
		if err != nil {
			return fieldError(fmt.Sprintf("spec.clusterIPs[%d]", i), "%q: want an address, or None", text)
		}
		set.ClusterIps = append(set.ClusterIps, a.Unmap().AsSlice())
	}
	return nil
}

func sortedAddresses(path string, texts []string) ([][]byte, error) {
	var out [][]byte
	for i, text := range texts {
		a, err := netip.ParseAddr(text)
		if err != nil {
			return nil, fieldError(fmt.Sprintf("%s[%d]", path, i), "%q: want an address", text)
		}
		out = append(out, a.Unmap().AsSlice())
	}
	slices.SortFunc(out, compareAddresses)
	return slices.CompactFunc(out, bytes.Equal), nil
}

// compareAddresses sorts like netip.Addr: IPv4 first.
func compareAddresses(a, b []byte) int {
	return cmp.Or(cmp.Compare(len(a), len(b)), bytes.Compare(a, b))
}

// setTrafficPolicy sets the fields that decide which clients get which backends.
func setTrafficPolicy(set *eventpb.ServiceSet, spec *ServiceSpec) error {
	for _, f := range []struct {
		name, value string
		local       *bool
	}{{"internalTrafficPolicy", spec.InternalTrafficPolicy, &set.InternalLocal}, {"externalTrafficPolicy", spec.ExternalTrafficPolicy, &set.ExternalLocal}} {
		switch f.value {
		case "", "Cluster":
		case "Local":
			*f.local = true
		default:
			return fieldError("spec."+f.name, "%q: want Cluster or Local", f.value)
		}
	}
	switch spec.SessionAffinity {
	case "", "None":
	case "ClientIP":
		set.AffinitySeconds = defaultAffinity
		if c := spec.SessionAffinityConfig; c != nil && c.ClientIP != nil && c.ClientIP.TimeoutSeconds != nil {
			set.AffinitySeconds = *c.ClientIP.TimeoutSeconds
		}
		if set.AffinitySeconds == 0 {
			return fieldError("spec.sessionAffinityConfig.clientIP.timeoutSeconds", "0: want 1 to 86400")
		}
	default:
		return fieldError("spec.sessionAffinity", "%q: want None or ClientIP", spec.SessionAffinity)
	}
	switch spec.TrafficDistribution {
	case "":
	case "PreferClose", "PreferSameZone":
		set.TrafficDistribution = eventpb.TrafficDistribution_PREFER_SAME_ZONE
	case "PreferSameNode":
		set.TrafficDistribution = eventpb.TrafficDistribution_PREFER_SAME_NODE
	default:
		return fieldError("spec.trafficDistribution", "%q: want PreferSameZone or PreferSameNode", spec.TrafficDistribution)
	}
	return nil
}

func port(p *Port, path string) (*eventpb.ServicePort, error) {
	protocol, err := protocolOf(p.Protocol, path+".protocol")
	if err != nil {
		return nil, err
	}
	out := &eventpb.ServicePort{Name: p.Name, Protocol: protocol, Port: p.Port, NodePort: p.NodePort, AppProtocol: p.AppProtocol}
	switch t := p.TargetPort.(type) {
	case nil:
	case string:
		out.TargetName = t
	case int:
		out.TargetPort = uint32(min(max(t, 0), math.MaxInt32))
	case float64: // encoding/json gives this type
		out.TargetPort = uint32(min(max(t, 0), math.MaxInt32))
	default:
		return nil, fieldError(path+".targetPort", "want a number or a name")
	}
	return out, nil
}

func protocolOf(text, path string) (uint32, error) {
	switch text {
	case "", "TCP":
		return 6, nil
	case "UDP":
		return 17, nil
	case "SCTP":
		return 132, nil
	}
	return 0, fieldError(path, "%q: want TCP, UDP or SCTP", text)
}

// Headless reports whether the slice's service has no address of its own.
func (s *EndpointSlice) Headless() bool {
	_, headless := s.Metadata.Labels[labelHeadless]
	return headless
}

// SliceFromKubernetes converts an EndpointSlice to an event with its complete list of
// backends. It returns nil for a slice that nobody needs: one with names instead of
// addresses, or without a name that a service can have.
func SliceFromKubernetes(s *EndpointSlice) (*eventpb.BackendsChanged, error) {
	service := s.Metadata.Labels[labelServiceName]
	if policy.CheckName(service) != nil || s.AddressType == "FQDN" {
		return nil, nil
	}
	list := &eventpb.BackendsChanged{
		Ref:     &eventpb.BackendsRef{Namespace: cmp.Or(s.Metadata.Namespace, "default"), Name: s.Metadata.Name},
		Service: service, Ports: new(eventpb.BackendPorts), Replace: true,
	}
	for i, p := range s.Ports {
		protocol, err := protocolOf(p.Protocol, fmt.Sprintf("ports[%d].protocol", i))
		if err != nil {
			return nil, err
		}
		if p.Port != nil { // else it means every port, which no service uses
			list.Ports.Ports = append(list.Ports.Ports, &eventpb.BackendPort{Name: p.Name, Protocol: protocol, Port: *p.Port})
		}
	}
	weight, err := strconv.ParseUint(s.Metadata.Annotations[annotationWeight], 10, 16)
	drained := err == nil && weight == 0
	for i := range s.Endpoints {
		b, err := backend(&s.Endpoints[i], fmt.Sprintf("endpoints[%d]", i))
		if err != nil {
			return nil, err
		}
		b.Ready, b.Serving = b.Ready && !drained, b.Serving && !drained
		list.Changed = append(list.Changed, b)
	}
	// If an address is listed twice, keep the entry that is ready.
	slices.SortStableFunc(list.Changed, func(a, b *eventpb.Backend) int {
		return cmp.Or(compareAddresses(a.Address, b.Address), rank(a)-rank(b))
	})
	list.Changed = slices.CompactFunc(list.Changed, func(a, b *eventpb.Backend) bool { return bytes.Equal(a.Address, b.Address) })
	return list, nil
}

func rank(b *eventpb.Backend) int {
	switch {
	case b.Ready:
		return 0
	case b.Serving:
		return 1
	}
	return 2
}

func backend(e *Endpoint, path string) (*eventpb.Backend, error) {
	if len(e.Addresses) == 0 {
		return nil, fieldError(path+".addresses", "missing")
	}
	a, err := netip.ParseAddr(e.Addresses[0])
	if err != nil {
		return nil, fieldError(path+".addresses[0]", "%q: want an address", e.Addresses[0])
	}
	b := &eventpb.Backend{Address: a.Unmap().AsSlice(), Ready: true, Serving: true, Node: e.NodeName, Zone: e.Zone, Hostname: e.Hostname}
	if c := e.Conditions; c.Ready != nil {
		b.Ready = *c.Ready
	}
	if c := e.Conditions; c.Serving != nil {
		b.Serving = *c.Serving
	}
	if c := e.Conditions; c.Terminating != nil {
		b.Terminating = *c.Terminating
	}
	if t := e.TargetRef; t != nil && t.Kind == "Pod" {
		b.Name = t.Name
	}
	if e.Hints != nil {
		b.ForZones, b.ForNodes = names(e.Hints.ForZones), names(e.Hints.ForNodes)
	}
	return b, nil
}

func names(hints []named) []string {
	var out []string
	for _, h := range hints {
		out = append(out, h.Name)
	}
	slices.Sort(out)
	return slices.Compact(out)
}
