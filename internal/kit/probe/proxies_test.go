package probe

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/projections"
)

func TestCheckBeforeTheFirstProbe(t *testing.T) {
	state := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	w.Node("n1", testevent.Node("n1"), testevent.Endpoint("n1", "web", 5))
	wantMessage := func(want string) {
		t.Helper()
		tables, err := projections.Build(state.View(), "n1")
		if err != nil {
			t.Fatal(err)
		}
		p := &Proxies{Tables: func() *projections.Tables { return tables }, Ranges: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}}
		if got, err := p.Check(t.Context()); got != want || err != nil {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
	wantMessage("no rule needs a proxy")
	w.Admin(testevent.Policies(t, `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: dns}
spec:
  endpointSelector: {}
  egress: [{toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchPattern: "*"}]}}]}]
`)...)
	wantMessage("rules need a proxy; the first probe has no result yet")
}
