package main

import "fmt"

// showsMap waits for a map that has shop/web, shop/db, and a number of lines that all work.
func (b *browser) showsMap(lines int) {
	b.t.Helper()
	b.waits(fmt.Sprintf(`[".line", ".line.ok"].every((kind) => document.querySelectorAll(kind).length === %d)`, lines),
		fmt.Sprintf("to have %d lines that work", lines))
	b.waits(`["shop/web", "shop/db"].every((name) => document.querySelector('.spot[data-tip="' + name + '"]'))`,
		"to have shop/web and shop/db")
}

// showsHealthyMap is showsMap for a current page that says that nothing is broken.
func (b *browser) showsHealthyMap(lines int) {
	b.t.Helper()
	b.showsMap(lines)
	b.showsInsteadOf("Nothing is broken", "No data since")
}

// showsStaleData waits until the page says that its data is old, and no longer says that nothing is broken.
func (b *browser) showsStaleData() {
	b.t.Helper()
	b.showsInsteadOf("No data since", "Nothing is broken")
}

// showsMapAfterKill is showsMap for a current page whose agent was killed, and has recorded no flows for a moment.
func (b *browser) showsMapAfterKill(lines int) {
	b.t.Helper()
	b.showsInsteadOf("The record has a gap", "No data since")
	b.showsMap(lines)
}

// showsInsteadOf waits until the page shows one text without another. Its panels do not change at the same moment.
func (b *browser) showsInsteadOf(wanted, unwanted string) {
	b.t.Helper()
	b.waits(fmt.Sprintf(`((text) => text.includes(%q) && !text.includes(%q))(document.body.innerText)`, wanted, unwanted),
		fmt.Sprintf("to show %q without %q", wanted, unwanted))
}

// showsEndedLogin waits until the page says that the login has ended. It must then have none of its data.
func (b *browser) showsEndedLogin() {
	b.t.Helper()
	b.sees("Your login has ended")
	b.lacks("shop/", "pay/", "Nothing is broken", "You see only", "<table", `class="spot`, `class="line`)
}

// wantNoPageErrors checks that the browser has reported no exception and no failed request so far.
func (b *browser) wantNoPageErrors() {
	b.t.Helper()
	for _, e := range b.errors {
		b.t.Errorf("an error in the page: %s", e)
	}
}
