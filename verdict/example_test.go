package verdict_test

import (
	"fmt"
	"log"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

func ExampleAsk() {
	view := twoEndpoints()
	from, err := verdict.ParseParty(view, "default/web")
	if err != nil {
		log.Fatal(err)
	}
	to, err := verdict.ParseParty(view, "default/db")
	if err != nil {
		log.Fatal(err)
	}
	q := verdict.Question{From: from, To: to, Protocol: policy.ProtoTCP, Port: 5432}
	answer, err := verdict.Ask(view, verdict.Projected(view), q)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("egress:", answer.Egress.Allowed, "ingress:", answer.Ingress.Allowed)
	// Output: egress: true ingress: false
}

// twoEndpoints returns a state in which the node n1 has the endpoints web and db. A policy closes db.
func twoEndpoints() fsm.View {
	policies, _, err := policy.Parse("closed.yaml", []byte(`
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {matchLabels: {app: db}}}
`), policy.Options{})
	if err != nil {
		log.Fatal(err)
	}
	state := fsm.New("default")
	w := testevent.Writer{T: log.Default(), Cluster: "default", State: state}
	w.Node("n1", testevent.Node("n1"), testevent.Endpoint("n1", "web", 5), testevent.Endpoint("n1", "db", 6))
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: policies[0].Set}})
	return state.View()
}
