package cliapi

import (
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
	"github.com/varve-net/varve/hack/apicheck/internal/jsonapi"
)

// Output returns the fields of the JSON that each command prints, such as "output varve version .commit".
func (p *Program) Output(documents *jsonapi.Documents) (fact.Set, error) {
	facts := fact.Set{}
	var errs []error
	for _, c := range p.commands {
		var fields fact.Set
		if c.code.Node != nil {
			fields = documents.WrittenBy(c.code)
		}
		delete(fields, "") // otherwise the subcommands would be parts of the document
		if len(fields) == 0 && c.printsJSON() {
			errs = append(errs, fmt.Errorf("%s: the source does not show what -o json prints; "+
				"give the command a constant Use and Short, and encode in its package", c.paths[0]))
		}
		for _, path := range p.names(c) {
			jsonapi.Add(facts, "output "+path, fields)
		}
	}
	return facts, errors.Join(errs...)
}

func (c *command) printsJSON() bool {
	return slices.ContainsFunc(c.Flags, func(f flag) bool { return slices.Contains(f.Formats, "json") })
}
