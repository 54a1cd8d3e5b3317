package cli

import (
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

func TestAnUnreadableLogIsNotMissing(t *testing.T) {
	t.Parallel()
	from := &stateDir{t: t, path: filepath.Join(t.TempDir(), "node")}
	from.grow(1)
	to := filepath.Join(t.TempDir(), "backup")
	if code, said := runVarve(t, "log", "backup", "--log", from.path, to); code != exit.Yes {
		t.Fatal(said)
	}
	if err := os.Rename(filepath.Join(to, "log", "history"), filepath.Join(to, "history")); err != nil {
		t.Fatal(err)
	}
	unreadable := filepath.Join(to, "log")
	if err := errors.Join(os.RemoveAll(unreadable), os.Symlink("log", unreadable)); err != nil { // even root cannot read it
		t.Fatal(err)
	}
	if code, said := runVarve(t, "log", "verify", "--log", to); code == exit.Yes || !strings.Contains(said, unreadable+":") {
		t.Errorf("exit code %d: %s", code, said)
	}
}

// An agent that waits for its cluster answers each call with an error, and may hold no pins.
func TestCleanupRefusesBesideAnAgentWithoutStatus(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	socket := filepath.Join(dir, "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.NotFoundHandler()}
	go server.Serve(l)
	defer server.Close()
	got := varve(t, &fakeAgent{socket: socket}, "", "cleanup", "--dry-run", "--delete-state", "--state-dir", dir,
		"--bpf-root", filepath.Join(dir, "bpf"), "--cni-conf-dir", dir, "--cni-bin-dir", dir)
	if got.code != exit.No || !strings.Contains(got.stderr, "stop it first") {
		t.Errorf("got %+v", got)
	}
}
