package findingpb_test

import (
	"fmt"

	"github.com/varve-net/varve/api/findingpb"
)

// Finds the nodes that an answer lacks. An answer without doubts is certain.
func Example() {
	doubts := []*findingpb.Finding{ // a real program takes the field Doubts of a response
		{Kind: "node-silent", Nodes: []string{"n2"}},
		{Kind: "flows-gone", Nodes: []string{"n3"}},
	}
	for _, doubt := range doubts {
		if doubt.Kind == "node-silent" {
			fmt.Println("no answer from", doubt.Nodes)
		}
	}

	// Output:
	// no answer from [n2]
}
