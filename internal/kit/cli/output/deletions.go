package output

import (
	"encoding/json"
	"fmt"
)

// Deletions reports what a command deletes: a line for each thing, or with -o json or yaml one document at
// the end.
type Deletions struct {
	out     *Printer
	Deleted []deletion `json:"deleted"`
}

type deletion struct {
	Name     string `json:"name"`
	Revision uint64 `json:"revision,omitempty"`
}

// NewDeletions returns an empty report.
func (p *Printer) NewDeletions() *Deletions { return &Deletions{out: p, Deleted: []deletion{}} }

// Add reports one thing. revision is 0 if it is unknown.
func (d *Deletions) Add(kind, name string, revision uint64) {
	d.Deleted = append(d.Deleted, deletion{name, revision})
	if d.out.Format != Table {
		return
	}
	when := ""
	if revision != 0 {
		when = fmt.Sprintf(" at revision %d", revision)
	}
	fmt.Fprintf(d.out.Stdout, "%s %s %s%s\n", kind, name, d.out.Colors.Good.Sprint("deleted"), when)
}

// End prints the document.
func (d *Deletions) End() error {
	if d.out.Format == Table {
		return nil
	}
	doc, err := json.Marshal(d)
	if err != nil {
		return err
	}
	return d.out.PrintJSON(doc)
}
