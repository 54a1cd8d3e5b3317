// Command assign gives a namespace to a team, unless somebody has changed the namespace since a revision.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log/eventpb"
)

func main() {
	expected := flag.Uint64("expect", 0, "revision of the namespace's last change")
	if flag.Parse(); flag.NArg() != 2 {
		log.Fatal("usage: assign [-expect REVISION] NAMESPACE TEAM")
	}
	node, err := api.New("") // $VARVE_SOCKET, or the default socket
	if err != nil {
		log.Fatal(err)
	}

	set := &eventpb.NamespaceSet{Name: flag.Arg(0), Labels: map[string]string{"team": flag.Arg(1)}}
	answer, err := node.Log.Append(context.Background(), connect.NewRequest(&varvev1.AppendRequest{
		Events: []*eventpb.Event{{ExpectedRevision: expected, Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}}},
	}))
	if err != nil {
		log.Fatal(err)
	}
	switch result := answer.Msg.Results[0]; result.Outcome {
	case varvev1.Outcome_OUTCOME_APPLIED:
		fmt.Println("applied at revision", result.Revision)
	case varvev1.Outcome_OUTCOME_CONFLICT: // read the namespace again, and decide again
		fmt.Println("not applied: somebody changed it at revision", result.Revision)
	default:
		log.Fatal(result.Outcome, ": ", result.Reason)
	}
}
