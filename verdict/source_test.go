package verdict_test

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

func TestSourceThatAnotherProgramChooses(t *testing.T) {
	t.Parallel()
	state := fsm.New("default")
	w := writer(t, state)
	for i, n := range []string{"n1", "n2"} {
		w.Node(n, testevent.Node(n, func(j *eventpb.NodeJoined) {
			j.Addresses, j.LocalAddresses = [][]byte{{192, 0, 2, byte(1 + i)}}, [][]byte{{10, 0, byte(i), 0}}
		}))
	}
	w.Node("n1", testevent.Endpoint("n1", "old", 1, func(e *eventpb.EndpointCreated) { e.Adopted, e.Routed = true, true }))
	w.Node("n1", testevent.Endpoint("n1", "new", 2))
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: &eventpb.PolicyConfigured{CidrsMatchNodes: true}}})
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: "web"}, Type: eventpb.ServiceType_NODE_PORT,
		ClusterIps: [][]byte{{10, 96, 0, 10}}, Selector: map[string]string{"app": "new"}, SelectEndpoints: true,
		Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80, TargetPort: 80, NodePort: 30080}},
	}}})
	w.Admin(testevent.Policies(t, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: all}, spec: {podSelector: {},
 ingress: [{from: [{ipBlock: {cidr: 192.0.0.0/16}}], ports: [{port: 80}]}, {ports: [{port: 81}]}]}}`)...)
	view := state.View()
	for _, c := range []struct{ from, to, port, kubeProxy, doubt string }{
		{"node:n2", "old", "80/tcp", "", "address 10.0.1.0. Then it is denied"},
		{"node:n2", "old", "81/tcp", "", ""},
		{"node:n2", "new", "80/tcp", "", ""},
		{"192.0.9.9", "192.0.2.1", "30080/tcp", "n1", "address of a node. Then it is denied"},
		{"192.0.9.9", "192.0.2.1", "30080/tcp", "", ""},
	} {
		q := ask(t, view, c.from, c.to, c.port).Question
		q.KubeProxyNode = c.kubeProxy
		a, err := verdict.Reach(view, verdict.Projected(view), q)
		if err != nil {
			t.Fatal(err)
		}
		doubts := strings.Contains(finding.Text(a.Assumptions...), "may give the client")
		if !a.Allowed() || doubts != (c.doubt != "") || !strings.Contains(finding.Text(a.Assumptions...), c.doubt) {
			t.Errorf("%v: %s; caveat: %s", c, finding.Text(a.Conclusion...), finding.Text(a.Assumptions...))
		}
	}
}
