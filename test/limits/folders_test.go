package limits

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func linesOf(n int, format string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format+"\n", i)
	}
	return b.String()
}

const (
	numberedPolicy = "--- {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p%d}, spec: {podSelector: {}}}"
	numberedApp    = "--- {apiVersion: argoproj.io/v1alpha1, kind: Application, " +
		"metadata: {name: a}, spec: {source: {path: app}, destination: {namespace: n%d}}}"
)

func writeFolder(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	return dir
}

// paddedFiles returns a kustomization that is the given size together with its resources.
func paddedFiles(size int) map[string]string {
	files := map[string]string{"kustomization.yaml": "resources: [0.yaml, 1.yaml, 2.yaml, 3.yaml, 4.yaml]"}
	size -= len(files["kustomization.yaml"])
	for i := range 5 {
		text := fmt.Sprintf(numberedPolicy+"\n#", i)
		text += strings.Repeat("x", size/(5-i)-len(text))
		files[fmt.Sprint(i, ".yaml")], size = text, size-len(text)
	}
	return files
}

func TestFolders(t *testing.T) {
	prefixed := func(n int) map[string]string {
		return map[string]string{"kustomization.yaml": "namePrefix: x\nresources: [a.yaml]", "a.yaml": linesOf(n, numberedPolicy)}
	}
	apps := func(n int) map[string]string {
		return map[string]string{"apps.yaml": linesOf(n, numberedApp), "app/a.yaml": linesOf(1, numberedPolicy)}
	}
	doubling := "resources: [a.yaml]\npatches:\n- target: {name: p0}\n  patch: |\n" +
		linesOf(40, "    - {op: copy, from: /spec, path: /spec/a%d}")
	for name, c := range map[string]struct {
		files map[string]string
		want  string
	}{
		"objects":          {prefixed(2048), "xp2047 is valid"},
		"one more object":  {prefixed(2049), "limit of 2048 objects"},
		"Applications":     {apps(16384), "n16383/p0 is valid"},
		"one more of them": {apps(16385), "limit of 16384"},
		"size":             {paddedFiles(128 << 20), "p4 is valid"},
		"one more byte":    {paddedFiles(128<<20 + 1), "limit of 128 MiB"},
		"memory": {
			map[string]string{"kustomization.yaml": doubling, "a.yaml": linesOf(1, numberedPolicy)}, "limit of 2048 MiB of memory",
		},
	} {
		t.Run(name, func(t *testing.T) {
			out, _ := exec.CommandContext(t.Context(), binary, "policy", "validate", "--offline", writeFolder(t, c.files)).CombinedOutput()
			if !strings.Contains(string(out), c.want) {
				t.Errorf("want %q: %.1000s", c.want, out)
			}
		})
	}
}

func TestEnvironments(t *testing.T) {
	for n, undecided := range map[int]bool{32: false, 33: true} {
		before, after := map[string]string{}, map[string]string{}
		for i := range n {
			before[fmt.Sprint(i, "/a.yaml")] = strings.Replace(linesOf(1, numberedPolicy), "podSelector: {}", "podSelector: {}, ingress: [{}]", 1)
			after[fmt.Sprint(i, "/a.yaml")] = linesOf(1, numberedPolicy)
		}
		out, _ := exec.CommandContext(t.Context(), binary, "policy", "diff", writeFolder(t, before), writeFolder(t, after)).CombinedOutput()
		if !strings.Contains(string(out), "Closes") || strings.Contains(string(out), "limit of 32 environments") != undecided {
			t.Errorf("%d environments: %s", n, out)
		}
	}
}

func TestCopiesThatDiffer(t *testing.T) {
	const pod = "{apiVersion: v1, kind: Pod, metadata: {name: a, labels: {copy: c%d}}, spec: {}}"
	for n, undecided := range map[int]bool{16: false, 17: true} {
		files := map[string]string{}
		for i := range n {
			files[fmt.Sprint(i, ".yaml")] = fmt.Sprintf(pod, i)
		}
		before := writeFolder(t, files)
		files["policy.yaml"] = linesOf(1, numberedPolicy)
		out, _ := exec.CommandContext(t.Context(), binary, "policy", "diff", before, writeFolder(t, files)).CombinedOutput()
		if !strings.Contains(string(out), "Closes") || strings.Contains(string(out), "over 16 ways") != undecided {
			t.Errorf("%d copies: %s", n, out)
		}
	}
}
