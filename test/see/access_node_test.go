package main

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

// The web UI that a node serves over HTTPS must not call the network healthy while the agent is down. The agent's
// restart ends the session, and a new link begins another.
func TestUIOfANodeAcrossARestart(t *testing.T) {
	t.Parallel()
	binary, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	w := newLiveCluster(t, binary)
	n1 := w.machine("n1")
	served := netip.AddrPortFrom(n1.Addr, 12000)
	w.Start(n1, "--ui-serve-addr", served.String())
	for _, app := range []string{"web", "db"} {
		c := w.Connect(n1, "shop/"+app, app)
		w.homes["shop/"+app], w.addrs["shop/"+app] = c.NS, c.IPv4
		w.EchoTCP(c.NS, 8080, c.IPv4)
	}
	w.startCalls([2]string{"shop/web", "shop/db"})

	relay := w.relayTo(n1.NS, served)
	newLink := func() string {
		link := strings.TrimSpace(w.Varve(n1, "ui", "link"))
		path, ok := strings.CutPrefix(link, "https://"+served.String())
		if !ok {
			t.Fatalf("the link is %q, want one to https://%s", link, served)
		}
		return "https://" + relay + path
	}
	b := openBrowser(t, 1440, 900)
	b.call("Security.setIgnoreCertificateErrors", map[string]any{"ignore": true}, nil) // the node has its own CA
	first := newLink()
	b.call("Page.navigate", map[string]any{"url": first}, nil)
	b.showsHealthyMap(1)
	b.wantNoPageErrors()

	n1.Agent.Kill()
	b.showsStaleData()

	w.Restart(n1)
	b.showsEndedLogin()
	b.call("Page.navigate", map[string]any{"url": first}, nil)
	b.sees("This link is too old")

	b.call("Page.navigate", map[string]any{"url": newLink()}, nil)
	b.showsMapAfterKill(1)
}

// startCalls opens connections from the first workload of each pair to port 8080 of the second, until the test ends.
func (w *liveCluster) startCalls(pairs ...[2]string) {
	w.Cleanup(w.talks.Wait)
	for _, pair := range pairs {
		w.talks.Go(func() { w.talk(w.Context(), pair[0], pair[1], "8080", 300*time.Millisecond) })
	}
}
