package fsm

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Limits, so that a hostile event cannot create rows that slow down every node. They are far above normal use.
const (
	maxServicePorts     = 1024
	maxServiceAddresses = 256 // of each kind
	maxSourceRanges     = 1024
	maxAnnotations      = 64
	maxAnnotation       = 4096
	maxHints            = 64
	maxAffinity         = 86400 // as in Kubernetes
	maxCheckMillis      = 3600_000
	maxCheckThreshold   = 100
)

// serviceRow checks a ServiceSet and makes the service's row, without the fields that
// follow from the state.
func serviceRow(set *eventpb.ServiceSet, labelLimit int) (Service, error) {
	x := Service{Ref: ServiceRef{set.GetRef().GetNamespace(), set.GetRef().GetName()}, Set: set}
	if err := checkRef(EndpointRef(x.Ref)); err != nil {
		return x, err
	}
	if _, ok := eventpb.ServiceType_name[int32(set.Type)]; !ok || set.Type == eventpb.ServiceType_SERVICE_TYPE_UNSPECIFIED {
		return x, fmt.Errorf("type: %v is no type of service", set.Type)
	}
	if err := checkLabels(set.Labels, labelLimit); err != nil {
		return x, err
	}
	if err := checkAnnotations(set.Annotations); err != nil {
		return x, err
	}
	if err := x.setAddresses(set); err != nil {
		return x, err
	}
	if err := checkServicePorts(set.Ports); err != nil {
		return x, err
	}
	if set.AffinitySeconds > maxAffinity {
		return x, fmt.Errorf("affinity_seconds: %d: at most %d is allowed", set.AffinitySeconds, maxAffinity)
	}
	if set.HealthCheckNodePort > 65535 {
		return x, fmt.Errorf("health_check_node_port: %d: want 0 to 65535", set.HealthCheckNodePort)
	}
	if _, ok := eventpb.TrafficDistribution_name[int32(set.TrafficDistribution)]; !ok {
		return x, fmt.Errorf("traffic_distribution: %v is unknown", set.TrafficDistribution)
	}
	for _, f := range []struct{ name, value string }{{"external_name", set.ExternalName}, {"proxy_name", set.ProxyName}} {
		if err := checkText(f.value, maxNodeText, true); err != nil {
			return x, fmt.Errorf("%s: %w", f.name, err)
		}
	}
	if err := checkLabels(set.Selector, labelLimit); err != nil {
		return x, fmt.Errorf("selector.%w", err)
	}
	return x, checkHealthCheck(set.HealthCheck)
}

func checkAnnotations(annotations map[string]string) error {
	if len(annotations) > maxAnnotations {
		return fmt.Errorf("annotations: got %d, at most %d are allowed; leave out those that do not concern the network", len(annotations), maxAnnotations)
	}
	for k, v := range annotations {
		if len(k)+len(v) > maxAnnotation {
			return fmt.Errorf("annotations: one of them has over %d bytes", maxAnnotation)
		}
	}
	return nil
}

func (x *Service) setAddresses(set *eventpb.ServiceSet) error {
	var err error
	if x.ClusterIPs, err = parseAddrs(set.ClusterIps, 2); err != nil {
		return fmt.Errorf("cluster_ips%w", err)
	}
	if len(x.ClusterIPs) == 2 && x.ClusterIPs[0].Is4() == x.ClusterIPs[1].Is4() {
		return fmt.Errorf("cluster_ips: %s and %s are of the same family", x.ClusterIPs[0], x.ClusterIPs[1])
	}
	if set.Headless && (len(x.ClusterIPs) > 0 || set.Ipv4FromPool || set.Ipv6FromPool) {
		return errors.New("headless: a headless service cannot have a cluster IP or get one from a pool")
	}
	for _, f := range []struct {
		name string
		from [][]byte
		to   *[]netip.Addr
	}{{"external_ips", set.ExternalIps, &x.ExternalIPs}, {"load_balancer_ips", set.LoadBalancerIps, &x.LoadBalancerIPs}} {
		if *f.to, err = parseAddrs(f.from, maxServiceAddresses); err != nil {
			return fmt.Errorf("%s%w", f.name, err)
		}
		if !ascendingAddrs(*f.to) {
			return fmt.Errorf("%s: want ascending addresses, each only once", f.name)
		}
	}
	if len(set.SourceRanges) > maxSourceRanges {
		return fmt.Errorf("source_ranges: got %d, at most %d are allowed", len(set.SourceRanges), maxSourceRanges)
	}
	for i, text := range set.SourceRanges {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return fmt.Errorf("source_ranges[%d]: %w", i, err)
		}
		if p != p.Masked() || p.Addr().Is4In6() {
			return fmt.Errorf("source_ranges[%d]: %s: the bits after the prefix must be zero, as in %s", i, p, p.Masked())
		}
		x.SourceRanges = append(x.SourceRanges, p)
	}
	return nil
}

