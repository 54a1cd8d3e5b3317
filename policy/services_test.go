package policy

import (
	"net/netip"
	"strings"
	"testing"
)

func TestServicesArePeers(t *testing.T) {
	for name, c := range map[string]struct{ peer, want string }{
		"by name":              {"{k8sService: {serviceName: db}}", "service:*/db"},
		"of another namespace": {"{k8sService: {serviceName: db, namespace: beta}}", "service:beta/db"},
		"by labels":            {"{k8sServiceSelector: {selector: {matchLabels: {tier: db}}}}", "service:*/ with any:tier in (db)"},
		"without name":         {"{k8sService: {}}", ""},
		"both":                 {"{k8sService: {serviceName: db}, k8sServiceSelector: {selector: {}}}", ""},
		"selector is missing":  {"{k8sServiceSelector: {}}", ""},
		"an unknown field":     {"{k8sService: {name: db}}", ""},
	} {
		policies, _, err := Parse("", []byte(strings.Replace(`
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: p, namespace: alpha}
spec: {endpointSelector: {}, egress: [{toServices: [PEER]}]}
`, "PEER", c.peer, 1)), Options{})
		if (err == nil) != (c.want != "") {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if err != nil {
			continue
		}
		p := policies[0]
		service := func(peer *Peer) bool { return peer.Service != nil }
		if got := p.Specs[0].Rules[0].Peers[0].Key(); got != c.want || !p.RefersTo(service) {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
		range1 := Peer{CIDR: netip.MustParsePrefix("10.0.0.1/32")}
		resolved := p.Resolve(func(*Peer) ([]Peer, bool) { return []Peer{range1}, true })
		if resolved.Specs[0].Rules[0].Peers[0].Key() != "cidr:10.0.0.1/32" || !resolved.RefersTo(service) || resolved.SamePeers(p) {
			t.Errorf("%s: resolved to %v", name, resolved.Specs[0].Rules[0].Peers)
		}
		if again := resolved.Resolve(func(*Peer) ([]Peer, bool) { return nil, false }); !again.SamePeers(p) {
			t.Errorf("%s: resolved again to %v", name, again.Specs[0].Rules[0].Peers)
		}
	}
}

func TestServicesSelect(t *testing.T) {
	db := map[string]string{"tier": "db"}
	selector, err := CompileSelector(terms{{source: SourceAny, key: "tier", op: 1, values: []string{"db"}}}.pb())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		s    Services
		want bool
	}{
		{Services{Namespace: "a", Name: "x"}, true}, {Services{Name: "x"}, true}, {Services{Namespace: "b", Name: "x"}, false}, {Services{Name: "y"}, false},
		{Services{Labels: &selector}, true}, {Services{Namespace: "b", Labels: &selector}, false},
	} {
		if got := c.s.Selects("a", "x", db); got != c.want {
			t.Errorf("%s selects a/x: %t", &c.s, got)
		}
	}
}
