//go:build linux

package networking

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/varve-net/varve/dataplane/netfilter"
)

func TestALimitTakesEffectIfItCutsNothing(t *testing.T) {
	const transit, openings = netfilter.LimitTransit, netfilter.LimitOpenings
	now, state := time.Unix(1e9, 0), fullTrial()
	backup := map[netfilter.Limits]sightings{transit: {{Chain: "backup"}: now}}
	for _, step := range []struct {
		name string
		findings
		want netfilter.Limits
	}{
		{"the firewall may still come", findings{now: now, enough: true, booting: true}, transit | openings | netfilter.LimitClients},
		{"a limit makes no difference", findings{now: now, applies: transit | openings}, transit | openings},
		{"one would cut", findings{now: now, applies: transit | openings, cut: backup, enough: true}, transit},
		{"a month later", findings{now: now.Add(31 * 24 * time.Hour), applies: transit, enough: true}, transit},
		{"the connection is gone", findings{now: now.Add(keptFor), applies: transit, enough: true}, 0},
		{"no limit comes back", findings{now: now, applies: transit, cut: backup}, 0},
	} {
		state = state.next(step.findings)
		if state.bits() != step.want {
			t.Errorf("%s: the limits %03b wait, want %03b", step.name, state.bits(), step.want)
		}
	}
}

func TestOnlyAnUpgradedNodeHasATrial(t *testing.T) {
	path := filepath.Join(t.TempDir(), TrialFile)
	wantWaiting := func(when string, ofLastRelease bool, want int) {
		t.Helper()
		got, _ := readTrial(path, ofLastRelease)
		if len(got) != want {
			t.Errorf("%s: %v waits, want %d limits", when, got, want)
		}
	}
	wantWaiting("a new node", false, 0)
	wantWaiting("after the last release", true, len(limits))
	if err := (trial{"forwarding": nil}).save(path); err != nil {
		t.Fatal(err)
	}
	wantWaiting("after a restart", false, 1)
	if err := os.WriteFile(path, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	wantWaiting("with a damaged file", false, len(limits))
}
