package cli

import (
	"encoding/json"
	"fmt"
)

// deletions reports what a command deletes: a line for each thing, or with -o json or yaml one document at
// the end.
type deletions struct {
	app     *app
	Deleted []deletion `json:"deleted"`
}

type deletion struct {
	Name     string `json:"name"`
	Revision uint64 `json:"revision,omitempty"`
}

func (d *deletions) add(kind, name string, revision uint64) {
	d.Deleted = append(d.Deleted, deletion{name, revision})
	if d.app.output != formatTable {
		return
	}
	when := ""
	if revision != 0 {
		when = fmt.Sprintf(" at revision %d", revision)
	}
	fmt.Fprintf(d.app.stdout, "%s %s %s%s\n", kind, name, d.app.colors.good.Sprint("deleted"), when)
}

func (d *deletions) end() error {
	if d.app.output == formatTable {
		return nil
	}
	doc, err := json.Marshal(d)
	if err != nil {
		return err
	}
	return d.app.printJSON(doc)
}
