package cluster

import (
	"os"
	"path/filepath"
	"testing"
)

// `varve cleanup --delete-state` must know every file that an agent and its proxy write, and remove nothing else.
func TestCleanupRemovesOnlyItsOwn(t *testing.T) {
	t.Parallel()
	w := found(t, "--snapshot-threshold", "1")
	n2 := w.machine("n2")
	w.Start(n2)
	n2.Agent.Kill()
	w.Start(n2, w.invitation("--worker")...) // which moves its old log aside
	w.apply(w.nodes[0], "web")
	for _, m := range w.nodes {
		m.Agent.Kill()
		pins := filepath.Join(m.Dir, "bpf")
		others := filepath.Join(pins, "another-program")
		w.Must(os.Mkdir(others, 0o700))
		said := w.Varve(m, "cleanup", "--yes", "--delete-state", "--config",
			filepath.Join(m.Dir, "agent.yaml"), "--state-dir", m.State(), "--bpf-root", pins,
			"--cni-conf-dir", t.TempDir(), "--cni-bin-dir", t.TempDir())
		if _, err := os.Stat(m.State()); err == nil {
			t.Errorf("%s still has its state directory:\n%s", m.Name, said)
		}
		if _, err := os.Stat(others); err != nil {
			t.Errorf("%s has lost the pins of another program: %v", m.Name, err)
		}
	}
}
