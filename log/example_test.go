package log_test

import (
	"fmt"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// An auditor computes the hash chain from the bytes of the events. One changed byte changes all later values.
func ExampleNext() {
	chainOf := func(namespaces ...string) log.Hash {
		var chain log.Hash // before the first event
		for _, name := range namespaces {
			e := &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: name}}}
			encoded, err := log.Marshal(e)
			if err != nil {
				panic(err)
			}
			chain = log.Next(chain, log.Leaf(encoded))
		}
		return chain
	}
	recorded := chainOf("shop", "billing")
	fmt.Println(chainOf("shop", "billing") == recorded)
	fmt.Println(chainOf("ship", "billing") == recorded)
	// Output:
	// true
	// false
}
