// Package keep checks with the real binary that default settings lose no data, and give away no secret.
package keep

import (
	"os"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

type site struct{ *testcluster.Kit }

// quick are the flags of an agent whose containers need no Service and no proxy.
var quick = []string{"--bpf-lb-sock=false", "--dns-proxy=off"}

func newSite(t *testing.T) site {
	t.Helper()
	t.Parallel()
	s := site{testcluster.NewKitOf(t, binary)}
	s.Settings = testcluster.BusyMachine
	return s
}

// fails runs a command that must fail, and say some texts.
func (s site) fails(m *testcluster.Machine, command string, texts ...string) {
	s.Helper()
	out, err := m.Varve(s.Context(), strings.Fields(command)...)
	if err == nil {
		s.Fatalf("varve %s has succeeded: %s", command, out)
	}
	for _, text := range texts {
		if !strings.Contains(out, text) {
			s.Errorf("varve %s: want %q in: %s", command, text, out)
		}
	}
}
