package cluster

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// setClocks sets the clocks of all agents, and waits until each has a certificate that is valid by its clock.
func (w *testCluster) setClocks(ahead time.Duration) {
	w.Helper()
	for _, m := range w.nodes {
		w.Must(m.SetClock(ahead))
	}
	for _, m := range w.nodes {
		w.certificateValid(m, ahead)
	}
}

func (w *testCluster) certificateValid(m *testcluster.Machine, ahead time.Duration) {
	w.Helper()
	w.Eventually("a valid certificate for "+m.Name, func(context.Context) error {
		c, err := trust.Open(m.Credentials())
		if err != nil {
			return err
		}
		if leaf, now := c.Certificate(), time.Now().Add(ahead); now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
			return fmt.Errorf("it is valid from %s to %s", leaf.NotBefore, leaf.NotAfter)
		}
		return nil
	})
}

// All clocks show 1970, then a year too much, and are right after a restart. The cluster needs nobody's help.
func TestWrongClocksArePutRight(t *testing.T) {
	t.Parallel()
	if runtime.GOARCH != "amd64" {
		t.Skip("the test can set an agent's clock only on amd64")
	}
	w := found(t)
	n1, n2 := w.nodes[0], w.join("n2")
	w.join("n3")
	w.voters(3)
	w.Varve(n1, "certificate", "create", "anna", "--role", "reader", "-o", n1.Dir+"/anna.pem")
	w.setClocks(time.Hour - time.Since(time.Unix(0, 0)))
	w.apply(n2, "behind")
	between := time.Now().Format(time.RFC3339Nano)
	w.setClocks(365 * 24 * time.Hour)
	w.voters(3)
	w.apply(n2, "ahead")
	for _, m := range w.nodes {
		m.Agent.Stop()
	}
	for _, m := range w.nodes {
		w.Must(m.Restart())
	}
	w.voters(3) // without problems, so no clock is behind the log's time
	for _, m := range w.nodes {
		w.certificateValid(m, 0)
	}
	w.invitation()
	w.apply(n2, "corrected")
	w.equal()
	if list := w.Varve(n1, "certificate", "list"); !strings.Contains(list, "anna") {
		t.Errorf("a certificate that has not expired is gone:\n%s", list)
	}
	w.Varve(n1, "policy", "get", "corrected", "--at", "-0s")
	for _, source := range [][]string{nil, {"--log", n1.State()}} {
		_, err := n1.Varve(t.Context(), append([]string{"policy", "list", "--at", between}, source...)...)
		if err == nil || !strings.Contains(err.Error(), "a clock was wrong") {
			t.Errorf("%v: a time in doubt gives %v", source, err)
		}
	}
	w.Varve(n1, "log", "verify")
}
