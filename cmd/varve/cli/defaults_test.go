package cli

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// cloneOf returns a working tree with some files, whose origin has a URL.
func cloneOf(t *testing.T, remote string, files map[string]string) string {
	t.Helper()
	dir := folderWith(t, files)
	commitAll(t, dir)
	must(t, exec.CommandContext(t.Context(), "git", "-C", dir, "remote", "add", "origin", remote).Run())
	return dir
}

func TestPruneDeletesOnlyWhatItsSourceHasApplied(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	one := func(name string) map[string]string { return map[string]string{name + ".yaml": closedIn("", name)} }
	security := cloneOf(t, "https://ci:password@git.example.org/org/security.git", one("db"))
	s.want(exit.Yes, "apply --prune "+security, "set git.example.org/org/security,")
	s.want(exit.Yes, "apply --prune "+cloneOf(t, "https://git.example.org/org/shop.git", one("web")), ": 1 created;")
	s.want(exit.Yes, "apply --prune "+folderWith(t, one("a")), ": 1 created;")
	s.want(exit.Yes, "apply --prune "+folderWith(t, one("b")), ": 1 created;")
	s.want(exit.Yes, "apply --prune -n bank "+security, ": 1 created;")

	for i, remote := range []string{"../up.git", "../up.git", "ssh://git.example.org:2201/net", "ssh://git.example.org:2202/net"} {
		top := cloneOf(t, remote, one(fmt.Sprint("p", i)))
		moved := filepath.Join(t.TempDir(), "clone") // beside another "up.git"
		must(t, os.Rename(top, moved))
		s.want(exit.Yes, "apply --prune "+moved, ": 1 created;")
	}
	for _, name := range []string{"first", "second"} {
		top := cloneOf(t, "https://git.example.org/org/generated", map[string]string{".gitignore": "out", "out/a.yaml": closedIn("", name)})
		s.want(exit.Yes, "apply --prune "+filepath.Join(top, "out"), ": 1 created;")
	}

	// A file of the folder is a part of the same source, and so is another clone.
	writeFiles(t, security, one("cache"))
	s.want(exit.Yes, "apply "+filepath.Join(security, "cache.yaml"))
	s.want(exit.Yes, "apply --prune "+security)
	s.want(exit.Yes, "apply --prune "+cloneOf(t, "git@git.example.org:org/security", one("queue")),
		"policy/np/default/db deleted", "policy/np/default/cache deleted", "1 created, 2 deleted;")

	s.want(exit.Usage, "apply --prune "+security+" "+folderWith(t, one("c")), "--set")
	if got := s.run(closedIn("", "d"), "apply", "--prune", "-"); got.code != exit.Usage {
		t.Errorf("a prune from standard input: %+v", got)
	}
}

func TestPruneAsksAboutTheDefaultSet(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	dir := folderWith(t, map[string]string{"a.yaml": closedIn("", "a")})
	s.want(exit.Yes, "apply --set default "+dir+" "+folderWith(t, map[string]string{"b.yaml": closedIn("", "b")}))
	s.want(exit.No, "apply --prune "+dir, "policy/np/default/b", "--set default", "--take-over")
	s.want(exit.Yes, "apply --prune --take-over "+dir, ": 1 unchanged;")
	s.want(exit.Yes, "apply --prune "+dir, "nothing was recorded")
}

func TestNoCommandLeavesOutManifestsUnasked(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	dir := folderWith(t, map[string]string{"a.yaml": closedIn("", "a"), "shop/b.yaml": closedIn("", "b"), "docs/README.md": "text"})
	for _, command := range []string{"policy apply", "policy validate", "policy delete -f", "service apply"} {
		s.want(exit.Usage, command+" "+dir, "shop", "--recursive to read", "--recursive=false")
	}
	s.want(exit.Yes, "policy apply --recursive=false "+dir, "default/a created")
	s.want(exit.Yes, "policy apply -R "+dir, "default/b created")
	must(t, os.RemoveAll(filepath.Join(dir, "shop")))
	s.want(exit.Yes, "policy apply "+dir)
	writeFiles(t, dir, map[string]string{"c.YAML": closedIn("", "c")})
	s.want(exit.Usage, "policy apply "+dir, "c.YAML")
	s.want(exit.No, "apply "+dir, "c.YAML")
}

