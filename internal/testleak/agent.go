package testleak

import (
	"context"
	"testing"

	"github.com/varve-net/varve/internal/testwait"
)

// agentLasting are the goroutines of an agent that belong to its process, and not to its parts.
var agentLasting = []string{
	"main.main",
	"os/signal.loop",
	"os/signal.NotifyContext.func1",
	"github.com/varve-net/varve/internal/child.Keeper.start.func1", // it reaps the DNS proxy or the BGP speaker when that ends
}

// Agent notes what the parts of a running agent hold. The result waits until these parts have started again, and fails
// the test if they leave something behind.
func Agent(t testing.TB, pid int, socket string) (restarted func()) {
	t.Helper()
	var old *Snapshot
	testwait.Until(t, "a snapshot of the agent", func(ctx context.Context) (err error) {
		old, err = Process{Pid: pid, Socket: socket, Lasting: agentLasting}.Snapshot(ctx)
		return err
	})
	return func() {
		t.Helper()
		testwait.Within(t, testwait.Patience, "the agent's old parts leave nothing behind", old.Left)
	}
}
