package boot

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

func TestBootUnderAnotherName(t *testing.T) {
	binary, err := testbin.Build(t.TempDir())
	must(t, err)
	s := &site{role: role{voters: 1}, binary: binary, dir: t.TempDir()}
	t.Cleanup(func() { s.close(t) })
	s.open(t)

	s.powerOff(t)
	must(t, s.node.Start("--node-name=other"))
	<-s.node.Agent.Ended
	if !strings.Contains(s.node.Agent.Log(), "belongs to another node") {
		t.Error("the agent does not say why it has ended")
	}
	s.wantClosedPort(t)

	s.powerOff(t)
	must(t, s.node.Start("--node-name=")) // the hostname is not the node's name
	s.wantRecovery(t)
}
