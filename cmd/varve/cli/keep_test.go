package cli

import (
	"context"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/cmd/varve/internal/agentcmd"
	"github.com/varve-net/varve/internal/kit/api/serving"
)

const precious = "precious\n"

// plant writes files of a user into a directory, and returns a function that checks that they are still there.
func plant(t *testing.T, dir string, names ...string) (check func()) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o750))
		must(t, os.WriteFile(path, []byte(precious), 0o600))
	}
	return func() {
		t.Helper()
		for _, name := range names {
			if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || string(got) != precious {
				t.Errorf("the user's file %s has %.40q: %v", name, got, err)
			}
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func succeed(t *testing.T, args ...string) {
	t.Helper()
	if code, said := runVarve(t, args...); code != 0 {
		t.Fatalf("%v: exit code %d: %s", args, code, said)
	}
}

func grownLog(t *testing.T) *stateDir {
	t.Helper()
	s := &stateDir{t: t, path: filepath.Join(t.TempDir(), "node")}
	s.grow(5)
	return s
}

// untilFollowing collects the output of `varve log follow`, and interrupts the command when its copy is open.
type untilFollowing struct {
	said      []byte
	interrupt func()
}

func (u *untilFollowing) Write(p []byte) (int, error) {
	u.said = append(u.said, p...)
	if strings.Contains(string(p), "waiting for new records") {
		u.interrupt()
	}
	return len(p), nil
}

func followOnce(t *testing.T, from *stateDir, dir string) string {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	out := &untilFollowing{interrupt: cancel}
	Run(ctx, []string{"log", "follow", "--log", from.path, dir}, strings.NewReader(""), out, out)
	return string(out.said)
}

func TestFollowKeepsFilesOfUsers(t *testing.T) {
	t.Parallel()
	from := grownLog(t)
	for _, names := range [][]string{
		{"incomplete/todo", "history/notes.txt"},
		{"incomplete", "history/notes.txt"},
		{"incomplete", "history/00000000000000000001.history"},
		{"incomplete"},
	} {
		dir := t.TempDir()
		check := plant(t, dir, names...)
		if said := followOnce(t, from, dir); !strings.Contains(said, "choose another directory") {
			t.Errorf("in a directory with %v: %s", names, said)
		}
		check()
	}

	dir := t.TempDir()
	followOnce(t, from, dir)
	check := plant(t, dir, "incomplete", "history/notes.new")
	if said := followOnce(t, from, dir); !strings.Contains(said, "waiting for new records") {
		t.Errorf("in a complete copy: %s", said)
	}
	check()
}

func TestFollowContinuesAfterACrashAtItsStart(t *testing.T) {
	t.Parallel()
	from := grownLog(t)
	for step, leave := range map[string]func(dir, mark string){
		"before the first record": func(dir, mark string) {
			must(t, os.WriteFile(mark, nil, 0o600))
			must(t, os.WriteFile(filepath.Join(dir, ".incomplete.123.new"), []byte("VARVE"), 0o600))
		},
		"before the identity": func(dir, mark string) {
			followOnce(t, from, dir)
			must(t, os.Remove(filepath.Join(dir, "identity.json")))
			succeed(t, "log", "export", "--log", from.path, "--from", "1", "--to", "1", "-f", mark)
		},
		"after the identity": func(dir, mark string) {
			followOnce(t, from, dir)
			succeed(t, "log", "export", "--log", from.path, "--from", "1", "--to", "1", "-f", mark)
		},
	} {
		dir := t.TempDir()
		leave(dir, filepath.Join(dir, "incomplete"))
		if said := followOnce(t, from, dir); !strings.Contains(said, "waiting for new records") {
			t.Errorf("%s: %s", step, said)
		}
		succeed(t, "log", "verify", "--log", dir)
	}
}

func TestBackupKeepsFilesOfUsers(t *testing.T) {
	t.Parallel()
	from, parent := grownLog(t), t.TempDir()
	dir, link := filepath.Join(parent, "backup"), filepath.Join(parent, "link")
	succeed(t, "log", "backup", "--log", from.path, dir)
	must(t, os.Symlink(dir, link))
	check := plant(t, dir, "SHA256SUMS", "notes/today", "log/README", "log/history/README")
	// A run that was killed after the exchange has left the old backup, with a file of the user.
	plant(t, dir+".varve-partial/backup", "made-by-varve-log-backup", "older")
	for _, to := range []string{dir, link} {
		from.grow(1)
		succeed(t, "log", "backup", "--log", from.path, to)
		check()
	}
	if _, err := os.Stat(filepath.Join(dir, "older")); err != nil {
		t.Error(err)
	}
	if _, err := os.Readlink(link); err != nil {
		t.Error(err)
	}
	succeed(t, "log", "verify", "--log", dir)
}

func TestExportReplacesNoLinkAndNoPipe(t *testing.T) {
	t.Parallel()
	from, dir := grownLog(t), t.TempDir()
	file, link, pipe := filepath.Join(dir, "file"), filepath.Join(dir, "link"), filepath.Join(dir, "pipe")
	must(t, os.WriteFile(file, nil, 0o600))
	must(t, os.Symlink(file, link))
	must(t, unix.Mkfifo(pipe, 0o600))
	reader, err := os.OpenFile(pipe, os.O_RDWR, 0)
	must(t, err)
	defer reader.Close()
	for path, kind := range map[string]fs.FileMode{link: fs.ModeSymlink, pipe: fs.ModeNamedPipe} {
		succeed(t, "log", "export", "--log", from.path, "-f", path)
		if info, err := os.Lstat(path); err != nil || info.Mode().Type() != kind {
			t.Errorf("%s was replaced: %v", path, err)
		}
	}
	succeed(t, "log", "verify", "--log", file)
}

func TestDeleteStateKeepsFilesOfUsers(t *testing.T) {
	t.Parallel()
	s := grownLog(t)
	check := plant(t, s.path, "notes", "log/syslog", "dns/zones/example")
	stay := 0
	for _, l := range agentcmd.LeftoverFiles("", "", s.path, true) {
		if l.Remove == nil {
			stay++
			continue
		}
		must(t, l.Remove())
	}
	check()
	if _, err := os.Stat(filepath.Join(s.path, "log", "history")); stay != 3 || err == nil {
		t.Errorf("%d files are listed as staying, want 3, and the history must be gone", stay)
	}
}

func TestSocketReplacesNoFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	defer plant(t, dir, "varve.yaml")()
	for _, bind := range []func(string, string, string) (net.Listener, error){serving.Bind, serving.Replace} {
		if _, err := bind(filepath.Join(dir, "varve.yaml"), "", ""); err == nil || !strings.Contains(err.Error(), "not a socket") {
			t.Errorf("a socket in the place of a file: %v", err)
		}
	}
}
