package docs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// The blocks of the section have the commands, their output, a question, the way to default deny, and the commands that clean up.
var tourRE = regexp.MustCompile("(?s)# A quick tour\n.*?```sh\n(.*?)```.*?```\n(.*?)```.*?```sh\n(.*?)```.*?```sh\n(.*?)```.*?```sh\n(.*?)```")

// TestTheQuickTour runs the commands of the tour in one shell, like a reader who pastes all of them. The
// machine has an installed agent, which must notice nothing.
func TestTheQuickTour(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	const tour, readme = "start/tour.md", "../README.md"
	text := []byte(read(t, tour))
	at := tourRE.FindSubmatchIndex(text)
	if at == nil {
		t.Fatal("the tour does not have five blocks")
	}
	s.start()
	const installed = "varve policy list; varve endpoint list; ip -brief link"
	before, temporary := s.run(installed), t.TempDir()
	s.Must(os.MkdirAll("/run/netns", 0o755))
	cmd := exec.Command("unshare", "--mount", "sh", "-c", "mount -t tmpfs tour /run/netns && exec bash -s")
	cmd.Dir = s.dir
	// The last line prints what the tour has left behind.
	const script = "%s{\n%s} >why\n{\n%s} &>adoption\n{\n%s} &>removal\nip netns list; ls -A $TMPDIR; jobs -r; declare -F varve || true\n"
	cmd.Stdin = strings.NewReader(fmt.Sprintf(script, text[at[2]:at[3]], text[at[6]:at[7]], text[at[8]:at[9]], text[at[10]:at[11]]))
	cmd.Env = append(os.Environ(), "NO_COLOR=1", "TZ=UTC", "PATH="+filepath.Dir(s.binary)+":"+os.Getenv("PATH"), "TMPDIR="+temporary,
		"VARVE_SOCKET="+s.socket(), "VARVE_STATE_DIR="+filepath.Join(s.dir, "state"), "VARVE_BPF_ROOT="+filepath.Join(s.dir, "bpf"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	// The output goes to a file, since background processes of the tour keep it open.
	out, err := os.Create(filepath.Join(s.dir, "output"))
	s.Must(err)
	defer out.Close()
	cmd.Stdout, cmd.Stderr = out, out
	s.Must(s.node.Do(cmd.Start))
	defer func() { _ = unix.Kill(-cmd.Process.Pid, unix.SIGKILL) }()
	if err := cmd.Wait(); err != nil {
		t.Errorf("the tour ends with %v", err)
	}
	if after := s.run(installed); after != before {
		t.Errorf("the installed agent and its machine had\n%s\nand now have\n%s", before, after)
	}
	why := s.run("cat why")
	if !strings.Contains(why, "Policy default/web") || !strings.Contains(why, "app=stranger") {
		t.Errorf("the answer names neither policy nor label:\n%s", why)
	}
	if steps := s.run("cat adoption"); !regexp.MustCompile(`(?s)app: stranger.*the trial has run.* enforced `).MatchString(steps) {
		t.Errorf("the way to default deny:\n%s", steps)
	}
	got, err := os.ReadFile(out.Name())
	s.Must(err)
	front := read(t, readme)
	answer := answerRE.FindStringSubmatchIndex(front)
	if answer == nil {
		t.Fatal("README.md does not show the answer of `audit outages`")
	}
	hold(t, readme, front[:answer[2]]+why+front[answer[3]:])
	hold(t, tour, string(text[:at[4]])+once(string(got))+string(text[at[5]:]))
	if t.Failed() {
		t.Log(s.run("cat removal"))
	}
}

// answerRE finds the tour's answer on the first screen of the README.
var answerRE = regexp.MustCompile("(?s)```console\n\\$ varve audit outages[^\n]*\n(.*?)```")

// once leaves out lines that repeat. TCP sends a dropped packet again, and each second has its own flow.
func once(text string) string {
	return strings.Join(slices.CompactFunc(strings.Split(text, "\n"), func(a, b string) bool { return normal(a) == normal(b) }), "\n")
}
