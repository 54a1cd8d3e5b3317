package main

import (
	"fmt"
	"testing"
	"time"
)

// With a namespace chosen, map, cards, changes and flows must be only about it.
func TestNamespacePicker(t *testing.T) {
	t.Parallel()
	link := serve(t, shape{namespaces: 300, size: 4, lines: 2000, span: 45 * time.Minute, every: 25 * time.Second, busy: true})
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": link + "&namespace=team-03"}, nil)
	b.hasChosen("team-03")
	b.sees("large, 4 workloads")
	b.sees("when anna changed policy team-03/db")
	b.waits(`document.querySelectorAll("#namespace option").length === 301`, "to offer all namespaces")
	b.hasOnlyLinesOf("team-03")
	b.lacks("team-00/coupons", "elsewhere/innocent", "preview-")
	b.photographs("picker")
	b.clicks("button", "Flows")
	b.hasRows("team-03/")

	b.presses("s")
	b.presses("team-01")
	b.hasChosen("team-01")
	b.sees("when carol added policy team-01/lockdown")
	b.hasOnlyLinesOf("team-01")
	b.hasRows("team-01/")
	b.lacks("anna")

	b.picks("team-00")
	b.sees("Nobody can reach service team-00/coupons")
	b.picks("")
	b.sees("large, 1200 workloads")
	b.sees("elsewhere/bystander")
	b.run(`history.back()`)
	b.hasChosen("team-00")

	b.run(`location.hash = "ns=taem-03"`)
	b.sees("Unknown namespace taem-03")
	b.photographs("unknown")
	b.clicks("button", "Show all namespaces")
	b.sees("large, 1200 workloads")
	for _, e := range b.errors {
		t.Errorf("an error in the page: %s", e)
	}
}

// A workload's panel must show its labels and policies as they were at the slider's moment.
func TestWorkloadPanel(t *testing.T) {
	t.Parallel()
	link := serve(t, shape{namespaces: 4, size: 4, lines: 30, span: 45 * time.Minute, every: 25 * time.Second})
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": link}, nil)
	b.clicks(`.spot[aria-label="team-03/db"]`, "")
	b.sees("app=db")
	b.sees("cnp/team-03/db")
	b.lacks("endpointSelector")
	b.clicks("summary", "cnp/team-03/db")
	b.sees("tier: core")
	b.photographs("workload-panel")

	b.run(`location.hash = "party=team-03/db&at=" + new Date(Date.now() - 42 * 60000).toISOString()`)
	b.waits(`!document.body.innerText.includes("tier: core")`, "to show the earlier policy")
	b.sees("app: web")
	b.clicks("button", "Try an edit")
	b.waits(`document.querySelector("textarea").value.includes("app: web")`, "to edit the policy")
	b.sees("Would pass")

	b.run(`location.hash = "party=team-02/db"`)
	b.waits(`/Policies that select it\s+None/.test(document.body.innerText)`, "to show no policy")
	for _, e := range b.errors {
		t.Errorf("an error in the page: %s", e)
	}
}

// presses presses the key of each character of a text. The events have times of their own, so that the browser
// takes them as one word on a busy machine too.
func (b *browser) presses(text string) {
	b.t.Helper()
	began := float64(time.Now().Unix())
	for i, key := range text {
		at := began + float64(i)/10
		b.call("Input.dispatchKeyEvent", map[string]any{"type": "keyDown", "key": string(key), "text": string(key), "timestamp": at}, nil)
	}
}

// picks chooses a namespace; "" for all.
func (b *browser) picks(namespace string) {
	b.t.Helper()
	b.run(fmt.Sprintf(`((e) => { e.value = %q; e.dispatchEvent(new Event("change")) })(document.querySelector("#namespace"))`, namespace))
}

// hasChosen waits until the picker and the URL have a namespace.
func (b *browser) hasChosen(namespace string) {
	b.t.Helper()
	const chosen = `document.querySelector("#namespace").value === %[1]q && new URLSearchParams(location.hash.slice(1)).get("ns") === %[1]q`
	b.waits(fmt.Sprintf(chosen, namespace), "to choose "+namespace)
}

// hasOnlyLinesOf waits until the map has only the lines of a namespace, and only their boxes in other namespaces.
func (b *browser) hasOnlyLinesOf(namespace string) {
	b.t.Helper()
	b.waits(fmt.Sprintf(`((lines, boxes) => lines.length > 0 && lines.every((line) => line.includes(%[1]q)) &&
		boxes.every((box) => box.startsWith(%[1]q) || lines.some((line) => line.includes(box))))
		(...[".line", ".spot"].map((kind) => [...document.querySelectorAll(kind)].map((e) => e.dataset.tip)))`, namespace+"/"),
		"to have only the lines of "+namespace)
}

// lacks checks that the document has none of some texts now, not even in an attribute.
func (b *browser) lacks(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		if b.run(fmt.Sprintf(`document.body.outerHTML.includes(%q)`, text)) != false {
			b.t.Errorf("the page has %q at %v:\n%v", text, b.run("location.hash"), b.run("document.body.innerText"))
		}
	}
}
