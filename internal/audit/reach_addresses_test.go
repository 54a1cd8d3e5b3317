package audit

import (
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	lanPool = `{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, ` +
		`metadata: {name: lan}, spec: {blocks: [{start: 192.0.2.80, stop: 192.0.2.82}]}}`
	balanced = "type: LoadBalancer, clusterIP: 10.96.0.50, selector: {app: db}, ports: [{port: 80, nodePort: 30080}]"
	byBGP    = `{apiVersion: cilium.io/v2, kind: CiliumBGPAdvertisement, metadata: {name: a},
  spec: {advertisements: [{advertisementType: Service, service: {addresses: [LoadBalancerIP]}, selector: {}}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPPeerConfig, metadata: {name: r},
 spec: {families: [{afi: ipv4, safi: unicast, advertisements: {}}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPClusterConfig, metadata: {name: c},
  spec: {bgpInstances: [{name: i, localASN: 65001,
  peers: [{name: r, peerAddress: 10.0.0.254, peerASN: 65000, peerConfigRef: {name: r}}]}]}}`
)

func TestALoadBalancerWithoutAnAddress(t *testing.T) {
	const (
		outside = "203.0.113.7 service:db 80"
		shares  = "annotations: {lbipam.cilium.io/sharing-key: k, lbipam.cilium.io/ips: 192.0.2.81}"
		other   = "{apiVersion: v1, kind: Service, metadata: {name: other, " + shares +
			"}, spec: {type: LoadBalancer, clusterIP: 10.96.0.51, ports: [{port: 81, nodePort: 30081}]}}"
	)
	db := func(spec string) string { return strings.Replace(dbService(spec), "name: db", "name: db, "+shares, 1) }
	for name, take := range map[string]func(*memory) log.Revision{
		"a conflict": func(m *memory) log.Revision { return m.serve(db(balanced + ", externalTrafficPolicy: Local")) },
		"no pool": func(m *memory) log.Revision {
			return m.must(m.append(eventpb.Role_ROLE_ADMIN, "one", &eventpb.Event{Payload: &eventpb.Event_EdgeDeleted{
				EdgeDeleted: &eventpb.EdgeDeleted{Ref: &eventpb.EdgeRef{Kind: eventpb.EdgeKind_ADDRESS_POOL, Name: "lan"}},
			}}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := shop(t)
			m.serve(byBGP + "\n---\n" + other + "\n---\n" + db(balanced))
			expectAnswer(t, m, dialled(t, outside), verdict.ResultNoService, "node port 30080") // it waits
			m.serve(lanPool)
			expectAnswer(t, m, dialled(t, outside), verdict.ResultAllowed, "load balancer address 192.0.2.81")
			taken := take(m)
			m.apply(dbIngress("ingress: [{fromEntities: [all]}]"))
			expectBlame(t, m, outside, verdict.ResultNoService, taken)
			expectAnswer(t, m, dialled(t, outside), verdict.ResultNoService, "node port 30080 is allowed")
			expectAnswer(t, m, dialled(t, "web service:db 80"), verdict.ResultAllowed, "cluster IP 10.96.0.50")
			m.apply(dbIngress("ingress: [{}]"))
			expectAnswer(t, m, dialled(t, outside), verdict.ResultNoService, "node port 30080 is denied")
			m.serve(dbService(strings.Replace(balanced, "LoadBalancer", "NodePort", 1)))
			expectAnswer(t, m, dialled(t, outside), verdict.ResultPolicy, "node port 30080")
		})
	}
}

func TestANameWithSomeDeniedAddresses(t *testing.T) {
	const (
		question = "web a.example.com 443"
		toName   = "egress: [{toFQDNs: [{matchName: a.example.com}]}"
		open     = toName + ", {toCIDR: [192.0.2.53/32], toPorts: [{ports: [{port: '53'}], " + anyName + "}]}]"
	)
	for denied, cidr := range map[string]string{
		"203.0.113.1": "203.0.113.1/32", "203.0.113.2": "203.0.113.2/32", "2001:db8::1": "2001:db8::/32",
	} {
		m := shop(t)
		m.apply(webEgress(open))
		m.must(m.observe("default", "web", "a.example.com.", m.now+100e9, "203.0.113.1", "203.0.113.2", "2001:db8::1"))
		m.must(m.observe("default", "web", "a.example.com.", m.now+15e8, "203.0.113.3"))
		m.apply(dbIngress("ingress: [{}]"))
		expectAnswer(t, m, dialled(t, question), verdict.ResultAllowed, "") // an address that has expired does not count
		deny := ", egressDeny: [{toCIDR: ['" + cidr + "']}]"
		why := expectBlame(t, m, question, verdict.ResultSomeBackends, m.apply(webEgress(open+deny)))
		text := finding.Text(why.Answer.Conclusion...)
		if a := why.Answer; a.Name.Judged.String() != denied || a.Egress.Allowed || !strings.Contains(text, "1 of the 3 addresses") {
			t.Errorf("%s is denied, but the answer is for %s: %s", denied, a.Name.Judged, finding.Text(a.Conclusion...))
		}
		m.apply(webEgress(toName + "]" + deny))
		expectBlame(t, m, question, verdict.ResultDNSRefused, why.Flip.Revision)
	}
}

func TestAPodByNameHasTwoFamilies(t *testing.T) {
	deny := func(network string) string {
		return "{apiVersion: policy.networking.k8s.io/v1beta1, kind: ClusterNetworkPolicy, " +
			"metadata: {name: family}, spec: {tier: Admin, priority: 1, " +
			"subject: {namespaces: {}}, egress: [{action: Deny, to: [{networks: ['" + network + "']}]}]}}"
	}
	m := shop(t)
	auditor := &Auditor{Past: m}
	start := m.Newest()
	var want []log.Revision
	for _, c := range []struct {
		network string
		result  verdict.Result
		text    string
	}{
		{"fd00::/64", verdict.ResultIPv6Denied, "Only IPv6 is denied"},
		{"10.0.0.0/24", verdict.ResultIPv4Denied, "Only IPv4 is denied"},
		{"fd00::/64", verdict.ResultIPv6Denied, "Only IPv6 is denied"},
	} {
		changed := m.apply(deny(c.network))
		want = append(want, changed)
		why := expectBlame(t, m, "web db-2 80", c.result, want[0]) // it has not worked since
		a := why.Answer
		denied := why.Outcome == Denied && !a.Egress.Allowed
		if !denied || a.To.Addr.Is6() != (c.result == verdict.ResultIPv6Denied) || !strings.Contains(why.Flip.Text, c.text) {
			t.Errorf("%s is denied, but the answer is %s for %s, and the flip says %q", c.network, why.Outcome, a.To.Addr, why.Flip.Text)
		}
	}
	for version, want := range map[uint8]verdict.Result{4: verdict.ResultAllowed, 6: verdict.ResultPolicy} {
		q := dialled(t, "web db-2 80")
		q.IPVersion = version
		expectAnswer(t, m, q, want, "")
	}
	var got []log.Revision
	err := auditor.Flips(t.Context(), dialled(t, "web db-2 80"), start, m.Newest(), func(f Flip) error {
		got = append(got, f.Revision)
		return nil
	})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the flips are at %v, want %v: %v", got, want, err)
	}
	for _, q := range []string{
		"web 10.0.0.7 80", "10.0.0.5 db-2 80", "web db-2 8/icmp", "web db-2 128/icmpv6", "web web 80", "reserved:world db-2 80",
	} {
		a, err := auditor.Answer(t.Context(), dialled(t, q), m.Newest())
		if err != nil || finding.Text(a.Assumptions...) != "" || strings.Contains(finding.Text(a.Conclusion...), "Only IPv") {
			t.Errorf("%s has one family, or one answer for both: %+v, %v", q, a, err)
		}
	}
}

func TestAFreeAddressOfAPool(t *testing.T) {
	m := shop(t)
	m.serve(byBGP + "\n---\n" + lanPool)
	expectAnswer(t, m, dialled(t, "203.0.113.7 192.0.2.80 80"), verdict.ResultNoService, "outside the log")
	expectAnswer(t, m, dialled(t, "web 192.0.2.80 80"), verdict.ResultAllowed, "pool/lan, but no service has it")
	expectBlame(t, m, "203.0.113.7 192.0.2.80 80", verdict.ResultAllowed, m.serve(dbService(balanced)))
}
