//go:build guest

package cluster

import (
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

func TestIPsecDirectServerReturn(t *testing.T) { //nolint:paralleltest // emulated machines are slow
	w := newTestCluster(t)
	newSite(w, func(m *testcluster.Machine) []string {
		return append(w.keyFile(m, 1), dsr, "--enable-encryption-strict-mode")
	}).returnsDirectly(5)
}
