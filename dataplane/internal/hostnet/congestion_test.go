package hostnet

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/dataplane/internal/netspace"
)

func TestMissingCongestionControlIsNamed(t *testing.T) {
	w := newHost(t)
	err := explainCongestionControl("enable-bbr", "none", w.ns.Do(netspace.Want(congestionControl, "none").Set))
	if err == nil || !strings.Contains(err.Error(), "module tcp_none") {
		t.Errorf("without the module: %v", err)
	}
}
