package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

var pictures = flag.String("pictures", "", "a folder for screenshots")

// Small and large maps must be readable, must stand still while the slider moves, and must follow the mouse.
func TestMap(t *testing.T) {
	t.Parallel()
	b := openBrowser(t, 1440, 900)
	for _, s := range []shape{
		{namespaces: 4, size: 2, lines: 16}, {namespaces: 5, size: 10, lines: 60}, {namespaces: 25, size: 20, lines: 2000},
	} {
		s.span, s.every = 45*time.Minute, 25*time.Second
		workloads := s.namespaces * s.size
		b.call("Page.navigate", map[string]any{"url": serve(t, s)}, nil)
		b.sees(fmt.Sprintf("large, %d workloads", workloads))
		b.waits(`!!document.querySelector(".line.broken")`, "to have a broken line")
		b.waits(`document.querySelector('.spot[aria-label="team-03/db"] .port').textContent === "5432"`, "to show a port")
		b.isReadable(fmt.Sprint(workloads))
		if workloads == 50 {
			b.standsStill()
			b.zoomsAndPans()
		}
	}
	b.clicks(".spot.folded", "team-07")
	b.waits(`!!document.querySelector('.spot[aria-label="team-07/db"]')`, "to open the namespace")
	b.isReadable("namespace")
	b.clicks(`.spot[aria-label="team-07/db"]`, "")
	b.sees("Only the connections of team-07/db")
	b.isReadable("workload")
	for _, e := range b.errors {
		t.Errorf("an error in the page: %s", e)
	}
}

// flaws lists what makes the map hard to read, as the browser has drawn it.
const flaws = `(() => {
	const found = new Set(), all = (selector) => [...document.querySelectorAll(selector)];
	const boxes = all(".spot rect").map((e) => ({name: e.parentNode.dataset.tip, r: e.getBoundingClientRect()}));
	for (const path of all(".line .way")) {
		const toScreen = path.getScreenCTM();
		for (let at = path.getTotalLength(); at > 0; at -= 12) {
			const {x, y} = path.getPointAtLength(at).matrixTransform(toScreen);
			const box = boxes.find(({r}) => x > r.left + 1 && x < r.right - 1 && y > r.top + 1 && y < r.bottom - 1);
			if (box) found.add("the line " + path.parentNode.dataset.tip + " crosses " + box.name);
		}
	}
	for (const a of boxes) for (const b of boxes) {
		if (a !== b && a.r.left < b.r.right && b.r.left < a.r.right && a.r.top < b.r.bottom && b.r.top < a.r.bottom)
			found.add(a.name + " covers " + b.name);
	}
	const map = document.querySelector(".lens").getBoundingClientRect(), room = document.querySelector(".window").getBoundingClientRect();
	if (map.left < room.left || map.right > room.right || map.top < room.top || map.bottom > room.bottom)
		found.add("the map leaves its window");
	if (map.width < 0.8 * room.width || map.height < 0.8 * room.height)
		found.add("the map has " + [map.width, map.height] + " of " + [room.width, room.height]);
	return [...found].join("\n");
})()`

// isReadable checks the map in a large window and in that of a laptop.
func (b *browser) isReadable(name string) {
	b.t.Helper()
	for _, w := range []struct {
		width, height int
		theme         string
	}{{2200, 1250, "light"}, {1440, 900, "dark"}} {
		b.resize(w.width, w.height)
		b.run(fmt.Sprintf(`document.documentElement.dataset.theme = %q`, w.theme))
		b.waits(fmt.Sprintf(`innerWidth === %d && (({clientWidth, clientHeight, firstChild: map}) =>
			map.clientWidth === clientWidth && map.clientHeight === clientHeight)(document.querySelector(".window"))`, w.width), "to fit the map")
		if found := b.run(flaws); found != "" {
			b.t.Errorf("map %s, %d pixels wide:\n%s", name, w.width, found)
		}
		b.photographs(name + "-" + w.theme)
	}
}

// photographs writes a screenshot, if -pictures is given.
func (b *browser) photographs(name string) {
	b.t.Helper()
	if *pictures == "" {
		return
	}
	var shot struct{ Data []byte }
	b.call("Page.captureScreenshot", nil, &shot)
	if err := os.WriteFile(filepath.Join(*pictures, name+".png"), shot.Data, 0o644); err != nil {
		b.t.Fatal(err)
	}
}

// standsStill moves the slider to the time before the connection broke. No box may move.
func (b *browser) standsStill() {
	b.t.Helper()
	const places = `[...document.querySelectorAll(".spot")].map((e) => e.getAttribute("transform")).join()`
	before := b.run(places)
	b.run(`location.hash = "at=" + new Date(Date.now() - 43 * 60000).toISOString()`)
	b.waits(`!document.querySelector(".line.broken")`, "to show the past")
	b.run(`new Promise((done) => setTimeout(done, 1000))`) // the page arranges the map when the slider has come to rest
	if after := b.run(places); after != before {
		b.t.Errorf("the boxes have moved from %s to %s", before, after)
	}
}

// zoomsAndPans uses the wheel, and drags the map by a box, which must not select it.
func (b *browser) zoomsAndPans() {
	b.t.Helper()
	const box = `document.querySelector('.spot[aria-label="team-03/db"] rect').getBoundingClientRect()`
	value := func(field string) float64 { return b.run(box + "." + field).(float64) }
	width, x, y := value("width"), value("x")+5, value("y")+5
	mouse := func(kind string, dx float64, buttons int) {
		b.call("Input.dispatchMouseEvent", map[string]any{
			"type": kind, "x": x + dx, "y": y, "button": "left", "buttons": buttons, "clickCount": 1, "deltaX": 0, "deltaY": -400,
		}, nil)
	}
	mouse("mouseWheel", 0, 0)
	b.waits(fmt.Sprintf("%s.width > %g", box, 2*width), "to zoom in")
	left := value("x")
	mouse("mousePressed", 0, 1)
	mouse("mouseMoved", 10, 1)
	mouse("mouseMoved", 20, 1)
	mouse("mouseReleased", 20, 0)
	b.waits(fmt.Sprintf("Math.abs(%s.x - %g) < 1", box, left+20), "to pan")
	if b.run(`location.hash.includes("party")`) != false {
		b.t.Error("dragging the map has selected a workload")
	}
	b.clicks(".zoom button", "Fit")
	b.waits(fmt.Sprintf("Math.abs(%s.width - %g) < 1", box, width), "to fit the map again")
}
