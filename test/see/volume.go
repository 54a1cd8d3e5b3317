package main

import (
	"time"

	"github.com/varve-net/varve/internal/flows"
)

// withVolume adds a transfer for each row of allowed connections. The first row, from team-03/web to team-03/db, has
// dialled a Service, crosses zones, stalls, and is the top talker.
func withVolume(seen []flows.Flow) []flows.Flow {
	for i := range seen {
		f := &seen[i]
		if f.Verdict != flows.Forwarded || f.Request.Protocol != "" {
			continue
		}
		volume := flows.Volume{Sent: flows.Amount{Packets: 5, Bytes: 500}, Received: flows.Amount{Packets: 4, Bytes: 900}}
		var stalled flows.Tally
		if i == 0 {
			f.Dialled, f.Zones = flows.Dialled{Service: "team-03/orders", Port: 15432}, flows.Zones{Src: "east", Dst: "west"}
			volume.Received.Bytes = 1 << 20
			stalled = flows.Tally{Count: 1, LastNS: f.LastNS}
		}
		transfer := *f
		transfer.FirstNS, transfer.Count = f.FirstNS+int64(time.Second), 0
		transfer.Volume, transfer.Replies.Stalled = volume, stalled
		seen = append(seen, transfer)
	}
	return seen
}
