package cluster

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/x/durable"
)

// A join breaks at each file that it writes. The same line then works, but not for another machine.
func TestJoinAgain(t *testing.T) {
	t.Parallel()
	w := found(t)
	line := w.invitation()
	n2, other := w.machine("n2"), w.machine("other")
	for _, name := range []string{member.JoinSeedFile, member.CredentialsFile, member.VotersFile, cluster.IdentityFile} {
		obstacle := filepath.Join(n2.State(), name+durable.Unfinished)
		w.Must(os.MkdirAll(obstacle, 0o750))
		w.refused(n2, obstacle, line...)
		w.Must(os.Remove(obstacle))
	}
	w.refused(other, "node n2 has used this one", append([]string{"--node-name", "n2"}, line...)...)

	// Without the line, the machine is a cluster of its own. It can still finish the join.
	w.Start(n2)
	w.Varve(n2, "namespace", "apply", "alone")
	n2.Agent.Kill()
	w.Start(n2, line...)
	w.apply(n2, "web")
	w.equal()
	if _, err := os.Stat(filepath.Join(n2.State(), member.JoinSeedFile)); err == nil {
		t.Error("the secret stays after the join")
	}
}
