package docs

import (
	"os/exec"
	"testing"
)

func TestTheExamplesOfAppend(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	if _, err := exec.LookPath("grpcurl"); err != nil {
		t.Fatalf("%v; `make test` installs it", err)
	}
	hold(t, "log/append-api.md", s.play(read(t, "log/append-api.md"), map[string]func(*stage){"agent": (*stage).start}))
}
