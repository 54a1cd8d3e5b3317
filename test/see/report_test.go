package main

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// An outage stays on the cards and on the map after its client has given up.
func TestAnOutageOutlastsItsClient(t *testing.T) {
	t.Parallel()
	dir, _ := story(t, "ok +anna drop"+strings.Repeat(" idle", 15))
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": pageOf(t, clientOf(t, dir))}, nil)
	b.clicks(".ranges button", "15 min") // the map has the last minute
	b.waits(`!!document.querySelector('.line.broken[data-tip="team-00/web → team-00/db"]')`, "to draw the broken line")
	b.allPanelsAre("current", 3)
	b.clicks(".card", "when anna added policy team-00/anna")
	b.showsIn("#panel", "✕ Broken", "varve undo 4", "The rule")
}

// A mark, a change in the list, and an earlier outage lead to a moment at which the outage is open.
func TestAMarkLeadsToItsOutage(t *testing.T) {
	t.Parallel()
	dir, _ := story(t, "ok +anna idle drop drop -anna ok idle idle ok +carol drop -carol ok"+strings.Repeat(" ok", 8))
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": pageOf(t, clientOf(t, dir))}, nil)
	b.clicks(".ranges button", "15 min")
	b.waits(`document.querySelectorAll(".mark.hot").length === 2`, "to have a mark for each outage")
	b.pointsAt(".mark.hot .head")
	b.showsIn(".card", "when anna added policy")
	b.clicks("button", "Back to now")
	b.clicks("#changes button", "by carol")
	b.showsIn(".card", "when carol added policy")
	b.clicks("button", "Back to now")
	b.clicks("#ended + .rows button", "anna")
	b.showsIn("#panel", "✕ Broken", "when anna added policy")
}

// pointsAt clicks the middle of an element with the mouse.
func (b *browser) pointsAt(selector string) {
	b.t.Helper()
	box := fmt.Sprintf(`document.querySelector(%q).getBoundingClientRect()`, selector)
	x, y := b.run(box+".x + "+box+".width / 2"), b.run(box+".y + "+box+".height / 2")
	for _, kind := range []string{"mousePressed", "mouseReleased"} {
		b.call("Input.dispatchMouseEvent", map[string]any{"type": kind, "x": x, "y": y, "button": "left", "clickCount": 1}, nil)
	}
}

// connects opens some connections to port 8080.
func (w *liveCluster) connects(from, to string, times int) {
	w.Helper()
	for range times {
		c, err := w.homes[from].DialTCP(w.Context(), netip.AddrPortFrom(w.addrs[to], 8080))
		w.Must(err)
		w.Must(c.Close())
	}
}

// A line that the log denies is not "Allowed", although its client has not tried since.
func TestADeniedLineWithoutDrops(t *testing.T) {
	t.Parallel()
	w := openShop(t, "n1")
	w.connects("shop/web", "shop/db", 3)
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.clicks(".line.ok", "")
	b.sees("✓ Allowed")
	w.admit("bob", "nobody")
	b.showsIn("#panel", "✕ Denied", "when bob changed policy shop/db", "No drop is recorded yet", "varve undo ")
	b.lacks("✓ Allowed")
	b.photographs("denied")
}

// The client's node has let pass what the server's node has dropped. Both must know that this is over.
func TestARepairAcrossNodes(t *testing.T) {
	t.Parallel()
	w := openShop(t, "n1", "n2")
	w.connects("shop/web", "shop/db", 1)
	w.admit("bob", "nobody")
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	w.talk(ctx, "shop/web", "shop/db", "8080", time.Second)
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.showsIn(".card", "bob")
	w.admit("carol", "web")
	b.showsIn("#panel", "Nothing is broken", "Repaired at", "when carol changed policy")
}

// "What if" has one row for a connection and counts it once, although two nodes have seen it under two policies and labels.
func TestWhatIfCountsOnce(t *testing.T) {
	t.Parallel()
	w := openShop(t, "n1", "n2")
	w.connects("shop/web", "shop/db", 3)
	w.Varve(w.nodes["n1"], "endpoint", "label", "shop/web", "version=2")
	w.applyAs("bob", w.File("policy.yaml", strings.Replace(fmt.Sprintf(onlyFrom, "api"), "name: db", "name: other", 1)))
	w.connects("shop/web", "shop/db", 4)
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.waits(`document.querySelector(".line").dataset.note.includes("7 flows")`, "to have all flows")
	b.clicks("button", "What if")
	b.waits(`!!document.querySelector("textarea")`, "to have an editor")
	b.edits(fmt.Sprintf(onlyFrom, "nobody"))
	b.showsIn(".result", "✕ 1 refused", "7 flows")
	b.holds(`[...document.querySelectorAll(".result .rows .r")].map((e) => e.innerText).join() === "7"`, "has one row with 7 flows")

	// The labels and policies of today count, not those of the flow's time.
	b.edits(strings.Replace(fmt.Sprintf(onlyFrom, "web"), "app: web", `version: "2"`, 1))
	b.sees("No verdict would change")
	b.edits(fmt.Sprintf(onlyFrom, "web"))
	b.sees("Nothing would change")
}

// However a Service was broken, its lines recover with it, and the page agrees with `varve audit outages`.
func TestARepairedServiceRecovers(t *testing.T) {
	t.Parallel()
	const service = `{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop},
  spec: {selector: {app: %s}, ports: [{port: 80, targetPort: %d}]}}`
	w := openShop(t, "n1", "n2")
	n1 := w.nodes["n1"]
	apply := func(app string, port int) {
		w.Varve(n1, "apply", w.File("service.yaml", fmt.Sprintf(service, app, port)))
	}
	apply("db", 8080)
	for word := range strings.FieldsSeq(w.Varve(n1, "service", "list")) {
		host, _, _ := strings.Cut(word, ":")
		if addr, err := netip.ParseAddr(host); err == nil && !w.addrs["service"].IsValid() {
			w.homes["service"], w.addrs["service"] = w.homes["shop/db"], addr
		}
	}
	w.keepsCalling("shop/web", "service", "80")
	began := time.Now()
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.sees("Nothing is broken")
	for _, fault := range []struct {
		app   string
		port  int
		ports string // that the policy allows
	}{{"db", 8081, ""}, {"nobody", 8080, ""}, {"db", 8082, `, toPorts: [{ports: [{port: "8080"}]}]`}} {
		w.applyAs("anna", w.File("policy.yaml", strings.Replace(fmt.Sprintf(onlyFrom, "web"), "}}]", "}}]"+fault.ports, 1)))
		apply(fault.app, fault.port)
		b.showsIn("button.card", "shop/web can’t reach service shop/db")
		b.waits(`!!document.querySelector(".line.broken, .line.failing")`, "to draw the outage")
		out, _ := n1.Varve(t.Context(), "audit", "outages", "--since", began.Format(time.RFC3339Nano)) // its exit code is 1
		if !strings.Contains(out, "broken since") {
			t.Errorf("the page has an outage, but the command says:\n%s", out)
		}
		b.photographs(fmt.Sprint("service-", fault.port))
		apply("db", 8080)
		b.sees("Nothing is broken")
		b.waits(`!document.querySelector(".line:is(.broken, .failing, .refused)")`, "to draw no failure")
	}
}
