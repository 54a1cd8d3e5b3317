package releases

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/api/apilevel"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/version"
)

const closedPolicy = `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {}}
`

// callWith runs a command of a binary against the agent of a machine. Spaces separate its arguments.
func (w *mixedCluster) callWith(binary string, m *testcluster.Machine, command string) (output string, exitCode int) {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, append(strings.Fields(command), "--socket", m.Socket())...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		w.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

func TestAgentsBeforeTheLastReleaseAreRefused(t *testing.T) {
	t.Parallel()
	last := version.LastRelease()
	if last != apilevel.OldestRelease {
		t.Errorf("package apilevel accepts %s, but the last release is %s; its comment says what to change", apilevel.OldestRelease, last)
	}
	all := version.Releases()
	for _, release := range all[:slices.Index(all, last)] {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			w := newMixedCluster(t)
			m := w.AddMachine("n1")
			w.start(m, testbin.Release(t, release), "--dns-proxy=off")
			want := `varve: the agent (version "` + release + `") is older than release ` + last +
				"; use the varve binary of the agent's own release, or upgrade the agent\n"
			apply := "policy apply " + w.File("closed.yaml", closedPolicy)
			for _, command := range []string{apply, "status", "policy list --at 1", "log read", "log tail -f", "monitor", "audit outages"} {
				if out, code := w.callWith(today, m, command); code != 3 || out != want {
					t.Errorf("%s exits with %d:\n%s", command, code, out)
				}
			}
			if out := w.VarveLine(m, "policy list"); strings.Contains(out, "closed") {
				t.Errorf("the agent got the policy:\n%s", out)
			}
		})
	}
}

func TestTheLastReleaseAndTodayCallEachOther(t *testing.T) {
	t.Parallel()
	last := testbin.Release(t, version.LastRelease())
	for name, c := range map[string]struct{ client, agent string }{"old agent": {today, last}, "old client": {last, today}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newMixedCluster(t)
			m := w.AddMachine("n1")
			w.start(m, last, "--dns-proxy=off") // its `log backup` works only until an upgrade is finished
			m.Agent.Stop()
			w.start(m, c.agent, "--dns-proxy=off")
			file := w.File("closed.yaml", closedPolicy)
			for _, step := range []struct{ command, want string }{
				{"audit replay " + file, "No recorded flow would"},
				{"policy apply " + file, "closed"},
				{"policy list", "closed"},
				{"policy list --at 1", "no policies"},
				{"log tail --kind policy-set", "closed"},
				{"observe --all-nodes", "n1"},
				{"log backup " + t.TempDir() + "/backup", "revision"},
			} {
				if out, code := w.callWith(c.client, m, step.command); code != 0 || !strings.Contains(out, step.want) {
					t.Errorf("%s exits with %d, want 0 and %q:\n%s", step.command, code, step.want, out)
				}
			}
			if out, code := w.callWith(c.client, m, "policy suggest"); code != 4 || !strings.Contains(out, "no connection is recorded") {
				t.Errorf("policy suggest exits with %d, want 4 and its doubt:\n%s", code, out)
			}
		})
	}
}
