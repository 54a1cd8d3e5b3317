package hosts

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"strings"
	"testing"
)

// A flag that is given stays as it is, also if it has its default value.
func TestGivenFlagsStay(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, n2 := s.AddMachine("n1"), s.AddMachine("n2")

	other, err := n1.NS.EchoTCP(netip.MustParseAddrPort("0.0.0.0:4747"))
	s.Must(err)
	s.Must(n1.Start("--cluster-address", ":4747"))
	s.Eventually("the end of an agent whose port is in use", func(context.Context) error {
		select {
		case <-n1.Agent.Ended:
			return nil
		default:
			return errors.New("it runs")
		}
	})
	if log := n1.Agent.Log(); !strings.Contains(log, "cluster-address: ") {
		t.Errorf("the agent does not name the flag:\n%s", log)
	}
	s.Must(other.Close())

	cni := t.TempDir()
	s.Start(n1, "--tunnel-port", "8472", "--cni=false", "--cni-chaining-mode", "generic-veth", "--cni-conf-dir", cni, "--cni-bin-dir", cni)
	s.Start(n2, append(s.Invitation(n1, "--worker"), "--tunnel-port", "8472")...)
	a, b := s.pod(n1, "a"), s.pod(n2, "b")
	s.reaches(a.NS, b.addr, 80)
	if files, err := os.ReadDir(cni); err != nil || len(files) > 0 {
		t.Errorf("with --cni=false the agent installed %v (%v)", files, err)
	}
}
