package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// corrections returns the corrections that a machine shows as enabled.
func corrections(ctx context.Context, m *testcluster.Machine, args ...string) ([]fsm.Correction, error) {
	out, err := m.Change(ctx, append([]string{"cluster", "corrections"}, args...)...)
	var enabled []fsm.Correction
	for line := range strings.Lines(out) {
		for _, x := range fsm.Corrections() {
			if strings.HasPrefix(line, x.String()+" ") && !strings.Contains(line, "not yet") {
				enabled = append(enabled, x)
			}
		}
	}
	return enabled, err
}

// corrected waits until a machine has exactly these corrections.
func (w *testCluster) corrected(m *testcluster.Machine, want ...fsm.Correction) {
	w.Helper()
	w.Eventually(fmt.Sprint(m.Name, " has the corrections ", want), func(ctx context.Context) error {
		got, err := corrections(ctx, m)
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("it has %v", got)
		}
		return err
	})
}

// A node that knows only some corrections holds back only the others.
func TestCorrectionsWaitForEveryNode(t *testing.T) {
	t.Parallel()
	none := testbin.Release(t, "1d09b2af") // it knows no correction
	some := testbin.BuildOlder(t, "v0.9.0", "varve.event.v1.Corrections.service_addresses")
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	n1.Binary, n2.Binary = none, none
	w.Start(n1)
	w.Start(n2, w.invitation()...)

	w.restartWith("", n1)
	w.equal()
	w.corrected(n1)
	w.restartWith(some, n2)
	released := fsm.Corrections()[:fsm.CorrectionPoolsAroundNodes] // newer ones wait for the finish of the upgrade
	w.corrected(n1, slices.DeleteFunc(slices.Clone(released), func(x fsm.Correction) bool { return x == fsm.CorrectionServiceAddresses })...)
	w.equal()
	w.restartWith("", n2)
	w.corrected(n2, released...)
	w.equal()
	if got, err := corrections(t.Context(), n2, "--at", "1"); err != nil || len(got) != 0 {
		t.Errorf("revision 1 has the corrections %v: %v", got, err)
	}
}