// parseAddrs parses a list of addresses. The caller puts the field's name directly before
// the error.
func parseAddrs(raw [][]byte, most int) ([]netip.Addr, error) {
	if len(raw) > most {
		return nil, fmt.Errorf(": got %d, at most %d are allowed", len(raw), most)
	}
	var out []netip.Addr
	for i, b := range raw {
		a, err := parseAddr(b)
		if err != nil {
			return nil, fmt.Errorf("[%d]: %w", i, err)
		}
		out = append(out, a)
	}
	return out, nil
}

func ascendingAddrs(addrs []netip.Addr) bool {
	for i := 1; i < len(addrs); i++ {
		if addrs[i-1].Compare(addrs[i]) >= 0 {
			return false
		}
	}
	return true
}

func checkServicePorts(ports []*eventpb.ServicePort) error {
	if len(ports) > maxServicePorts {
		return fmt.Errorf("ports: got %d, at most %d are allowed", len(ports), maxServicePorts)
	}
	names, numbers := map[string]bool{}, map[[2]uint32]bool{}
	for i, p := range ports {
		if err := checkPort(p.GetName(), p.GetProtocol(), p.GetPort()); err != nil {
			return fmt.Errorf("ports[%d].%w", i, err)
		}
		number := [2]uint32{p.Protocol, p.Port}
		switch {
		case p.Name == "" && len(ports) > 1:
			return fmt.Errorf("ports[%d].name: missing; if a service has several ports, each needs a name", i)
		case names[p.Name]:
			return fmt.Errorf("ports[%d].name: %s is given twice", i, p.Name)
		case numbers[number]:
			return fmt.Errorf("ports[%d].port: %d is given twice for protocol %d", i, p.Port, p.Protocol)
		case p.NodePort > 65535:
			return fmt.Errorf("ports[%d].node_port: %d: want 0 to 65535", i, p.NodePort)
		case p.TargetPort > 65535:
			return fmt.Errorf("ports[%d].target_port: %d: want 0 to 65535", i, p.TargetPort)
		}
		if p.TargetName != "" {
			if err := policy.CheckPortName(p.TargetName); err != nil {
				return fmt.Errorf("ports[%d].target_name: %w", i, err)
			}
		}
		if err := checkText(p.AppProtocol, maxNodeText, true); err != nil {
			return fmt.Errorf("ports[%d].app_protocol: %w", i, err)
		}
		names[p.Name], numbers[number] = true, true
	}
	return nil
}

func checkPort(name string, protocol, port uint32) error {
	if name != "" {
		if err := policy.CheckName(name); err != nil {
			return fmt.Errorf("name: %w", err)
		}
	}
	switch protocol {
	case uint32(policy.ProtoTCP), uint32(policy.ProtoUDP), uint32(policy.ProtoSCTP):
	default:
		return fmt.Errorf("protocol: %d: want 6 (TCP), 17 (UDP) or 132 (SCTP)", protocol)
	}
	if port == 0 || port > 65535 {
		return fmt.Errorf("port: %d: want 1 to 65535", port)
	}
	return nil
}

