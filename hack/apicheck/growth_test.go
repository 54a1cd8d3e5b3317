package main

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/hack/apicheck/internal/goapi"
)

// growthFindings returns the lines that checkGrowth has printed, without the remedies.
func growthFindings(out string) []string {
	return regexp.MustCompile("(?m)^`.*").FindAllString(out, -1)
}

func TestReasonsForNewNames(t *testing.T) {
	added := map[string]goapi.Addition{
		"store": {Names: []string{"store.Walker", "store.Walker.Walk"}},
		"query": {Names: []string{"query.Count"}},
	}
	const (
		onlyType = "# a comment\n\nstore.Walker\tthe agent implements it\n"
		complete = onlyType + "store.Walker.Walk the server calls it\n"
	)
	for _, tt := range []struct{ name, reasons, want string }{
		{"complete", complete, ""},
		{"a type does not cover its methods", onlyType, "`store.Walker.Walk` is a new exported name"},
		{"no reason", onlyType + "store.Walker.Walk \n", "`store.Walker.Walk` has no reason"},
		{"not new", complete + "store.Open the agent calls it", "`store.Open` is a stale entry"},
		{"made for programs", complete + "query.Count programs call it", "`query.Count` is a stale entry"},
		{"twice", complete + onlyType, "`store.Walker` is a stale entry"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			err := checkGrowth(&out, added, []string{"query"}, tt.reasons)
			if diff := cmp.Diff(tt.want, strings.Join(growthFindings(out.String()), "\n")); diff != "" {
				t.Errorf("findings (-want +got):\n%s", diff)
			}
			if errors.Is(err, errGrown) != (tt.want != "") {
				t.Errorf("error = %v", err)
			}
		})
	}
}
