package main

import (
	"fmt"
	"testing"
	"time"
)

func TestPageShowsTopTalkersZonesAndStalls(t *testing.T) {
	t.Parallel()
	b := openBrowser(t, 1280, 800)
	beforeTheDrops := time.Now().Add(-90 * time.Minute).UTC().Format(time.RFC3339)
	open := func(volume bool, hash string) {
		link := serve(t, shape{namespaces: 4, size: 3, lines: 12, span: 2 * time.Hour, every: 10 * time.Second, volume: volume})
		b.call("Page.navigate", map[string]any{"url": link}, nil)
		b.sees("large, 12 workloads")
		b.run(fmt.Sprintf(`location.hash = "range=21600&at=%s%s"`, beforeTheDrops, hash))
	}
	beginsWith := func(list, text string) {
		t.Helper()
		b.waits(fmt.Sprintf(`document.querySelector("%s + ul li")?.textContent.startsWith(%q)`, list, text), "to begin "+list+" with "+text)
	}
	open(true, "")
	beginsWith("#talkers", "team-03/web → team-03/db")
	beginsWith("#stalls", "team-03/web → team-03/db")
	beginsWith("#zones", "west → east")
	b.sees("100% on team-03/web → team-03/db")
	b.photographs("talkers")
	b.clicks("#talkers + ul button", "")
	b.sees("Dialled as service team-03/orders at 15432/tcp.")
	b.sees("MiB of that went between zones")
	b.run(`location.hash += "&flows"`)
	b.hasRows("service team-03/orders:15432", "1 stalled", "500 B", "1.0 MiB")
	b.photographs("transfers")

	open(false, "&from=team-03/web&to=team-03/db")
	b.sees("The number of bytes is not known.")
	for _, e := range b.errors {
		t.Errorf("an error in the page: %s", e)
	}
}
