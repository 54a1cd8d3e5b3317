package testbin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/varve-net/varve/internal/x/filelock"
)

// Env is the environment variable with the path of a binary that is already linked. `make test` sets it, and so do
// the machines of test/vm, which have no Go.
const Env = "VARVE_TEST_BINARY"

const module = "github.com/varve-net/varve"

// Build puts the binary into a directory as "varve", and returns its path. All tests share one linked file: the one
// that Env names, or else .bin/test/varve in the repository, which is linked again only if the source has changed.
func Build(dir string) (string, error) {
	binary := filepath.Join(dir, "varve")
	if linked := os.Getenv(Env); linked != "" {
		return binary, place(linked, binary)
	}
	return binary, link("varve", "varve", "", binary)
}

// BuildSpeaker puts the program varve-bgp into a directory, where the binary of [Build] finds it.
func BuildSpeaker(dir string) (string, error) {
	const name = "varve-bgp"
	binary := filepath.Join(dir, name)
	if linked := os.Getenv(Env); linked != "" {
		return binary, place(filepath.Join(filepath.Dir(linked), name), binary)
	}
	return binary, link(name, name, "", binary)
}

// BuildOlder builds a binary like that of an older version, which does not know a field of events.
func BuildOlder(t testing.TB, version, newField string) string {
	t.Helper()
	return buildVersion(t, version, "log.newer="+newField)
}

// BuildNewer builds a binary like that of a later release, in which a field such as "Event.note" is new.
func BuildNewer(t testing.TB, version, newField string) string {
	t.Helper()
	return buildVersion(t, version, "cluster/upgrade.alsoNew="+newField)
}

// buildVersion links a binary with a version, and sets one more variable.
func buildVersion(t testing.TB, version, assignment string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "varve")
	ldflags := fmt.Sprintf("-X %s/internal/x/version.version=%s -X %[1]s/%[3]s", module, version, assignment)
	if err := link("varve", "varve-"+version, ldflags, binary); err != nil {
		t.Fatal(err)
	}
	printed, err := exec.CommandContext(t.Context(), binary, "version").Output()
	if err != nil || !strings.Contains(string(printed), version) { // the linker ignores -X for a name that does not exist
		t.Fatalf("the binary of version %s prints %q: %v", version, printed, err)
	}
	return binary
}

// linkedDir returns the folder for the shared binaries.
var linkedDir = sync.OnceValues(func() (string, error) {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", module).Output()
	if err != nil {
		return "", fmt.Errorf("go list -m %s: %w", module, err)
	}
	dir := filepath.Join(strings.TrimSpace(string(root)), ".bin", "test")
	return dir, os.MkdirAll(dir, 0o755)
})

// link brings the shared binary of a command, which has this name, up to date, and places it at a path. Tests of several packages may
// call it at the same time.
func link(command, name, ldflags, path string) error {
	dir, err := linkedDir()
	if err != nil {
		return err
	}
	lock, err := awaitLock(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	// The Makefile has the same flags. The binary does not include the commit, so that its version is the same in
	// every checkout. It keeps its symbols, which testcluster needs to set its clock.
	linked := filepath.Join(dir, name)
	build := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-ldflags",
		strings.TrimSpace("-w "+ldflags), "-o", linked, module+"/cmd/"+command)
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build: %w\n%s", err, out)
	}
	return place(linked, path)
}

// awaitLock waits until this process has the lock of a directory. Closing the file releases it.
func awaitLock(dir string) (*os.File, error) {
	lock, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := filelock.Wait(context.Background(), lock); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", dir, err), lock.Close())
	}
	return lock, nil
}

// place makes a hard link to a program, or a copy if the path is in another file system.
func place(program, path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if os.Link(program, path) == nil {
		return nil
	}
	from, err := os.Open(program)
	if err != nil {
		return err
	}
	defer from.Close()
	// A child that another test starts now would inherit the open file, and the copy could not run: ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	to, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return errors.Join(err, to.Close())
}
