// Command follow prints each record of a cluster's log, with a reader's certificate.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
)

func main() {
	until := flag.Uint64("until", 0, "end at this revision; 0: never")
	if flag.Parse(); flag.NArg() != 2 {
		log.Fatal("usage: follow [-until REVISION] HOST[,HOST...] CREDENTIAL")
	}
	credentials, err := trust.Open(flag.Arg(1))
	if err != nil {
		log.Fatal(err)
	}
	var nodes []*api.Client
	for host := range strings.SplitSeq(flag.Arg(0), ",") {
		node, err := api.New(host, api.WithCredentials(credentials))
		if err != nil {
			log.Fatal(err)
		}
		nodes = append(nodes, node)
	}

	options := api.FollowOptions{OnRetry: func(err error) error { log.Print("trying again: ", err); return nil }}
	log.Fatal(api.Follow(context.Background(), nodes, options, func(r *varvev1.Record) error {
		if fmt.Println(r.Revision, r.Kind); r.Revision == *until {
			os.Exit(0)
		}
		return nil
	}))
}
