package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

const (
	// admission lets only the pods of one app reach those of another.
	admission = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %[1]s, namespace: shop},
  spec: {podSelector: {matchLabels: {app: %[1]s}},
    ingress: [{from: [{podSelector: {matchLabels: {app: %[2]s}}}], ports: [{port: %[3]d}]}]}}`
	nodePort = `{apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop},
  spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}}`
	assertions = `{apiVersion: varve.net/v1alpha1, kind: Assertion, metadata: {name: db-clients, namespace: shop},
  spec: {expect: only, from: [shop/api], to: shop/db, ports: [5432]}}
---
{apiVersion: varve.net/v1alpha1, kind: Assertion, metadata: {name: api-has-db, namespace: shop},
  spec: {expect: always, from: [shop/api], to: shop/db, ports: [5432]}}
---
{apiVersion: varve.net/v1alpha1, kind: Assertion, metadata: {name: no-backup, namespace: shop},
  spec: {expect: never, from: [shop/backup], to: shop/db}}`
)

// The map must draw the paths of the slider's moment and the violations of an assertion, although no packet was ever sent.
func TestPathsAndAssertions(t *testing.T) {
	t.Parallel()
	binary, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	w := newLiveCluster(t, binary)
	n1 := w.machine("n1")
	w.Start(n1)
	for _, app := range []string{"web", "api", "db"} {
		w.Connect(n1, "shop/"+app, app)
	}
	admit := func(user, server, client string, port int) {
		w.applyAs(user, w.File("policy.yaml", fmt.Sprintf(admission, server, client, port)))
	}
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.clicks(".spot", "db")
	b.clicks("button", "Paths from the internet")

	// Each change brings other paths. The test notes a moment between two changes, for the slider.
	b.drawsHops("dashed Hop 1 route: world (clients) → shop/db")
	b.sees("only if the client has a route to the pod’s own address")
	admit("bob", "db", "nobody", 5432)
	b.sees("No path of at most 4 hops leads from the internet to shop/db")
	b.drawsHops()
	closed := time.Now()
	admit("bob", "api", "web", 8080)
	admit("bob", "db", "api", 5432)
	w.Varve(n1, "apply", w.File("service.yaml", nodePort))
	w.Varve(n1, "apply", w.File("assertions.yaml", assertions))
	long := []string{"Hop 1: world (clients) → shop/web", "Hop 2: shop/web → shop/api", "Hop 3: shop/api → shop/db"}
	b.drawsHops(long...)
	kept := time.Now()
	b.sees("by node port 30080 of shop/web")
	b.showsIn("#clients", "shop/api", "5432/TCP")
	b.photographs("paths")
	admit("anna", "db", "web", 5432)
	short := []string{"Hop 1: world (clients) → shop/web", "Hop 2: shop/web → shop/db"}
	b.drawsHops(short...)

	// The paths follow the slider, and the URL keeps them.
	b.goesTo(kept)
	b.drawsHops(long...)
	b.goesTo(closed)
	b.sees("No path of at most 4 hops")
	b.drawsHops()
	b.clicks("button", "Back to now")
	b.drawsHops(short...)
	b.call("Page.reload", nil, nil)
	b.drawsHops(short...)

	b.clicks(".close", "")
	b.showsIn("#assertions", "0 of 3 kept", "shop/web → shop/db is open at 5432/TCP", "anna", "varve undo ",
		"shop/api → shop/db must work, but is closed", "unmatched")
	b.drawsHops()
	b.clicks("#assertions button", "shop/db-clients")
	b.drawsHops("Violation: shop/web → shop/db")
	b.presses("t")
	b.photographs("violation")
	b.goesTo(kept)
	b.showsIn("#assertions", "2 of 3 kept")
	b.drawsHops()

	// A team gets the clients and its assertions, but no paths, even if the URL asks for them.
	link, _ := w.readerPage("bea", "shop")
	b.call("Page.navigate", map[string]any{"url": link}, nil)
	b.sees("You see only shop")
	b.showsIn("#assertions", "shop/web → shop/db is open")
	w.Varve(n1, "assertion", "delete", "shop/no-backup")
	b.showsIn("#assertions", "0 of 2 kept")
	b.waits(`[...document.querySelectorAll("#panel h2")].some((e) =>
		e.innerText.startsWith("Other changes") && e.nextSibling.innerText.includes("deletes assertion shop/no-backup"))`,
		"to list the deletion among the changes of people")
	b.run(`location.hash = "party=shop/db&paths"`)
	b.showsIn("#clients", "shop/web", "5432/TCP")
	b.lacks("from the internet")
	for _, e := range b.errors {
		t.Errorf("an error in the page: %s", e)
	}

	// The error of a call stands in place of its answer.
	w.Varve(n1, "endpoint", "delete", "shop/db")
	b.showsIn("#clients", "no pod has matched shop/db")
}

// drawsHops waits until the map has exactly these hops, in this order.
func (b *browser) drawsHops(hops ...string) {
	b.t.Helper()
	const drawn = `[...document.querySelectorAll("#map .hop")].map((e) =>
		(getComputedStyle(e.querySelector(".course")).strokeDasharray === "none" ? "" : "dashed ") + e.ariaLabel).join("; ")`
	want := strings.Join(hops, "; ")
	b.waits(fmt.Sprintf(`!document.querySelector("#map .busy") && %s === %q`, drawn, want), fmt.Sprintf("to draw the hops %q", want))
}

// showsIn waits until an element has all the texts.
func (b *browser) showsIn(selector string, texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.waits(fmt.Sprintf(`document.querySelector(%q).innerText.includes(%q)`, selector, text), "to show "+text+" in "+selector)
	}
}

// goesTo moves the slider to a moment, and keeps the selection.
func (b *browser) goesTo(at time.Time) {
	b.t.Helper()
	b.run(fmt.Sprintf(`location.hash = location.hash.replace(/at=[^&]*&?/, "") + "&at=%s"`, at.UTC().Format("2006-01-02T15:04:05.000Z")))
}
