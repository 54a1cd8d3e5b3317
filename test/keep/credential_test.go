package keep

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyARenewalReplacesACredential(t *testing.T) {
	s := newSite(t)
	m, dir := s.AddMachine("n1"), t.TempDir()
	s.Start(m, quick...)
	anna, bob, open := filepath.Join(dir, "anna.pem"), filepath.Join(dir, "bob.pem"), filepath.Join(dir, "open.pem")
	s.Varve(m, "certificate", "create", "anna", "-o", anna)
	s.Varve(m, "certificate", "create", "bob", "-o", bob)
	s.fails(m, "certificate renew anna -o "+bob, "--force")

	s.Must(os.WriteFile(open, nil, 0o644))
	s.Varve(m, "certificate", "renew", "anna", "-o", open)
	if info, err := os.Stat(open); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the new key is in %v: %v", info, err)
	}

	add := func(file string) error {
		_, err := m.NS.Output(t.Context(), "env", "XDG_CONFIG_HOME="+dir, s.Binary,
			"context", "add", "prod", "--server", m.Addr.String(), "--credential", file)
		return err
	}
	s.Must(add(anna), add(open))
	if add(bob) == nil {
		t.Error("bob's credential has replaced anna's")
	}
}
