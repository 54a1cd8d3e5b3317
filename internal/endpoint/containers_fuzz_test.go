package endpoint

import (
	"strings"
	"testing"
)

// Each whole row of `ctr tasks list` is one task, and the header is none.
func FuzzParseTasks(f *testing.F) {
	f.Add("web     4711    RUNNING\ndb      0       STOPPED\n")
	f.Add("web     4711")
	f.Fuzz(func(t *testing.T, rows string) {
		rest := strings.Fields(rows)
		for _, task := range parseTasks(strings.Fields("TASK    PID     STATUS\n" + rows)) {
			if want := (containerdTask{rest[0], rest[1], rest[2] == "RUNNING"}); task != want {
				t.Errorf("got %+v, want %+v", task, want)
			}
			rest = rest[3:]
		}
		if len(rest) >= 3 {
			t.Errorf("no task for %q", rest)
		}
	})
}
