// Package settings tests the real agent on hosts whose settings other programs have chosen. test/matrix has
// the traffic on such hosts; these tests have what the agent changes, refuses and says.
package settings

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// patience is how long a step may take on a busy machine.
const patience = 3 * time.Minute

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// host is a machine with an agent.
type host struct {
	*testcluster.Machine
	kit *testcluster.Kit
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newHosts returns two machines on a switch.
func newHosts(t *testing.T) (first, second host) {
	k := testcluster.NewKitOf(t, binary)
	k.Patience = patience
	k.Settings = "bpf-lb-sock: false\n"
	return host{k.AddMachine("first"), k}, host{k.AddMachine("second"), k}
}

func (h host) sh(script string) string {
	h.kit.Helper()
	return h.kit.Sh(h.NS, script)
}

// start starts the agent, and returns an error if it ends instead of getting ready.
func (h host) start(args ...string) error {
	ctx, cancel := context.WithTimeout(h.kit.Context(), patience)
	defer cancel()
	h.kit.Must(h.Start(args...))
	_, err := h.Ready(ctx)
	return err
}

// join starts the agent as a node of another host's cluster.
func (h host) join(other host) {
	h.kit.Helper()
	h.kit.Start(h.Machine, h.kit.Invitation(other.Machine)...)
}

// await waits until a script succeeds.
func (h host) await(script string) {
	h.kit.Helper()
	h.kit.Eventually(script, func(ctx context.Context) error {
		_, err := h.NS.Output(ctx, "sh", "-ec", script)
		return err
	})
}

// awaitFailure waits until `varve status` fails and says this.
func (h host) awaitFailure(want string) {
	h.kit.Helper()
	h.kit.Eventually("a status with "+want, func(ctx context.Context) error {
		if out, err := h.Varve(ctx, "status", "-o", "wide"); err == nil || !strings.Contains(out+err.Error(), want) {
			return fmt.Errorf("the status is:\n%s", out)
		}
		return nil
	})
}
