package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

const (
	defaultDeny = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny, namespace: %s},
  spec: {podSelector: {}, policyTypes: [Ingress, Egress]}}`
	// watchCalls counts the calls of the page by method. If the page has a function "stub", that answers the calls of Progress.
	watchCalls = `window.calls = {}; window.fetch = ((real) => (url, options) => {
		const method = url.split("/").at(-1);
		calls[method] = (calls[method] ?? 0) + 1;
		return method === "Progress" && window.stub ? stub() : real(url, options);
	})(window.fetch)`
)

// The page must show the stage and the next step of each namespace, and make the costly call only when the user asks.
func TestAdoptionTable(t *testing.T) {
	t.Parallel()
	binary, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	w := newLiveCluster(t, binary)
	n1 := w.machine("n1")
	w.Start(n1)
	for name, app := range map[string]string{"shop/web": "web", "shop/db": "db", "vault/keys": "keys"} {
		c := w.Connect(n1, name, app)
		w.homes[name], w.addrs[name] = c.NS, c.IPv4
		w.EchoTCP(c.NS, 8080, c.IPv4)
	}
	w.Cleanup(w.talks.Wait)
	w.talks.Go(func() { w.talk(w.Context(), "shop/web", "shop/db", "8080", 300*time.Millisecond) })
	deny := func(namespace string) { w.Varve(n1, "apply", w.File("deny.yaml", fmt.Sprintf(defaultDeny, namespace))) }
	b := openBrowser(t, 1440, 900)
	b.call("Page.addScriptToEvaluateOnNewDocument", map[string]any{"source": watchCalls}, nil)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.waits(`!!document.querySelector(".line.ok")`, "to have the connection")
	b.holds(`!calls.Progress`, "does not ask before the table is opened")

	const shop, vault = "#adoption tbody tr:first-child", "#adoption tbody tr:last-child"
	b.activates("#adopt")
	b.showsIn("#adoption", "Updated")
	b.showsIn(shop, "shop", "open", "new connections still appear", "Until ", "Wait, and ask again")
	b.showsIn(shop+" td", "2")
	b.showsIn(vault, "vault", "open", "no connection is recorded")

	// Neither time, nor the slider, nor the choice of a namespace brings a call.
	deny("vault")
	b.waits(fmt.Sprintf(`calls.Map > %v + 1`, b.run(`calls.Map`)), "to load the map twice more")
	b.goesTo(time.Now().Add(-time.Second))
	b.sees("this table describes the present")
	b.picks("vault")
	b.showsIn(shop, "vault", "open")
	b.picks("")
	b.holds(`calls.Progress === 1`, "has asked once")
	b.activates("#adoption .top .btn")
	b.showsIn(vault, "enforced", "varve policy suggest -n vault", "Copy")
	b.photographs("adoption")
	b.resize(390, 844)
	b.waits(`innerWidth === 390`, "to be narrow")
	b.holds(`[...document.querySelectorAll("header *, #adoption *")].every((e) => e.getBoundingClientRect().right <= 390)`,
		"fits the window")
	b.photographs("adoption-narrow")

	// An error stands in place of the answer. Errors and doubts stay text.
	b.run(`window.stub = () => new Promise((answer) => (window.answer = answer))`)
	b.activates("#adoption .top .btn")
	b.showsIn("#adoption", "Loading")
	b.waits(`!!window.answer`, "to ask")
	b.run(`answer(Response.json({code: "unavailable", message: "<i>no leader</i>"}, {status: 503}))`)
	b.showsIn("#adoption", "Failed", "<i>no leader</i>")
	b.lacks("Why it waits")
	b.run(`window.stub = async () => Response.json({doubts: [{text: "<i>n2</i> does not answer"}]})`)
	b.run(`answer(stub())`) // a retry may be waiting
	b.activates("#adoption .top .btn")
	b.showsIn("#adoption", "<i>n2</i> does not answer", "No namespace has a pod")
	b.activates("#adoption .close")
	b.waits(`document.activeElement.id === "adopt" && !!document.querySelector(".spot")`, "to show the map, with the focus on the button")

	// A team gets no table, even if the URL asks for it.
	b.resize(1440, 900)
	link, _ := w.readerPage("bea", "shop")
	b.call("Page.navigate", map[string]any{"url": link}, nil)
	b.sees("You see only shop")
	b.run(`location.hash = "adoption&flows"`)
	b.hasRows("shop/")
	b.lacks("Default deny", `id="adoption"`)
	b.holds(`!calls.Progress`, "does not ask for a team")
	for _, e := range b.errors {
		t.Errorf("an error in the page: %s", e)
	}
}

// activates gives the focus to a button, and presses Enter.
func (b *browser) activates(selector string) {
	b.t.Helper()
	b.run(fmt.Sprintf(`document.querySelector(%q).focus()`, selector))
	b.call("Input.dispatchKeyEvent", map[string]any{"type": "keyDown", "key": "Enter", "text": "\r", "windowsVirtualKeyCode": 13}, nil)
}
