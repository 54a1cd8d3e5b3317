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
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// patience is how long a step may take on a busy machine.
const patience = 3 * time.Minute

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// host is a machine with an agent.
type host struct {
	*testcluster.Machine
	t *testing.T
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newHosts returns two machines on a switch.
func newHosts(t *testing.T) (first, second host) {
	c, err := testcluster.New(binary, t.TempDir(), "settings")
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	c.Settings = "bpf-lb-sock: false\n"
	first.t, second.t = t, t
	first.Machine, err = c.Add("first")
	must(t, err)
	second.Machine, err = c.Add("second")
	must(t, err)
	return first, second
}

func (h host) sh(script string) string {
	h.t.Helper()
	out, err := h.NS.Output(h.t.Context(), "sh", "-ec", script)
	must(h.t, err)
	return out
}

func (h host) varve(args ...string) string {
	h.t.Helper()
	out, err := h.Varve(h.t.Context(), args...)
	must(h.t, err)
	return out
}

// start starts the agent, and returns an error if it ends instead of getting ready.
func (h host) start(args ...string) error {
	ctx, cancel := context.WithTimeout(h.t.Context(), patience)
	defer cancel()
	must(h.t, h.Start(args...))
	_, err := h.Ready(ctx)
	return err
}

// join starts the agent as a node of another host's cluster.
func (h host) join(other host) {
	h.t.Helper()
	must(h.t, h.start(strings.Fields(other.varve("token", "create"))[2:]...))
}

// await waits until a script succeeds.
func (h host) await(script string) {
	h.t.Helper()
	testwait.Within(h.t, patience, script, func(ctx context.Context) error {
		_, err := h.NS.Output(ctx, "sh", "-ec", script)
		return err
	})
}

// awaitFailure waits until `varve status` fails and says this.
func (h host) awaitFailure(want string) {
	h.t.Helper()
	testwait.Within(h.t, patience, "a status with "+want, func(ctx context.Context) error {
		if out, err := h.Varve(ctx, "status"); err == nil || !strings.Contains(out+err.Error(), want) {
			return fmt.Errorf("the status is:\n%s", out)
		}
		return nil
	})
}
