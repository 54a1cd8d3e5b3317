package behind

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// readerArgs has the arguments of the readers that need some.
var readerArgs = map[string]string{
	"audit at": "now", "audit bisect": "--from a --to b --port 80", "audit diff": "1 2", "audit provenance": "ipcache 10.0.0.1",
	"audit replay": "OLD-POLICY", "audit why": "--from a --to b --port 80", "bugtool": "-f OUT", "diff": "OLD-POLICY", "get": "policies",
	"endpoint get": "old", "log backup": "OUT", "log export": "-f OUT", "log follow": "OUT", "policy diff": "OLD-POLICY NEW-POLICY",
	"policy get": "old", "policy validate": "OLD-POLICY", "policy verdict": "--from a --to b --port 80",
	"service get": "old", "snapshot save": "-f OUT", "audit reach": "--to old", "guard": "-- true",
}

// outlasting are the readers that do their work without an agent, or that wait for it.
var outlasting = map[string]bool{
	"bugtool": true, "doctor": true, "log follow": true, "policy diff": true, "policy validate": true, "ui": true,
}

// everyCall returns the command lines that ask an agent.
func (w *staleCluster) everyCall() (lines [][]string) {
	all := append([]call(nil), calls...)
	for name := range strings.SplitSeq(readers, ",") {
		name = strings.TrimSpace(name)
		all = append(all, call{command: name, args: readerArgs[name]})
	}
	netns := w.NewNS("pod").Path()
	for _, c := range all {
		own := strings.NewReplacer("OUT", filepath.Join(w.TempDir(), "out"), "NETNS", netns, "CONNECTED", netns, "OWN", "own")
		lines = append(lines, w.words(c.command+" "+own.Replace(c.args)))
	}
	return lines
}

func isOutlasting(words []string) bool {
	if len(words) > 1 && outlasting[words[0]+" "+words[1]] {
		return true
	}
	return outlasting[words[0]] && words[len(words)-1] != "link"
}

// start runs a command at a node. Its standard input stays open.
func (w *staleCluster) start(ctx context.Context, m *testcluster.Machine, words []string) (*exec.Cmd, *strings.Builder) {
	cmd := m.NS.Command(ctx, binary, words...)
	cmd.Env = append(os.Environ(), "VARVE_SOCKET="+m.Socket())
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	_, err := cmd.StdinPipe()
	w.Must(err, cmd.Start())
	return cmd, &out
}

func TestCommandsEndAtAnAgentThatHangs(t *testing.T) {
	w := &staleCluster{testcluster.NewKitOf(t, binary), map[string]string{"NEW-REVISION": "1"}}
	m := w.AddMachine("n1")
	w.Start(m)
	w.create(m, "old")
	w.create(m, "new")
	w.file("NOTE", `{"note": {"stream": "deploy", "json": "1"}}`)
	w.values["SNAPSHOT"] = filepath.Join(t.TempDir(), "snapshot")
	w.Varve(m, w.words("snapshot save -f SNAPSHOT")...)
	w.Must(m.Pause(true))
	defer func() { w.Must(m.Pause(false)) }()

	ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
	defer cancel()
	var running sync.WaitGroup
	for _, words := range w.everyCall() {
		if isOutlasting(words) {
			continue
		}
		cmd, out := w.start(ctx, m, words)
		running.Go(func() {
			if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 3 || !strings.Contains(out.String(), "hangs") {
				t.Errorf("varve %s: %v: %s", strings.Join(words, " "), err, out)
			}
		})
	}
	running.Wait()

	ctx, cancel = context.WithTimeout(t.Context(), 90*time.Second)
	defer cancel()
	fifo := filepath.Join(t.TempDir(), "fifo")
	w.Must(syscall.Mkfifo(fifo, 0o600))
	for _, words := range append(w.everyCall(), w.words("apply -"), w.words("snapshot restore -"), w.words("log append "+fifo)) {
		cmd, out := w.start(ctx, m, words)
		time.Sleep(150 * time.Millisecond)      // until it waits
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		late := time.AfterFunc(15*time.Second, func() { t.Errorf("varve %s goes on after SIGTERM", strings.Join(words, " ")) })
		running.Go(func() {
			err := cmd.Wait()
			if !late.Stop() {
				t.Log(err, out)
			}
		})
	}
	running.Wait()
}

// Commands run at each node while the leader loses its network for a moment.
func TestCommandsSurviveAChangeOfLeader(t *testing.T) {
	w, nodes := newStaleCluster(t)
	w.create(nodes["n1"], "old")
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for _, m := range nodes {
		lines := []string{
			"log append note --stream deploy --json 1", "namespace apply n-NUMBER", "policy apply OLD-POLICY", "policy list --linearizable",
		}
		if m.Name != "n4" {
			lines = append(lines, "token create", "certificate create c-NUMBER -o -", "clustermesh invite")
		}
		for _, line := range lines {
			running.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					words := w.words(strings.ReplaceAll(line, "NUMBER", fmt.Sprint(m.Name, "-", i)))
					if _, err := m.Change(t.Context(), words...); err != nil {
						t.Errorf("%s: %v", m.Name, err)
					}
					time.Sleep(500 * time.Millisecond)
				}
			})
		}
	}
	changes := 0
	//testwait:other each round is a fault of a fixed length
	for round := 0; changes < 3 && round < 10; round++ {
		old := nodes[w.status(nodes["n4"]).Leader]
		w.Must(old.Lose(testcluster.In), old.Lose(testcluster.Out))
		time.Sleep(3 * time.Second) // twice the leader's timeout
		w.Must(old.LoseNone())
		time.Sleep(12 * time.Second) // until all calls have ended that began during the change
		if w.status(nodes["n4"]).Leader != old.Name {
			changes++
		}
	}
	stop()
	running.Wait()
	if changes == 0 {
		t.Error("the leader has never changed")
	}
}
