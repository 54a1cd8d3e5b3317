package docs

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/projections"
)

// inTable reports an error unless a table of the page has the name.
func inTable(t testing.TB, page, name string) {
	t.Helper()
	for line := range strings.Lines(read(t, page)) {
		if strings.HasPrefix(line, "|") && strings.Contains(line, "`"+name+"`") {
			return
		}
	}
	t.Errorf("no table of docs/%s has `%s`", page, name)
}

func TestListOfDrift(t *testing.T) {
	t.Parallel()
	for _, kind := range datapath.DriftKinds {
		inTable(t, "operations/drift.md", string(kind))
	}
	for _, m := range projections.PlainMaps() {
		inTable(t, "operations/drift.md", m.Name())
	}
}

// checksAreListed compares the checks of varve doctor and of the running agent with their tables.
func (s *stage) checksAreListed() {
	s.Helper()
	var doctor struct{ Checks []string }
	var status struct{ Checks []struct{ Name string } }
	for command, answer := range map[string]any{"varve doctor": &doctor, "varve status --verify": &status} {
		out := s.run(command + " -o json 2>/dev/null")
		if err := json.Unmarshal([]byte(out), answer); err != nil {
			s.Fatalf("%s: %v\n%s", command, err, out)
		}
	}
	if len(doctor.Checks) == 0 || len(status.Checks) == 0 {
		s.Fatalf("doctor has %d checks and status %d, want some", len(doctor.Checks), len(status.Checks))
	}
	for _, name := range doctor.Checks {
		inTable(s, "start/requirements.md", name)
	}
	for _, check := range status.Checks {
		inTable(s, "operations/monitoring.md", check.Name)
	}
}
