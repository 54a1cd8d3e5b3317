package report

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/verdict/finding"
)

// PrintBeside is like [Print], for a response that has no field for gaps. People get them on standard error.
func PrintBeside(out *output.Printer, response proto.Message, r finding.Report, show func()) error {
	if out.Format == output.Table {
		show()
		Write(out, out.Stderr, r)
		return Exit(r)
	}
	doc, err := pbjson.MarshalWhole(response)
	if err != nil {
		return err
	}
	return cmp.Or(PrintDocument(out, doc, r), Exit(r))
}

// PrintDocument prints a JSON object. If the report has gaps, it adds them as the field "doubts".
func PrintDocument(out *output.Printer, object []byte, r finding.Report) error {
	if len(r.Gaps) == 0 {
		return out.PrintJSON(object)
	}
	gaps, err := GapsJSON(r)
	if err != nil {
		return err
	}
	list, err := json.Marshal(gaps)
	if err != nil {
		return err
	}
	fields := bytes.TrimSpace(bytes.TrimSuffix(bytes.TrimSpace(object), []byte("}")))
	name := `,"doubts":`
	if string(fields) == "{" {
		name = `"doubts":`
	}
	return out.PrintJSON(slices.Concat(fields, []byte(name), list, []byte("}")))
}
