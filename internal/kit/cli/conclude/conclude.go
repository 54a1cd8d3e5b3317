// Package conclude turns an answer and its doubts into the exit code, the JSON and the sentences (ADR 146). Each command that
// judges something ends here, so none exits with 0 while it has a doubt.
package conclude

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/verdict/finding"
)

// Answer is what a command has found out.
type Answer struct {
	// No says that the answer is no, by what varve has seen. Final says that it is no, whatever varve has not seen.
	No, Final bool
	Gaps      []*finding.Finding
}

// Exit returns the error that ends the command. The output has explained it.
func (a Answer) Exit() error {
	switch {
	case len(a.Gaps) > 0 && !a.Final:
		return &exit.Error{Code: exit.Incomplete}
	case a.No || a.Final:
		return exit.ErrNo
	}
	return nil
}

// Print prints a response, whose JSON has the doubts. For people it calls show, and adds the doubts. It returns [Answer.Exit].
func (a Answer) Print(out *output.Printer, response proto.Message, show func()) error {
	err := out.Print(response, func() {
		show()
		a.Write(out.Stdout)
	})
	if err != nil {
		return err
	}
	return a.Exit()
}

// Write writes the [Answer.Lines].
func (a Answer) Write(w io.Writer) {
	for _, line := range a.Lines() {
		fmt.Fprintln(w, line)
	}
}

// Lines has a line for each of the first doubts.
func (a Answer) Lines() (lines []string) {
	for _, f := range a.Gaps {
		// Without the full stop, a time at the end can be copied.
		text := []rune(strings.TrimSuffix(human.Printable(f.Text), "."))
		if len(text) > 1 && !unicode.IsUpper(text[1]) {
			text[0] = unicode.ToLower(text[0])
		}
		lines = append(lines, "INCOMPLETE: "+string(text))
	}
	return human.FirstOf(lines, "more doubts; -o json lists them")
}

// JSON returns the doubts for a document that is no response of an agent. They look as they do in one.
func (a Answer) JSON() ([]json.RawMessage, error) {
	all := []json.RawMessage{}
	for _, f := range a.Gaps {
		doc, err := pbjson.MarshalWhole(f)
		if err != nil {
			return nil, err
		}
		all = append(all, doc)
	}
	return all, nil
}

// Has reports whether a doubt is of one of some kinds.
func (a Answer) Has(kinds ...string) bool {
	return slices.ContainsFunc(a.Gaps, func(f *finding.Finding) bool { return slices.Contains(kinds, f.Kind) })
}
