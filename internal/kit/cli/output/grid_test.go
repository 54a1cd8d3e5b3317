package output

import (
	"strings"
	"testing"
)

// TestNarrowTables checks that a narrow table first loses its optional columns in their order, and then wraps
// the widest one.
func TestNarrowTables(t *testing.T) {
	g := NewGrid("NAME", "ID", "TEXT").Optional("ID")
	g.Add("web", "4711", strings.Repeat("word ", 10)+"end")
	for width, want := range map[int]string{
		0:  "NAME   ID     TEXT\nweb    4711   " + strings.Repeat("word ", 10) + "end",
		62: "NAME   TEXT\nweb    " + strings.Repeat("word ", 10) + "end",
		40: "NAME   TEXT\nweb    word word word word word word\n       word word word word end",
	} {
		if got := g.text(width, Commands{}); got != want {
			t.Errorf("%d columns:\n%s\nwant\n%s", width, got, want)
		}
	}
}
