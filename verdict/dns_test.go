package verdict_test

import (
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

const someNames = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: names}
spec:
  endpointSelector: {matchLabels: {app: web}}
  egress:
  - toEntities: [all]
  - toEndpoints: [{matchLabels: {app: dns}}]
    toPorts:
    - ports: [{port: "53", protocol: UDP}]
      rules: {dns: [{matchName: api.example.com}, {matchPattern: "*.shop.example"}]}
    - ports: [{port: "53", protocol: TCP}]
      rules: {dns: [{matchPattern: "*"}]}
`

// A name is judged only where questions are checked, and the rule with the names is the one that decides.
func TestAskDNSName(t *testing.T) {
	t.Parallel()
	state := fsm.New("default")
	w := writer(t, state)
	w.Node("n1", testevent.Node("n1"))
	for i, name := range []string{"web", "dns", "other"} {
		w.Node("n1", testevent.Endpoint("n1", name, byte(1+i)))
	}
	w.Admin(testevent.Policies(t, someNames)...)
	view := state.View()
	for _, c := range []struct {
		to       string
		protocol uint8
		name     string
		allowed  bool
	}{
		{"dns", policy.ProtoUDP, "", true},
		{"dns", policy.ProtoUDP, "API.example.com.", true},
		{"dns", policy.ProtoUDP, "a.shop.example", true},
		{"dns", policy.ProtoUDP, "a.b.shop.example", false},
		{"dns", policy.ProtoUDP, "example.com", false},
		{"dns", policy.ProtoTCP, "any name.example", true},
		{"other", policy.ProtoUDP, "example.com", true},
	} {
		from, _ := verdict.ParseParty(view, "web")
		to, _ := verdict.ParseParty(view, c.to)
		a, err := verdict.Ask(view, verdict.Projected(view),
			verdict.Question{From: from, To: to, Protocol: c.protocol, Port: 53, DNSName: c.name})
		if err != nil {
			t.Fatal(err)
		}
		if a.Allowed() != c.allowed {
			t.Errorf("%+v: %+v", c, a.Egress)
		}
		s := a.Egress
		bySecondRule := s.Reason == verdict.ByDNSName && len(s.Rules) > 0 && s.Rules[len(s.Rules)-1].Index == 1
		if !c.allowed && !bySecondRule {
			t.Errorf("%+v: %s by %v", c, s.Reason, s.Rules)
		}
	}
}
