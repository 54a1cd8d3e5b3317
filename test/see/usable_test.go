package main

import (
	"fmt"
	"os"
	"testing"
	"time"
)

// openOutage opens the page of a small cluster in which team-03/web cannot reach team-03/db.
func openOutage(t *testing.T, width, height int) *browser {
	t.Helper()
	link := serve(t, shape{namespaces: 4, size: 4, lines: 30, span: 45 * time.Minute, every: 25 * time.Second})
	b := openBrowser(t, width, height)
	b.call("Page.navigate", map[string]any{"url": link}, nil)
	b.sees("team-03/web can’t reach team-03/db")
	return b
}

// hasInView waits until the user sees some elements without scrolling.
func (b *browser) hasInView(selectors ...string) {
	b.t.Helper()
	for _, selector := range selectors {
		b.waits(fmt.Sprintf(`((e, r = e.getBoundingClientRect()) => [r.top + 2, r.bottom - 2].every((y) =>
			e.contains(document.elementFromPoint(r.left + 20, y))))(document.querySelector(%q))`, selector), "to have in view "+selector)
	}
}

func TestCauseAndUndoAreInView(t *testing.T) {
	t.Parallel()
	b := openOutage(t, 1280, 600)
	for _, size := range [][2]int{{1280, 600}, {390, 844}} {
		b.resize(size[0], size[1])
		b.waits(`(document.querySelector("#panel").scrollTop = 40, document.querySelector("#panel").scrollTop === 40)`, "to scroll")
		b.clicks(".card", "team-03/db")
		b.sees("Ask the same in a shell")
		b.hasInView("#panel .chip", "#cause", ".remedy")
		b.photographs(fmt.Sprint("cause-", size[0]))
		b.clicks("#panel .close", "")
		b.sees("Changed policies")
	}
}

func TestFlowsInANarrowWindow(t *testing.T) {
	t.Parallel()
	b := openOutage(t, 390, 700)
	b.clicks("button", "Flows")
	b.hasInView("#flows tbody tr:nth-child(1)", "#flows tbody tr:nth-child(5)")
	b.holds(`document.querySelector("#flows").getBoundingClientRect().right <= 390`, "fits the window")
	b.photographs("flows-narrow")
}

// keyCodes are those of the keys that the browser itself acts on.
var keyCodes = map[string]int{"Tab": 9, "Enter": 13, "ArrowDown": 40}

func (b *browser) pressesKey(key string) {
	b.t.Helper()
	event := map[string]any{"type": "keyDown", "key": key, "windowsVirtualKeyCode": keyCodes[key]}
	if key == "Enter" {
		event["text"] = "\r"
	}
	b.call("Input.dispatchKeyEvent", event, nil)
}

// movesTo presses a key until the focus is on an element with a selector and a text.
func (b *browser) movesTo(key, selector, text string) {
	b.t.Helper()
	for range 60 {
		b.pressesKey(key)
		if b.run(fmt.Sprintf(`document.activeElement.matches(%q) && document.activeElement.textContent.includes(%q)`, selector, text)) == true {
			return
		}
	}
	b.t.Fatalf("%s does not lead to %s with %q", key, selector, text)
}

func TestOnlyTheKeyboard(t *testing.T) {
	t.Parallel()
	b := openOutage(t, 1440, 900)
	b.waits(`!!document.querySelector(".spot")`, "to have boxes")
	b.movesTo("Tab", `[role=button][aria-label="team-03/db"]`, "")
	b.pressesKey("Enter")
	b.showsIn("#panel h1", "team-03/db")
	b.movesTo("Tab", "#panel .rows button", "team-03/web")
	b.pressesKey("Enter")
	b.showsIn("#panel h1", "team-03/web → team-03/db")
	b.holds(`document.activeElement.id === "panel"`, "keeps the focus in the panel")

	for key, name := range map[string]string{"ArrowDown": "team-01/web", "Tab": "team-02/web"} {
		b.presses("/web")
		b.sees(name)
		b.movesTo(key, ".find button", name)
		b.pressesKey("Enter")
		b.waits(fmt.Sprintf(`document.querySelector("#panel h1").textContent === %q`, name), "to select "+name)
	}
}

// Back returns from each thing that a user can choose.
func TestBackReturnsToTheLastView(t *testing.T) {
	t.Parallel()
	b := openOutage(t, 1440, 900)
	b.waits(`!!document.querySelector(".mark.hot") && !!document.querySelector(".spot")`, "to have a mark and boxes")
	click := func(selector, text string) func() { return func() { b.clicks(selector, text) } }
	for what, choose := range map[string]func(){
		"a card":     click(".card", ""),
		"a box":      click(".spot", ""),
		"a line":     click(".line", ""),
		"a change":   click("#changes .rows button", ""),
		"a range":    click(".ranges button", "6 h"),
		"the flows":  click("button", "Flows"),
		"a mark":     func() { b.pointsAt(".mark.hot .head") },
		"the slider": func() { b.pointsAt("#slider") },
	} {
		b.allPanelsAre("current", 3)
		choose()
		b.waits(`location.hash.length > 1`, "to choose "+what)
		b.run(`history.back()`)
		b.waits(`location.hash === "" && !!document.querySelector(".card")`, "to come back from "+what)
	}
}

// isAccessible fails the test if axe-core finds a serious or critical fault, in dark or in light colours.
func (b *browser) isAccessible(what string) {
	b.t.Helper()
	if b.run(`!window.axe`) == true {
		source, err := os.ReadFile("../../.bin/axe/node_modules/axe-core/axe.min.js")
		if err != nil {
			b.t.Fatalf("%v; make test installs it", err)
		}
		b.run(string(source) + ";0")
	}
	const faults = `axe.run({preload: false}).then((r) => r.violations.filter((v) => ["serious", "critical"].includes(v.impact))
		.flatMap((v) => v.nodes.slice(0, 3).map((n) => v.id + ": " + n.html.slice(0, 100) + " " + n.failureSummary)).join("\n"))`
	for _, theme := range []string{"dark", "light"} {
		b.run(fmt.Sprintf(`document.documentElement.dataset.theme = %q`, theme))
		if found := b.run(faults); found != "" {
			b.t.Errorf("%s, %s:\n%s", what, theme, found)
		}
	}
}

func TestAccessibility(t *testing.T) {
	t.Parallel()
	b := openOutage(t, 1440, 900)
	past := "at=" + time.Now().Add(-42*time.Minute).UTC().Format(time.RFC3339)
	for _, view := range []string{"all", past, "from=team-03/web&to=team-03/db&flows", "party=team-03/db&paths", "adoption", "whatif"} {
		b.run(fmt.Sprintf(`location.hash = %q; new Promise((done) => requestAnimationFrame(done))`, view))
		b.allPanelsAre("current", 2)
		b.isAccessible(view)
	}
	b.clicks("button", "Begin with an example")
	b.sees("Tested")
	b.isAccessible("the result of What if")
	b.presses("/web")
	b.isAccessible("the search")
	b.clicks("button.keys", "")
	b.isAccessible("the keys")
	b.resize(390, 844)
	b.clicks("dialog button", "Close")
	b.run(`location.hash = "flows"`)
	b.hasRows("team-")
	b.isAccessible("a narrow window")
}
