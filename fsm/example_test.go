package fsm_test

import (
	"fmt"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// A program gets the events from api.Follow. This example makes one itself.
func ExampleState_Apply() {
	encoded, err := log.Marshal(&eventpb.Event{
		Actor:   &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "ops"},
		Origin:  &eventpb.Origin{Cluster: "default", Node: "n1"},
		Stream:  "namespace/shop",
		Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: "shop"}},
	})
	if err != nil {
		panic(err)
	}

	state := fsm.New("default")
	record, _, err := state.Apply(encoded)
	if err != nil {
		panic(err)
	}
	_, exists := state.View().Namespace("shop")
	fmt.Println("revision", record.Revision, "has the namespace:", exists)
	// Output: revision 1 has the namespace: true
}
