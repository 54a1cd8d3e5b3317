package servicespec

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// standalone converts a Service that does not come from Kubernetes. Nobody has given it
// addresses, and there are no EndpointSlices for it.
func standalone(s *Service) (*eventpb.ServiceSet, error) {
	set, err := FromKubernetes(s)
	if err != nil {
		return nil, err
	}
	if err := vip.LimitsOf(set).Err; err != nil {
		return nil, err
	}
	if _, err := vip.ForwardingMode(set); err != nil {
		return nil, err
	}
	set.SelectEndpoints = len(set.Selector) > 0
	if set.HealthCheck, err = healthCheck(s.Metadata.Annotations); err != nil {
		return nil, err
	}
	if _, err := vip.Wanted(set); err != nil && set.Type == eventpb.ServiceType_LOAD_BALANCER {
		return nil, err
	}
	if set.Type == eventpb.ServiceType_EXTERNAL_NAME || set.Headless {
		return set, nil
	}
	families := s.Spec.IPFamilies
	if len(families) == 0 {
		families = []string{"IPv4"}
		if len(set.ClusterIps) > 0 {
			families = nil // add no family to those of the given addresses
		}
		switch s.Spec.IPFamilyPolicy {
		case "", "SingleStack":
		case "PreferDualStack", "RequireDualStack":
			families = []string{"IPv4", "IPv6"}
		default:
			return nil, fieldError("spec.ipFamilyPolicy", "%q: want SingleStack, PreferDualStack or RequireDualStack", s.Spec.IPFamilyPolicy)
		}
	}
	has := func(size int) bool {
		return slices.ContainsFunc(set.ClusterIps, func(a []byte) bool { return len(a) == size })
	}
	for i, f := range families {
		switch f {
		case "IPv4":
			set.Ipv4FromPool = !has(4)
		case "IPv6":
			set.Ipv6FromPool = !has(16)
		default:
			return nil, fieldError(fmt.Sprintf("spec.ipFamilies[%d]", i), "%q: want IPv4 or IPv6", f)
		}
	}
	set.NodePortsFromPool = set.Type == eventpb.ServiceType_NODE_PORT ||
		set.Type == eventpb.ServiceType_LOAD_BALANCER && (s.Spec.AllocateLoadBalancerNodePorts == nil || *s.Spec.AllocateLoadBalancerNodePorts)
	return set, nil
}

// healthCheck reads the annotations about health checks. It refuses unknown ones with the
// same prefix.
func healthCheck(annotations map[string]string) (*eventpb.HealthCheck, error) {
	h := new(eventpb.HealthCheck)
	millis := map[string]*uint32{AnnotationInterval: &h.IntervalMs, AnnotationTimeout: &h.TimeoutMs}
	counts := map[string]*uint32{AnnotationUnhealthy: &h.UnhealthyThreshold, AnnotationHealthy: &h.HealthyThreshold}
	given := false
	for _, name := range slices.Sorted(maps.Keys(annotations)) {
		value, path := annotations[name], "metadata.annotations."+name
		switch {
		case !strings.HasPrefix(name, annotationPrefix):
			continue
		case name == AnnotationHealthCheck:
			if err := parseProbe(h, value); err != nil {
				return nil, fieldError(path, "%q: %v", value, err)
			}
		case millis[name] != nil:
			d, err := time.ParseDuration(value)
			if err != nil || d < 10*time.Millisecond || d > time.Hour {
				return nil, fieldError(path, "%q: want a duration from 10ms to 1h, such as 5s", value)
			}
			*millis[name] = uint32(d.Milliseconds())
		case counts[name] != nil:
			n, err := strconv.ParseUint(value, 10, 32)
			if err != nil || n < 1 || n > 100 {
				return nil, fieldError(path, "%q: want a number from 1 to 100", value)
			}
			*counts[name] = uint32(n)
		default:
			return nil, fieldError(path, "unknown annotation; did you mean %s?", AnnotationHealthCheck)
		}
		given = true
	}
	if !given {
		return nil, nil
	}
	if annotations[AnnotationHealthCheck] == "" {
		return nil, fieldError("metadata.annotations", "%s is missing; write tcp, or http/PATH", AnnotationHealthCheck)
	}
	return h, nil
}

// parseProbe reads tcp, tcp:8080, http/healthz or http:8080/healthz.
func parseProbe(h *eventpb.HealthCheck, text string) error {
	how, path, _ := strings.Cut(text, "/")
	how, port, hasPort := strings.Cut(how, ":")
	if hasPort {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 {
			return fmt.Errorf("port %q: want 1 to 65535", port)
		}
		h.Port = uint32(n)
	}
	switch {
	case how == "http":
		h.HttpPath = "/" + path
	case how != "tcp" || path != "":
		return fmt.Errorf("want tcp, tcp:PORT, http/PATH or http:PORT/PATH")
	}
	return nil
}
