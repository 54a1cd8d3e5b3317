//go:build linux

package doctor

import (
	"os"
	"testing"

	"github.com/varve-net/varve/verdict/finding"
)

func TestACheckThatCannotLookIsAGap(t *testing.T) {
	t.Parallel()
	finds := func(s Severity) check {
		return check{"finds", func() ([]Finding, error) { return []Finding{{Severity: s}}, nil }}
	}
	blind := check{"blind", func() ([]Finding, error) { return nil, os.ErrPermission }}
	for want, checks := range map[int][]check{
		finding.ExitWell:      {finds(Warning)},
		finding.ExitUndecided: {finds(Warning), blind},
		finding.ExitBroken:    {finds(Fault), blind},
	} {
		if got := runChecks(checks).Answer().ExitCode(); got != want {
			t.Errorf("the exit code is %d, want %d", got, want)
		}
	}
}
