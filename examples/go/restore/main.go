// Command restore restores a snapshot.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"slices"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: restore FILE")
	}
	file, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	node, err := api.New("")
	if err != nil {
		log.Fatal(err)
	}

	stream := node.Snapshots.Restore(context.Background())
	for piece := range slices.Chunk(file, 1<<20) {
		err := stream.Send(&varvev1.RestoreSnapshotRequest{Data: piece})
		if errors.Is(err, io.EOF) {
			break // the answer has the reason
		}
		if err != nil {
			log.Fatal(err)
		}
	}
	answer, err := stream.CloseAndReceive()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("restored the state of revision", answer.Msg.SnapshotRevision)
	for _, changed := range answer.Msg.Streams {
		fmt.Println(changed.Action, changed.Stream)
	}
}
