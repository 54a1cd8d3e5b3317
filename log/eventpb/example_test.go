package eventpb_test

import (
	"fmt"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// A client sets only the payload. The agent adds the time, the actor, the origin and the stream.
func ExampleEvent() {
	set := &eventpb.NamespaceSet{Name: "shop", Labels: map[string]string{"team": "sales"}}
	event := &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}}
	fmt.Println(log.KindOf(event))
	fmt.Println(log.StreamOf(event))
	// Output:
	// namespace-set <nil>
	// namespace/shop <nil>
}
