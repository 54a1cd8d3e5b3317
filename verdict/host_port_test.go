package verdict_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

func TestHostPorts(t *testing.T) {
	t.Parallel()
	const manifest = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: web},
 spec: {endpointSelector: {matchLabels: {app: web}},
  ingress: [{fromEndpoints: [{matchLabels: {app: client}}], toPorts: [{ports: [{port: "80", protocol: TCP}]}]}]}}`
	state := fsm.New("default")
	w := writer(t, state)
	for i, n := range []string{"n1", "n2"} {
		w.Node(n, testevent.Node(n, func(j *eventpb.NodeJoined) {
			j.Addresses, j.LocalAddresses = [][]byte{{192, 0, 2, byte(1 + i)}}, [][]byte{{198, 18, 0, byte(1 + i)}}
		}))
	}
	w.Node("n1", testevent.Endpoint("n1", "web", 1, func(e *eventpb.EndpointCreated) {
		e.HostPorts = []*eventpb.HostPort{{Protocol: 6, Port: 8080, ContainerPort: 80}}
	}))
	w.Node("n2", testevent.Endpoint("n2", "client", 2))
	w.Node("n1", testevent.Endpoint("n1", "near", 3))
	parsed, _, err := policy.Parse("test", []byte(manifest), policy.Options{Cluster: "default"})
	if err != nil {
		t.Fatal(err)
	}
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: parsed[0].Set}})
	view := state.View()
	for _, c := range []struct{ from, to, want, caveat string }{
		{"client", "192.0.2.1", "true 192.0.2.1:8080", ""},
		{"client", "node:n1", "true 192.0.2.1:8080", ""},
		{"near", "192.0.2.1", "false 192.0.2.1:8080", ""},
		{"203.0.113.1", "192.0.2.1", "false 192.0.2.1:8080", ""},
		{"client", "198.18.0.1", "true 198.18.0.1:8080", "does not translate this address"},
		{"node:n1", "127.0.0.1", "true 127.0.0.1:8080", "--bpf-lb-sock=false"},
		{"near", "127.0.0.1", "true invalid AddrPort", "own loopback"},
		{"near", "192.0.2.2", "true invalid AddrPort", "portmap"},
	} {
		q := verdict.Question{Protocol: policy.ProtoTCP, Port: 8080}
		q.From, err = verdict.ParseParty(view, c.from)
		if err != nil {
			t.Fatal(err)
		}
		q.To, err = verdict.ParseParty(view, c.to)
		if err != nil {
			t.Fatal(err)
		}
		a, err := verdict.Reach(view, verdict.Projected(view), q)
		if err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(a.Allowed(), " ", a.HostPort)
		unwanted := c.caveat == "" && finding.Text(a.Assumptions...) != ""
		if got != c.want || !strings.Contains(finding.Text(a.Assumptions...), c.caveat) || unwanted {
			t.Errorf("%s to %s: %s, caveat %q; want %s, %q", c.from, c.to, got, finding.Text(a.Assumptions...), c.want, c.caveat)
		}
	}
}
