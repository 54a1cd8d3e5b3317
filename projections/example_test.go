package projections_test

import (
	"fmt"
	"log"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/projections"
)

func ExampleBuild() {
	state := fsm.New("default")
	w := testevent.Writer{T: log.Default(), Cluster: "default", State: state}
	w.Node("n1", testevent.Node("n1"), testevent.Endpoint("n1", "web", 5), testevent.Endpoint("n1", "db", 6))

	tables, err := projections.Build(state.View(), "n1")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(tables.Endpoints.Len(), "endpoints at revision", tables.Revision)
	// Output: 2 endpoints at revision 3
}
