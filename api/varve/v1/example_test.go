package varvev1_test

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// Reads the output of `varve status -o json`.
func Example() {
	output := `{"node": "n1", "revision": "42", "appliedRevision": "41"}`

	var status varvev1.StatusResponse
	options := protojson.UnmarshalOptions{DiscardUnknown: true} // a later release adds fields
	if err := options.Unmarshal([]byte(output), &status); err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(status.Node, "enforces revision", status.AppliedRevision, "of", status.Revision)

	// Output:
	// n1 enforces revision 41 of 42
}
