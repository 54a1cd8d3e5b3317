package keep

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

func TestWhatATokenAdmits(t *testing.T) {
	s := newSite(t)
	first := s.AddMachine("n1")
	s.Start(first, quick...)
	join := func(name string, line []string) *testcluster.Machine {
		m := s.AddMachine(name)
		s.Must(m.Start(slices.Concat(line, quick)...))
		return m
	}
	plain := strings.Fields(s.Varve(first, "token", "create"))[2:]
	workers := []*testcluster.Machine{join("w1", plain), join("w2", plain)}
	once := s.Invitation(first, "--voter")
	s.Ready(join("v1", once))
	late := join("late", once)
	s.Eventually("the refusal", func(context.Context) error {
		if said := late.Agent.Log(); !strings.Contains(said, "works once, and node v1 has used this one") {
			return errors.New(said)
		}
		return nil
	})
	s.Ready(workers[0])
	s.Ready(workers[1])
	s.Prints(first, "token list", "used by v1", "workers")
	s.Varve(first, "token", "revoke", plain[3])
	if list := s.Varve(first, "token", "list"); strings.Contains(list, "workers") {
		t.Errorf("the token is still valid:\n%s", list)
	}
	join("v2", s.Invitation(first, "--voter"))
	s.Prints(first, "cluster status", "3 voters")
	for _, m := range workers {
		s.fails(m, "namespace apply shop", "never votes")
		if _, err := os.Stat(filepath.Join(m.State(), "authority.pem")); err == nil {
			t.Errorf("%s has the CA's key", m.Name)
		}
	}
}
