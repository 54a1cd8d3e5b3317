// Command replay replays the log, checks its hash chain, and prints each event that allowed or denied a connection.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	events "github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: replay FROM TO PORT/PROTOCOL")
	}
	node, err := api.New("")
	if err != nil {
		log.Fatal(err)
	}
	records, err := node.Log.Read(context.Background(), connect.NewRequest(&varvev1.ReadRequest{First: 1}))
	if err != nil {
		log.Fatal(err)
	}

	var state *fsm.State
	before := "absent"
	for records.Receive() {
		r := records.Msg()
		if state == nil {
			state = fsm.New(r.Event.GetOrigin().GetCluster())
		}
		event, err := events.Marshal(r.Event)
		if err != nil {
			log.Fatal(err)
		}
		own, _, err := state.Apply(event)
		if err != nil {
			log.Fatal(err)
		}
		if !bytes.Equal(own.Chain[:], r.Chain) {
			log.Fatalf("revision %d: the hash chain is broken", r.Revision)
		}
		if now := evaluate(state.View(), os.Args[1], os.Args[2], os.Args[3]); now != before {
			fmt.Println(now, "since revision", r.Revision, r.Kind, "by", r.Event.Actor.Name)
			before = now
		}
	}
	if err := records.Err(); err != nil {
		log.Fatal(err)
	}
}

// evaluate says whether a connection is allowed in a state.
func evaluate(view fsm.View, from, to, port string) string {
	var q verdict.Question
	var err error
	q.Protocol, q.Port, err = verdict.ParsePort(port)
	if err != nil {
		log.Fatal(err)
	}
	q.From, err = verdict.ParseParty(view, from)
	if err != nil {
		return "absent"
	}
	q.To, err = verdict.ParseParty(view, to)
	if err != nil {
		return "absent"
	}
	answer, err := verdict.Ask(view, verdict.Projected(view), q)
	if err != nil {
		log.Fatal(err)
	}
	if answer.Allowed() {
		return "allowed"
	}
	return "denied"
}