func TestARestoreLeavesOutNothingUnasked(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	web := serviceWith("web", "", "selector: {app: web}, ports: [{port: 80}]")
	s.want(exit.Yes, "apply "+folderWith(t, map[string]string{"all.yaml": web + closedIn("shop", "a")}))
	file := filepath.Join(t.TempDir(), "snapshot")
	s.want(exit.Yes, "snapshot save -f "+file)
	s.want(exit.Yes, "service delete shop/web")
	s.want(exit.Yes, "policy delete shop/a")
	before := s.log.View().Revision()
	s.want(exit.No, "snapshot restore "+file, "service/shop/web", "--all", "--only namespace,policy")
	if s.log.View().Revision() != before {
		t.Error("the refused restore has changed the log")
	}
	s.want(exit.Yes, "snapshot restore --only namespace,policy "+file, "policy/np/shop/a", "left out")
	s.want(exit.Yes, "snapshot restore --all "+file, "service/shop/web")
}

func TestARetryOfAnUnchangedApplyUndoesNothing(t *testing.T) {
	t.Parallel()
	service := func(port string) string {
		return serviceWith("web", "", "selector: {app: web}, ports: [{port: "+port+"}]")
	}
	policy := closedIn("shop", "a")
	later := strings.Replace(policy, "name: a", "labels: {later: x}, name: a", 1)
	for command, texts := range map[string][2]string{
		"apply": {policy, later}, "policy apply": {policy, later}, "service apply": {service("80"), service("81")},
	} {
		s := startRealServer(t)
		job, other := folderWith(t, map[string]string{"a.yaml": texts[0]}), folderWith(t, map[string]string{"a.yaml": texts[1]})
		s.want(exit.Yes, command+" "+job)
		first := s.want(exit.Yes, command+" --request-id job "+job, "unchanged")
		s.want(exit.Yes, command+" "+other, "configured")
		before := s.log.View().Revision()
		if again := s.want(exit.Yes, command+" --request-id job "+job); again.stdout != first.stdout {
			t.Errorf("%s: the retry prints\n%s, want\n%s", command, again.stdout, first.stdout)
		}
		s.want(exit.No, command+" --request-id job "+other, "conflict")
		if s.log.View().Revision() != before {
			t.Errorf("%s: a retry has changed the log", command)
		}
	}
}

func TestARetryOfAnIdleDeletionDeletesNothing(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"shop/a", "np/shop/a"} {
		s := startRealServer(t)
		deletion := "policy delete --ignore-not-found --request-id job " + name
		s.want(exit.Yes, deletion)
		s.want(exit.Yes, "apply "+folderWith(t, map[string]string{"a.yaml": closedIn("shop", "a")}))
		s.want(exit.Yes, deletion)
		s.want(exit.Usage, deletion+" shop/b", "single policy")
		s.want(exit.Yes, "policy get shop/a")
	}
}

func TestNoCommandReplacesAFileUnasked(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	for _, command := range []string{"snapshot save -f", "log export -f", "log export --format json -f", "bugtool -f"} {
		dir := t.TempDir()
		path, stays := filepath.Join(dir, "file"), plant(t, dir, "file")
		s.want(exit.No, command+" "+path, "exists", "--force")
		stays()
		if !strings.HasPrefix(command, "bugtool") { // that needs a kernel
			s.want(exit.Yes, command+" "+path+" --force")
			if now, err := os.ReadFile(path); err != nil || bytes.Equal(now, []byte(precious)) {
				t.Errorf("%s --force has kept the file: %v", command, err)
			}
		}
	}
	dir := t.TempDir()
	stays := plant(t, dir, "anna.pem")
	s.want(exit.No, "certificate create anna -o "+filepath.Join(dir, "anna.pem"), "exists", "--force")
	stays()

	installed := strings.Fields(s.want(exit.Yes, "monitoring install "+dir).stdout)
	s.want(exit.Yes, "monitoring install "+dir)
	edited, err := filepath.Rel(dir, slices.Max(installed))
	must(t, err)
	stays = plant(t, dir, edited)
	s.want(exit.No, "monitoring install "+dir, edited, "--force")
	stays()
}
