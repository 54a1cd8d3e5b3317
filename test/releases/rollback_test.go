package releases

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/netns"
)

// A release takes over all that today's agents have stored during an unfinished upgrade.
func TestRollbackKeepsStoredData(t *testing.T) {
	t.Parallel()
	for _, release := range testbin.RollbackReleases() {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			rollBackTo(t, release)
		})
	}
}

func rollBackTo(t *testing.T, release string) {
	old := testbin.Release(t, release)
	for name, end := range map[string]func(*testbin.Process){"stopped": (*testbin.Process).Stop, "killed": (*testbin.Process).Kill} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startWriters(openOneVoter(t, release), old)
			s.write("before")
			s.restart(today)
			saved := s.write("upgraded")
			s.awaitFile("n1/state/flows/*", "/upgraded")
			s.awaitFile("n1/state/flows/*", "upgraded.good.test")
			ofAgents, ofFiles := s.rollbackQuestions(saved)
			answers := s.answers(today, ofAgents)
			s.end("unshipped", end)
			if name == "killed" {
				netns.KillUsersOf(s.node.Dir) // the DNS proxy
			}
			s.wantAnswers(old, s.answers(today, ofFiles))
			branches := s.glob("archive/varve-archive-1/0*")

			s.restart(old)
			s.wantAnswers(old, answers)
			s.logHas(s.node, "unshipped.good.test", "endpoint/shop/unshipped")
			s.proxyAnswers(s.node)
			for _, command := range []string{"observe", "fqdn log", "fqdn cache list"} {
				out := s.VarveLine(s.node, command)
				if !strings.Contains(out, "before.good.test") || !strings.Contains(out, "upgraded.good.test") {
					t.Errorf("%s lacks a name:\n%s", command, out)
				}
			}
			s.wantStartFromBackup(t, old, answers[0])
			s.VarveLine(s.node, "snapshot restore "+filepath.Join(s.Dir, snapshotFile))
			s.write("back")
			s.healthy()
			continued := s.glob("archive/varve-archive-1/0*")
			if !slices.Equal(continued, branches) {
				t.Errorf("the archive has the branches %q, want %q", continued, branches)
			}

			s.restart(today)
			s.wantAnswers(today, answers)
			s.write("again")
			s.VarveLine(s.node, "audit verify")
		})
	}
}

// rollbackQuestions ask about all stores, up to a revision. Events are appended first, since the evidence for the
// newest revision ends now, and so differs in each answer.
func (s *writers) rollbackQuestions(saved uint64) (ofAgents, ofFiles []question) {
	s.notes(s.node)
	fill := strings.NewReplacer("SAVED", fmt.Sprint(saved), "END", time.Now().UTC().Format(time.RFC3339Nano)).Replace
	aboutLog := fill(`
		log read --to SAVED
		audit at SAVED
		audit at SAVED --tables n1
		audit why --from shop/client --to upgraded.good.test --port 80 --at SAVED`)
	ofAgents = slices.Concat(
		questionsTo([]string{"n1"}, aboutLog),
		questionsTo([]string{"worker"}, fill("audit at SAVED")),
		questionsTo([]string{"n1", "worker"}, fill("audit verify --until SAVED")),
	)
	ofFiles = slices.Concat(
		questionsTo([]string{"n1/state", exportFile, backupDir, archiveDir}, aboutLog),
		questionsTo([]string{"n1/state", exportFile, backupDir, archiveDir}, "log verify"),
		questionsTo([]string{"n1/state", archiveDir}, fill("observe --until END")),
		questionsTo([]string{"worker/state"}, fill("audit at SAVED")),
		[]question{{Command: "snapshot inspect " + snapshotFile}},
	)
	return ofAgents, ofFiles
}

// restart starts both agents with a binary, and with more flags.
func (s *writers) restart(binary string, flags ...string) {
	s.Helper()
	s.start(s.node, binary, slices.Concat(s.voterFlags, flags)...)
	s.start(s.worker, binary, slices.Concat(s.workerFlags, flags)...)
}

// answers asks questions, which must succeed.
func (w *mixedCluster) answers(binary string, questions []question) (all []answer) {
	w.Helper()
	for _, q := range questions {
		a, said := w.ask(binary, "UTC", q)
		if a.ExitCode != 0 || len(a.Output) == 0 {
			w.Errorf("%s %s (agent %q): exit code %d: %.600s %s", binary, q.Command, q.Agent, a.ExitCode, fmt.Sprint(a.Output), said)
		}
		all = append(all, a)
	}
	return all
}

// wantAnswers compares the answers of a binary with today's, which may have more fields.
func (w *mixedCluster) wantAnswers(binary string, todays []answer) {
	w.Helper()
	for _, a := range todays {
		other := w.answers(binary, []question{a.question})[0]
		wrong := differences("", withoutWhyWording(a.Command, other.Output), a.Output)
		if len(wrong) > 0 {
			w.Errorf("varve %s (agent %q) differs from %s:\n%.3000s", a.Command, a.Agent, binary, strings.Join(wrong, "\n"))
		}
	}
}

// wantStartFromBackup starts an agent on a copy of the backup, in another cluster.
func (w *mixedCluster) wantStartFromBackup(t *testing.T, binary string, want answer) {
	t.Run("backup", func(t *testing.T) {
		other := newMixedCluster(t)
		m := other.AddMachine("n1")
		other.Must(os.CopyFS(m.State(), os.DirFS(filepath.Join(w.Dir, backupDir))))
		other.start(m, binary, "--dns-proxy=off", "--bpf-lb-sock=false")
		other.wantAnswers(binary, []answer{want})
	})
}
