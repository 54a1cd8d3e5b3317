package auditcmd

import (
	"io"
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cmd/varve/internal/output"
)

// Audit mode records more about flows. It does not help with an object that a replay does not judge.
func TestUndecidedObjectsHaveTheirOwnRemedy(t *testing.T) {
	t.Parallel()
	object := &varvev1.AuditReplayGroup{Missing: []string{"effect of Service shop/db"}, Samples: []string{"any connection"}}
	flow := &varvev1.AuditReplayGroup{From: "shop/web", To: "shop/db", Missing: []string{"HTTP requests"}, Samples: []string{"a flow"}}
	for _, groups := range [][]*varvev1.AuditReplayGroup{{object}, {flow, object}} {
		var out strings.Builder
		showUndecided(output.New(&out, io.Discard), &varvev1.AuditReplayResponse{UndecidedGroups: groups})
		for text, want := range map[string]bool{
			"\n  Service shop/db\n":     true,
			"Apply these objects first": true,
			"the record lacks":          len(groups) == 2,
			"audit mode":                len(groups) == 2,
		} {
			if strings.Contains(out.String(), text) != want {
				t.Errorf("has %q: want %v in:\n%s", text, want, &out)
			}
		}
	}
}