func checkHealthCheck(h *eventpb.HealthCheck) error {
	if h == nil {
		return nil
	}
	for _, f := range []struct {
		name        string
		value, most uint32
	}{
		{"port", h.Port, 65535},
		{"interval_ms", h.IntervalMs, maxCheckMillis},
		{"timeout_ms", h.TimeoutMs, maxCheckMillis},
		{"unhealthy_threshold", h.UnhealthyThreshold, maxCheckThreshold},
		{"healthy_threshold", h.HealthyThreshold, maxCheckThreshold},
	} {
		if f.value > f.most {
			return fmt.Errorf("health_check.%s: %d: at most %d is allowed", f.name, f.value, f.most)
		}
	}
	if h.HttpPath != "" && !strings.HasPrefix(h.HttpPath, "/") {
		return fmt.Errorf("health_check.http_path: %.80q: want an absolute path, as in /healthz", h.HttpPath)
	}
	if h.HttpHost != "" && h.HttpPath == "" {
		return errors.New("health_check.http_host: works only with HTTP; set http_path, too")
	}
	for _, f := range []struct{ name, value string }{{"http_path", h.HttpPath}, {"http_host", h.HttpHost}} {
		if err := checkText(f.value, maxAnnotation, true); err != nil {
			return fmt.Errorf("health_check.%s: %w", f.name, err)
		}
	}
	return nil
}

// backendPorts checks the ports of a list of backends.
func backendPorts(pb *eventpb.BackendPorts) ([]BackendPort, error) {
	if len(pb.GetPorts()) > maxServicePorts {
		return nil, fmt.Errorf("ports: got %d, at most %d are allowed", len(pb.Ports), maxServicePorts)
	}
	out := make([]BackendPort, 0, len(pb.GetPorts()))
	for i, p := range pb.GetPorts() {
		if err := checkPort(p.GetName(), p.GetProtocol(), p.GetPort()); err != nil {
			return nil, fmt.Errorf("ports.ports[%d].%w", i, err)
		}
		port := BackendPort{p.Name, uint8(p.Protocol), uint16(p.Port)}
		if slices.Contains(out, port) {
			return nil, fmt.Errorf("ports.ports[%d]: the port is given twice", i)
		}
		out = append(out, port)
	}
	return out, nil
}

// backendRow checks a backend and makes its row, without the fields that follow from the
// state.
func backendRow(pb *eventpb.Backend) (Backend, error) {
	b := Backend{
		Ready: pb.GetReady(), Serving: pb.GetServing(), Terminating: pb.GetTerminating(), Node: pb.GetNode(), Zone: pb.GetZone(),
		ForZones: pb.GetForZones(), ForNodes: pb.GetForNodes(), Name: pb.GetName(), Hostname: pb.GetHostname(),
	}
	var err error
	if b.Addr, err = parseAddr(pb.GetAddress()); err != nil {
		return b, fmt.Errorf("address: %w", err)
	}
	for _, f := range []struct{ name, value string }{{"node", b.Node}, {"zone", b.Zone}, {"name", b.Name}, {"hostname", b.Hostname}} {
		if err := checkText(f.value, maxNodeText, false); err != nil {
			return b, fmt.Errorf("%s: %w", f.name, err)
		}
	}
	for _, f := range []struct {
		name   string
		values []string
	}{{"for_zones", b.ForZones}, {"for_nodes", b.ForNodes}} {
		if len(f.values) > maxHints {
			return b, fmt.Errorf("%s: got %d, at most %d are allowed", f.name, len(f.values), maxHints)
		}
		for i, v := range f.values {
			if err := checkText(v, maxNodeText, false); err != nil {
				return b, fmt.Errorf("%s[%d]: %w", f.name, i, err)
			}
			if v == "" || i > 0 && f.values[i-1] >= v {
				return b, fmt.Errorf("%s: want ascending values, each only once", f.name)
			}
		}
	}
	return b, nil
}
