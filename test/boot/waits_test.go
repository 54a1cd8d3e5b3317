package boot

import (
	"os"
	"path/filepath"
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

	must(t, s.node.Start("--state-dir", t.TempDir())) // as if its disk were not mounted
	s.wantStatusNames(t, "The kernel still enforces")
	s.wantClosedPort(t)

	s.powerOff(t)
	must(t, s.node.Start("--node-name=")) // the hostname is not the node's name
	s.wantRecovery(t)
}

// After a power loss, the file heads does not know the last revisions.
func TestAWorkerWithoutItsLastEventsAndItsVoter(t *testing.T) {
	binary, err := testbin.Build(t.TempDir())
	must(t, err)
	s := &site{role: worker, binary: binary, dir: t.TempDir()}
	t.Cleanup(func() { s.close(t) })
	s.open(t)
	s.powerOff(t)
	s.founder.Agent.Stop()
	must(t, os.Remove(filepath.Join(s.node.State(), "heads")))
	segments, err := filepath.Glob(filepath.Join(s.node.State(), "log", "history", "*.history"))
	must(t, err)
	for _, path := range segments {
		must(t, os.Truncate(path, 0))
	}
	must(t, s.node.Start())
	s.wantStatusNames(t, "no state can be read")
	must(t, s.founder.Start("--dns-proxy=off"))
	s.wantRecovery(t)
}
