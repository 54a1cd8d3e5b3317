package reach

import (
	"bytes"
	"encoding/csv"
	"slices"
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/verdict/finding"
)

func TestUsersTextStaysText(t *testing.T) {
	t.Parallel()
	const markup = `<script>alert("1")</script>`
	formulas := []string{"=1+1", " @SUM(1)", "\t-1", "+1", `a;=cmd|"x"`}
	r := &varvev1.ListReachResponse{Since: new(varvev1.Moment), Until: new(varvev1.Moment), Document: new(varvev1.ReachDocument)}
	for _, text := range append(formulas, markup) {
		r.Document.Assertions = append(r.Document.Assertions, &varvev1.AssertionResult{Description: text})
		r.Document.Changes = append(r.Document.Changes, &varvev1.AuditEvent{Actor: text, Text: text})
	}
	d := newDocument(&varvev1.ListReachRequest{To: markup}, r, finding.Report{})
	var page, table bytes.Buffer
	err := d.writeHTML(&page)
	if err != nil || strings.Contains(page.String(), "<script") || !strings.Contains(page.String(), "&lt;script&gt;") {
		t.Errorf("%v:\n%s", err, &page)
	}
	if err := d.writeCSV(&table); err != nil {
		t.Fatal(err)
	}
	records, err := csv.NewReader(&table).ReadAll()
	cells := slices.Concat(records...)
	if err != nil || !slices.Contains(cells, markup) || !slices.Contains(cells, "'=1+1") {
		t.Errorf("%v: %q", err, records)
	}
	for part := range strings.SplitSeq(strings.Join(cells, ";"), ";") {
		if strings.IndexAny(strings.TrimSpace(part), "=+-@") == 0 {
			t.Errorf("a spreadsheet may take %q for a formula", part)
		}
	}
}
