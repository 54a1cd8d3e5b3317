package kubernetes

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// setBalancer lists one Service with all four kinds of addresses, and returns its row.
func (s *surveyed) setBalancer(ranges string, annotations map[string]string) *fsm.Service {
	s.Helper()
	o := manifestOf(s.T, "v1", "Service", "web",
		`status: {loadBalancer: {ingress: [{ip: 203.0.113.1}]}}, spec: {type: LoadBalancer, clusterIP: 10.96.0.1,
  externalIPs: [198.51.100.1], ports: [{port: 80, nodePort: 31000}], loadBalancerSourceRanges: [`+ranges+`]}`)
	o.SetAnnotations(annotations)
	s.list("services", o)
	x, _ := s.log.View().Service(fsm.ServiceRef{Namespace: "shop", Name: "web"})
	return x
}

func TestInvalidServiceDoesNotStayOpen(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	if _, err := log.AppendOne(t.Context(), s.log, &eventpb.Event{
		Actor: &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"}, Origin: &eventpb.Origin{Cluster: s.Cluster, Node: s.Node},
		Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.View{}.MissingCorrections()}},
	}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		ranges, key, value, says string
		open                     int
	}{
		{"010.0.0.0/8", "a", "", "the previous version is served only at its cluster IP: spec.loadBalancerSourceRanges[0]", 1},
		{strings.Repeat("10.0.0.0/8,", 1025), "a", "", "the previous version is served only at its cluster IP: source_ranges: got 1025", 1},
		{"", vip.AnnotationNodeSelector, strings.Repeat("a", 5000), "no node serves this Service: annotations:", 0},
		{"10.0.0.0/8", vip.AnnotationRangesPolicy, "block", "closed are its load balancer IPs, external IPs: metadata.annotations.", 2},
		{"", vip.AnnotationType, "Balancer", "closed are its cluster IPs, node ports,", 0},
	} {
		if x := s.setBalancer("", nil); len(s.log.View().Frontends(x)) != 4 {
			t.Errorf("the valid Service has the frontends %v", s.log.View().Frontends(x))
		}
		if x := s.setBalancer(c.ranges, map[string]string{c.key: c.value}); len(s.log.View().Frontends(x)) != c.open {
			t.Errorf("%s: open are %v", c.says, s.log.View().Frontends(x))
		}
		s.round(0, "Warning Invalid Service/web: "+c.says)
	}
}

func TestOlderNodesGetTheComplementOfADenyList(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	x := s.setBalancer("0.0.0.0/1", map[string]string{vip.AnnotationRangesPolicy: "Deny"})
	want := []netip.Prefix{netip.MustParsePrefix("128.0.0.0/1"), netip.MustParsePrefix("::/0")}
	if !slices.Equal(x.SourceRanges, want) || vip.LimitsOf(x.Set).Deny {
		t.Errorf("the log has %v", x.Set)
	}
	s.round(0, "Warning Ignored Service/web: this Service is served more widely")
}

func TestServicesOfALocalNamespaceAreNotGlobal(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	ref := s.setBalancer("", map[string]string{"io.cilium/global-service": "true"}).Ref
	for _, value := range []string{"false", "true"} {
		s.list("namespaces", &corev1.Namespace{
			ObjectMeta: metav1.ObjectMeta{Name: "shop", Annotations: map[string]string{annotationGlobal: value}},
		})
		if x, _ := s.log.View().Service(ref); x.Shared() != (value == "true") {
			t.Errorf("%s: the log has %v", value, x.Set)
		}
	}
	if x := s.setBalancer("", map[string]string{"service.cilium.io/global": "true", "service.cilium.io/shared": "no"}); x.Shared() {
		t.Errorf("the log has %v", x.Set)
	}
}
