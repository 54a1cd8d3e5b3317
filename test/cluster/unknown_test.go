package cluster

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The commands that only a running agent answers suggest names too, and it answers about the past of the cluster.
func TestAnAgentSuggestsNamesAndKnowsThePast(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	m := w.machine("alpha")
	w.Start(m)
	w.run(m, "web")
	w.Varve(m, "token", "create")
	token := strings.Fields(w.Varve(m, "token", "list"))[3]
	event := filepath.Join(t.TempDir(), "event.json")
	const connected = `{"clusterConnected": {"name": "west", "ownName": "west", ` +
		`"authority": "d2VzdA==", "addresses": ["192.0.2.101:4747"], "ranges": ["10.8.0.0/16"]}}`
	w.Must(os.WriteFile(event, []byte(connected), 0o600))
	w.Varve(m, "log", "append", event)

	for command, want := range map[string]string{
		"endpoint delete wbe":                         "default/web",
		"endpoint label wbe a=b":                      "default/web",
		"endpoint config wbe PolicyAuditMode=Enabled": "default/web",
		"node remove alhpa":                           "alpha",
		"node add-range alhpa":                        "alpha",
		"clustermesh disconnect wset":                 "west",
		"clustermesh export wset --all":               "west",
		"token revoke " + token[1:]:                   token,
	} {
		out, err := m.Varve(t.Context(), strings.Fields(command)...)
		if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 1 || !strings.Contains(out, "did you mean "+want+"?") {
			t.Errorf("want exit code 1 and the suggestion %s: %v", want, err)
		}
	}
	for command, newer := range map[string]string{"token list": token, "clustermesh status": "west", "cluster status": "alpha"} {
		then, now := w.Varve(m, strings.Fields(command+" --at 0")...), w.Varve(m, strings.Fields(command+" --at now")...)
		if strings.Contains(then, newer) || !strings.Contains(now, newer) {
			t.Errorf("varve %s: want %s only in the second answer:\n%s\n%s", command, newer, then, now)
		}
	}
}
