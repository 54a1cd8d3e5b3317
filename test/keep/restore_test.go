package keep

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

const laterPolicy = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: later}, spec: {podSelector: {}}}`

// behindItsWorker returns the only voter, stopped and with an old copy as its state, and a second node that has a later policy.
func (s site) behindItsWorker(token string, copyTo func(voter *testcluster.Machine, dir string)) (voter, second *testcluster.Machine) {
	s.Helper()
	voter, second = s.AddMachine("n1"), s.AddMachine("n2")
	s.Start(voter, quick...)
	s.Start(second, slices.Concat(s.Invitation(voter, token), quick)...)
	old := filepath.Join(s.TempDir(), "copy")
	copyTo(voter, old)
	s.Apply(voter, "policy", laterPolicy)
	s.Prints(second, "policy list", "later")
	s.Must(voter.Reboot(), os.RemoveAll(voter.State()), exec.CommandContext(s.Context(), "cp", "-a", old, voter.State()).Run())
	return voter, second
}

func (s site) backUp(voter *testcluster.Machine, dir string) {
	s.Varve(voter, "log", "backup", "--with-keys", dir)
}

func (s site) copyDirectory(voter *testcluster.Machine, dir string) {
	voter.Agent.Stop()
	s.Must(exec.CommandContext(s.Context(), "cp", "-a", voter.State(), dir).Run())
	s.Restart(voter)
}

// wantOneLog waits until the second node follows the voter's new epoch, and checks whether both have the later policy.
func (s site) wantOneLog(voter, second *testcluster.Machine, hasLater bool) {
	s.Helper()
	for _, m := range []*testcluster.Machine{voter, second} {
		s.Prints(m, "log read --kind cluster-recovered", "cluster-recovered")
		if list := s.Varve(m, "policy", "list"); strings.Contains(list, "later") != hasLater {
			s.Errorf("%s has the later policy: want %t:\n%s", m.Name, hasLater, list)
		}
	}
	s.Varve(voter, "log", "verify")
}

func TestARestoredVoterTakesLaterEvents(t *testing.T) {
	s := newSite(t)
	voter, second := s.behindItsWorker("--voter", s.backUp)
	s.Restart(voter)
	s.wantOneLog(voter, second, true)
}

func TestACopiedDirectoryTakesLaterEvents(t *testing.T) {
	s := newSite(t)
	voter, second := s.behindItsWorker("--voter", s.copyDirectory)
	s.Restart(voter)
	s.wantOneLog(voter, second, true)
}

func TestAnOperatorDecidesAboutTheEventsOfAWorker(t *testing.T) {
	t.Parallel()
	for name, takes := range map[string]bool{"takes": true, "drops": false} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			voter, worker := s.behindItsWorker("--worker", s.backUp)
			s.Must(voter.Restart())
			choice := s.PrintsMatch(voter, `confirm-backup (\d+) takes the later events of node n2. Give (\d+) instead`, "status", "-o", "wide")
			s.fails(voter, "log confirm-backup 999", choice[1], choice[2])
			s.Prints(worker, "policy list", "later")
			s.Varve(voter, "log", "confirm-backup", map[bool]string{true: choice[1], false: choice[2]}[takes])
			s.wantOneLog(voter, worker, takes)
		})
	}
}

func TestARestoredVoterWaitsForASilentNode(t *testing.T) {
	s := newSite(t)
	voter, second := s.behindItsWorker("--voter", s.backUp)
	second.Agent.Stop()
	s.Must(voter.Restart())
	s.PrintsMatch(voter, "cannot be asked.*: n2", "status", "-o", "wide")
	s.Must(second.Restart())
	s.wantOneLog(voter, second, true)
}

func TestALostCAIsNotReplacedUnasked(t *testing.T) {
	s := newSite(t)
	m := s.AddMachine("n1")
	s.Start(m, quick...)
	path := filepath.Join(m.State(), "authority.pem")
	intact, err := os.ReadFile(path)
	s.Must(err)
	restartAfter := func(damage error) (revision string) {
		s.Must(damage, m.Restart())
		return s.PrintsMatch(m, `authority.pem, is lost or damaged.*confirm-backup (\d+)`, "status", "-o", "wide")[1]
	}
	m.Agent.Stop()
	restartAfter(os.WriteFile(path, slices.Concat(intact[:100], []byte("!"), intact[101:]), 0o600))
	s.Must(os.WriteFile(path, intact, 0o600))
	s.Healthy(m)

	m.Agent.Stop()
	s.Must(os.Remove(m.Credentials()))
	s.Varve(m, "log", "confirm-backup", restartAfter(os.Remove(path)))
	s.Healthy(m)
	s.Prints(m, "log read --kind cluster-recovered", "cluster-recovered")
}

func TestBackupsKeepKeysAndShowTheirAge(t *testing.T) {
	s := newSite(t)
	voter, worker, dir := s.AddMachine("n1"), s.AddMachine("n2"), filepath.Join(t.TempDir(), "backup")
	s.Start(voter, quick...)
	s.Start(worker, slices.Concat(s.Invitation(voter, "--worker"), quick)...)
	s.Prints(voter, "status -o wide", "NO BACKUP")
	s.Varve(worker, "log", "backup", "--with-keys", "--if-voter", dir)
	if _, err := os.Stat(dir); err == nil {
		t.Error("a worker has made a backup")
	}
	s.Varve(voter, "log", "backup", "--with-keys", "--if-voter", dir)
	s.Varve(voter, "log", "backup", dir)
	s.fails(worker, "log backup "+dir, "keys of node n1")
	if _, err := os.Stat(filepath.Join(dir, "keys", "authority.pem")); err != nil {
		t.Error(err)
	}
	voter.Agent.Stop()
	s.Restart(voter)
	s.PrintsMatch(voter, `the newest backup is \d+s old`, "status", "-o", "wide")
	s.Prints(voter, "status -o json", "without a new copy of the keys", dir)

	s.Must(os.Truncate(filepath.Join(voter.State(), "authority.pem"), 500))
	s.fails(voter, "log backup --with-keys "+dir, "damaged")
	s.fails(voter, "status", "the CA's key cannot be backed up")
	s.Varve(voter, "log", "verify", "--log", dir)
	link := filepath.Join(t.TempDir(), "share")
	s.Must(os.Symlink("unmounted/varve", link))
	s.fails(voter, "log backup "+link, "unmounted/varve, which does not exist")
}
