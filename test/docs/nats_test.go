package docs

import (
	"os"
	"path/filepath"
	"testing"
)

func TestFollowingWithNATSClients(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	modules, err := filepath.Abs("../../.bin/natsjs/node_modules")
	if err == nil {
		_, err = os.Stat(modules)
	}
	if err != nil {
		t.Fatalf("%v; `make test` installs nats.js", err)
	}
	s.Must(os.Symlink(modules, filepath.Join(s.dir, "node_modules")))
	hold(t, "log/nats.md", s.play(read(t, "log/nats.md"), map[string]func(*stage){"agent": (*stage).startReachable}))
}
