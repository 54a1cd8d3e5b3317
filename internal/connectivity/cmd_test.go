package connectivity

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/verdict/finding"
)

// commandRun returns the message and the exit code of a command line. Only --kubeconfig can lead it to a cluster.
func commandRun(t *testing.T, args string) (string, int) {
	t.Setenv("KUBECONFIG", filepath.Join(t.TempDir(), "missing"))
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	cmd := Command(output.New(io.Discard, io.Discard))
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	cmd.PersistentFlags().String("server", "", "")
	cmd.SetArgs(strings.Fields("test " + args))
	return exit.Explain(t.Context(), cmd.ExecuteContext(t.Context()))
}

func TestMistakesNameTheirFlag(t *testing.T) {
	for _, args := range []string{
		"--nodes a,b,c", "--nodes a,a", "--test-namespace Upper", "--test-namespace " + strings.Repeat("a", 57), "--timeout 0",
		"--connect-timeout 0", "--test (", "--test nothing", "--test dns,!dns", "--server n1",
		"--external-target https://a.test/", "--external-target a.test:0", "--external-target a.test:https",
	} {
		message, code := commandRun(t, args)
		if code != exit.Usage || !strings.HasPrefix(message, strings.Fields(args)[0]+": ") {
			t.Errorf("%s: exit code %d: %s", args, code, message)
		}
	}
}

func TestExternalTargetGetsAPort(t *testing.T) {
	for given, want := range map[string]string{
		"a.test.": "a.test.:443", "192.0.2.1:80": "192.0.2.1:80", "2001:db8::1": "[2001:db8::1]:443", "[2001:db8::1]": "[2001:db8::1]:443",
	} {
		got, err := withPort(given)
		if got != want {
			t.Errorf("%s gives %s, %v", given, got, err)
		}
	}
}

func TestWithoutKubeconfig(t *testing.T) {
	message, code := commandRun(t, "")
	if code != exit.Failure || !strings.Contains(message, "varve demo --self-test") {
		t.Errorf("exit code %d: %s", code, message)
	}
}

func TestContextAndNamespaceChooseTheAgents(t *testing.T) {
	asked := make(chan string, 1)
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked <- r.URL.Path
		http.NotFound(w, r)
	}))
	defer api.Close()
	kubeconfig := filepath.Join(t.TempDir(), "config")
	text := fmt.Sprintf(`{"clusters": [{"name": "c", "cluster": {"server": "%s/proxy"}}],
		"contexts": [{"name": "prod", "context": {"cluster": "c"}}]}`, api.URL)
	if err := os.WriteFile(kubeconfig, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("VARVE_NAMESPACE", "net")
	message, _ := commandRun(t, "--context prod --kubeconfig "+kubeconfig)
	if !strings.Contains(message, "net has no DaemonSet") {
		t.Fatal(message)
	}
	// Rancher and others serve the API below a path.
	path := <-asked
	if path != "/proxy/apis/apps/v1/namespaces/net/daemonsets/varve" {
		t.Error(path)
	}
}

func TestExitCodeFollowsTheWorstLine(t *testing.T) {
	for _, c := range []struct {
		states, format, shows string
		code                  int
	}{
		{"ok n/a", output.Table, "passed", exit.Yes},
		{"ok skipped", output.Table, "INCOMPLETE", finding.ExitUndecided},
		{"ok skipped", output.JSON, `"kind": "not-tested"`, finding.ExitUndecided},
		{"failed skipped", output.Table, "FAILED  dns", exit.No},
		{"failed", output.JSON, `"state": "failed"`, exit.No},
	} {
		var stdout bytes.Buffer
		out := output.New(&stdout, io.Discard)
		out.Format = c.format
		r := newReport(out)
		for state := range strings.FieldsSeq(c.states) {
			r.add(Result{Name: "dns", State: State(state)})
		}
		code := exit.Yes
		if err := r.end(t.Context(), nil); err != nil {
			_, code = exit.Explain(t.Context(), err)
		}
		onlyJSON := c.format != output.JSON || strings.HasPrefix(stdout.String(), "{")
		if code != c.code || !strings.Contains(stdout.String(), c.shows) || !onlyJSON {
			t.Errorf("%s: exit code %d, want %d and %q:\n%s", c.states, code, c.code, c.shows, &stdout)
		}
	}
}

func TestAnInterruptionStillSaysWhatIsLeft(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	err := newReport(output.New(io.Discard, io.Discard)).end(ctx, errors.New("namespace x may be left"))
	message, code := exit.Explain(ctx, err)
	if code != exit.Failure || !strings.Contains(message, "may be left") {
		t.Errorf("exit code %d: %s", code, message)
	}
}
