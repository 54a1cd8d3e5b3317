package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestKubectlPluginAsksAllNodes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.Symlink("/bin/echo", filepath.Join(dir, "kubectl")); err != nil {
		t.Fatal(err)
	}
	for given, want := range map[string]string{
		"observe --pod web":          "observe --all-nodes --pod web",
		"-o json http log":           "-o json http log --all-nodes",
		"fqdn log --all-nodes=false": "fqdn log --all-nodes --all-nodes=false",
		"policy get observe":         "policy get observe",
	} {
		cmd := exec.CommandContext(t.Context(), "/bin/sh",
			append([]string{"../../../deploy/kubernetes/kubectl-varve"}, strings.Fields(given)...)...)
		cmd.Env = []string{"PATH=" + dir}
		if out, err := cmd.Output(); err != nil || !strings.HasSuffix(string(out), " "+ScriptPath+" "+want+"\n") {
			t.Errorf("%s: %q, %v; want %s", given, out, err, want)
		}
	}
}
