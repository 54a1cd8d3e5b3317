package docs

import (
	"path/filepath"
	"testing"
)

func TestCallingFromElsewhere(t *testing.T) {
	s := newStage(t)
	t.Setenv("XDG_CONFIG_HOME", filepath.Join(s.dir, "config"))
	hold(t, "operations/remote-access.md", s.play(read(t, "operations/remote-access.md"), map[string]func(*stage){"agent": (*stage).startReachable}))
}

// startReachable starts an agent that has the address 192.0.2.1.
func (s *stage) startReachable() {
	s.Exec(s.node, "ip", "address", "add", "192.0.2.1/32", "dev", "lo")
	s.start()
}
