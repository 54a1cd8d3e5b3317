package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

// onlyFrom lets only the pods of one app reach shop/db.
const onlyFrom = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: db, namespace: shop},
  spec: {endpointSelector: {matchLabels: {app: db}}, ingress: [{fromEndpoints: [{matchLabels: {app: %s}}]}]}}`

// openShop starts shop/web on the first node and shop/db on the last one, with a policy that lets web in. Nothing connects yet.
func openShop(t *testing.T, nodes ...string) *liveCluster {
	t.Helper()
	binary, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	w := newLiveCluster(t, binary)
	first := w.machine(nodes[0])
	flags := []string{fmt.Sprint("--bpf-lb-sock=", len(nodes) == 1)} // the socket hooks of two agents would see the same cgroup
	w.Start(first, flags...)
	for _, name := range nodes[1:] {
		w.Start(w.machine(name), append(w.Invitation(first), flags...)...)
	}
	for app, node := range map[string]string{"web": nodes[0], "db": nodes[len(nodes)-1]} {
		c := w.Connect(w.nodes[node], "shop/"+app, app)
		w.homes["shop/"+app], w.addrs["shop/"+app] = c.NS, c.IPv4
		w.EchoTCP(c.NS, 8080, c.IPv4)
	}
	w.admit("anna", "web")
	w.Cleanup(w.talks.Wait)
	return w
}

func (w *liveCluster) admit(user, app string) {
	w.Helper()
	w.applyAs(user, w.File("policy.yaml", fmt.Sprintf(onlyFrom, app)))
}

func (w *liveCluster) keepsCalling(from, to, port string) {
	w.talks.Go(func() { w.talk(w.Context(), from, to, port, 300*time.Millisecond) })
}

// allPanelsAre waits until the page has at least some panels, and each says that it has one state.
func (b *browser) allPanelsAre(status string, least int) {
	b.t.Helper()
	const panels = `[...document.querySelectorAll(".freshness")]`
	b.waits(fmt.Sprintf(`%[1]s.length >= %d && %[1]s.every((e) => e.dataset.status === %[3]q)`, panels, least, status), "to be "+status)
}

// While the agent is frozen or dead, no panel may look current. Each must come back by itself, also one about the past.
func TestASilentAgentIsNoGoodNews(t *testing.T) {
	t.Parallel()
	w := openShop(t, "n1")
	n1 := w.nodes["n1"]
	w.keepsCalling("shop/web", "shop/db", "8080")
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.clicks("button", "Flows")
	b.sees("Nothing is broken")
	calm := time.Now()

	w.Must(n1.Pause(true))
	b.sees("No data since")
	b.allPanelsAre("stale", 5)
	b.lacks("Nothing is broken")
	b.photographs("stale")
	b.isAccessible("stale")
	b.showsIn("#problem", "does not answer")
	w.Must(n1.Pause(false))
	w.admit("bob", "nobody")
	b.showsIn(".card", "shop/web can’t reach shop/db", "bob")
	b.allPanelsAre("current", 5)

	n1.Agent.Kill()
	b.allPanelsAre("stale", 5)
	b.goesTo(calm)
	b.waits(`!document.querySelector(".card, .line")`, "to show nothing of the present")
	b.showsIn("#panel", "It is not known what is broken", "No data since")
	w.Must(n1.Restart())
	b.waits(`!!document.querySelector(".line.ok")`, "to show the past")
	b.allPanelsAre("current", 5)
	b.lacks("No data since", "can’t reach")
}

// "Nothing is broken" needs all nodes. A moment of the past that was read without one is read again.
func TestASilentNodeIsNoGoodNews(t *testing.T) {
	t.Parallel()
	w := openShop(t, "n1", "n2")
	w.keepsCalling("shop/web", "shop/db", "8080")
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.sees("Nothing is broken")
	calm := time.Now()

	w.Must(w.nodes["n2"].Pause(true))
	b.showsIn("#panel", "n2 does not answer", "Incomplete: something may be broken")
	b.goesTo(calm)
	b.allPanelsAre("current", 3)
	b.showsIn("#panel", "n2 does not answer", "Incomplete: something may be broken")
	w.Must(w.nodes["n2"].Pause(false))
	b.sees("Nothing is broken")
	b.sees("Covers 2 nodes")
}

// A request that gets no response ends at its time limit, and is sent again.
func TestALostRequestIsRepeated(t *testing.T) {
	t.Parallel()
	dir, _ := story(t, "ok ok")
	calls := clientOf(t, dir).Proxy()
	var maps atomic.Int32
	link := pageFor(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/Map") && maps.Add(1) == 1 {
			_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice that the browser has given up
			<-r.Context().Done()
			return
		}
		calls.ServeHTTP(w, r)
	}))
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": link}, nil)
	b.showsIn("#map", "Loading", "Failed: The agent has not answered within 30 s.")
	b.sees("Nothing is broken")
}
