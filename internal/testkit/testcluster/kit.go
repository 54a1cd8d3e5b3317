package testcluster

import (
	"context"
	"os"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/demo"
	"github.com/varve-net/varve/internal/testkit/testbin"
)

// Kit is the cluster of a test. A suite embeds it, and adds its own topology. Its links behave like wires: see
// [testns.LikeNIC].
type Kit struct {
	Test
	*Cluster

	Dir    string // has a folder for each machine
	Binary string // the varve of all machines that have none of their own
}

// NewKit makes a cluster without machines, for the binary of this source. If the test fails, it prints the log of
// each machine's last agent.
func NewKit(t testing.TB) *Kit {
	t.Helper()
	binary, err := testbin.Build(t.TempDir())
	Test{TB: t}.Must(err)
	return NewKitOf(t, binary)
}

// NewKitOf is [NewKit] for a binary that exists.
func NewKitOf(t testing.TB, binary string) *Kit {
	t.Helper()
	k := &Kit{Test: Test{TB: t}, Binary: binary}
	var err error
	k.Dir, err = os.MkdirTemp("", "varve-") // t.TempDir is too long for the paths of sockets
	k.Must(err)
	k.closeAtEnd(func() error { return os.RemoveAll(k.Dir) })
	k.Cluster, err = New(binary, k.Dir, "t")
	k.Must(err)
	k.wires = true
	k.closeAtEnd(k.Close)
	t.Cleanup(func() {
		for _, m := range k.machines {
			if t.Failed() && m.Agent != nil {
				t.Logf("the agent of %s:\n%s", m.Name, m.Agent.Log())
			}
		}
	})
	return k
}

// AddMachine adds a machine. The first has the address 192.0.2.1, the second 192.0.2.2, and so on.
func (k *Kit) AddMachine(name string) *Machine {
	k.Helper()
	m, err := k.Add(name)
	k.Must(err)
	return m
}

// AddUnwired adds a machine that has only its loopback interface. The test connects it.
func (k *Kit) AddUnwired(name string) *Machine {
	k.Helper()
	m := k.AddMachine(name)
	k.IP(m.NS, "link delete "+demo.LANUplink)
	return m
}

// Start starts the agent of a machine, and waits until it is ready.
func (k *Kit) Start(m *Machine, flags ...string) {
	k.Helper()
	k.Must(m.Start(flags...))
	k.Ready(m)
}

// Restart starts the agent of a machine with the flags of its last start, and waits until it is ready.
func (k *Kit) Restart(m *Machine) {
	k.Helper()
	k.Must(m.Restart())
	k.Ready(m)
}

// Ready waits until the newest revision of a machine is in force.
func (k *Kit) Ready(m *Machine) *varvev1.StatusResponse {
	k.Helper()
	ctx, cancel := context.WithTimeout(k.Context(), k.patience())
	defer cancel()
	status, err := m.Ready(ctx)
	k.Must(err)
	return status
}
