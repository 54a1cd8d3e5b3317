package past_test

import (
	"encoding/json"
	"testing"

	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/log"
)

func init() { past.WhyText = whyText }

// whyText returns all of an answer, or its error.
func whyText(t *testing.T, p any, at log.Revision, from, to string) string {
	t.Helper()
	auditor := &audit.Auditor{Past: p.(audit.Past)}
	why, err := auditor.Why(t.Context(), audit.Query{From: named(from), To: named(to), Port: audit.Port{Protocol: 6, Number: 80}}, at)
	if err != nil {
		return err.Error()
	}
	why.Answer.Lookups = nil
	text, err := json.Marshal(why) //nolint:staticcheck // only a request has a function, and the question has none
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// named parses one end of a query.
func named(words string) peerref.Name {
	n, err := peerref.Parse(words)
	if err != nil {
		panic(err)
	}
	return n
}
