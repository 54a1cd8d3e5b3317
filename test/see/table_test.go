package main

import (
	"encoding/json"
	"fmt"
)

// filtersFlows uses the table of flows of an invented node.
func (b *browser) filtersFlows() {
	b.t.Helper()
	b.run(`location.hash = "flows"`)
	b.types("verdict", "dropped")
	b.types("dport", "5432/tcp")
	b.hasRows("one", "team-03/web-0", "team-03/db-0", "5432/tcp", "dropped", "policy default deny")

	b.run(`window.old = true`)
	b.call("Page.reload", nil, nil)
	b.waits(`!window.old && document.querySelector("[name=dport]").value === "5432/tcp"`, "to keep its filters")
	b.hasRows("team-03/web-0", "dropped")
	b.clicks("#flows tbody tr", "")
	b.sees("wants a client with tier=core")

	b.run(`location.hash = "flows"`)
	b.clicks(`.spot[aria-label="team-03/db"]`, "")
	b.hasRows("team-03/db-0")
	b.run(`location.hash = "flows"`)
	b.clicks(".line.broken", "")
	b.hasRows("team-03/web-0", "team-03/db-0")

	b.run(`location.hash = "flows"`)
	b.types("text", "<IMG")
	b.hasRows("GET " + markup + " → 404")
	b.types("dport", "web")
	b.sees(`"web" is no port`)
}

// types sets a filter of the table.
func (b *browser) types(filter, text string) {
	b.t.Helper()
	field := fmt.Sprintf(`document.querySelector("#flows [name=%s]")`, filter)
	b.waits("!!"+field, "to have the filter "+filter)
	b.run(fmt.Sprintf(`%[1]s.value = %[2]q; for (const kind of ["input", "change"]) %[1]s.dispatchEvent(new Event(kind))`, field, text))
}

// hasRows waits until the table has rows, and each of them has all the texts.
func (b *browser) hasRows(texts ...string) {
	b.t.Helper()
	quoted, _ := json.Marshal(texts)
	b.waits(fmt.Sprintf(`((rows) => rows.length > 0 && rows.every((row) => %s.every((text) => row.textContent.includes(text))))
		([...document.querySelectorAll("#flows tbody tr")])`, quoted), fmt.Sprintf("to have only rows with %q", texts))
}
