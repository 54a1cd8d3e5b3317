package endpoint

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// With CRI-O, a pod has a network namespace but no own process, and labels that identify the pod.
func TestCRIO(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	answers := `#!/bin/sh
case $1 in
pods) echo '{"items": [{"id": "4deb", "metadata": {"name": "web", "namespace": "shop", "uid": "7"},
	"labels": {"app": "web", "io.kubernetes.container.name": "POD", "io.kubernetes.pod.uid": "7"}}]}' ;;
inspectp) echo '{"info": {"runtimeSpec": {"linux": {"namespaces": [{"type": "pid"}, {"type": "network", "path": "/var/run/netns/91fb"}]}}}}' ;;
esac
`
	if err := os.WriteFile(filepath.Join(dir, "crictl"), []byte(answers), 0o700); err != nil { //nolint:gosec // must be executable
		t.Fatal(err)
	}
	got, err := ListContainers(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want := []Container{{
		Runtime: "crictl", Namespace: "shop", Name: "web", Labels: map[string]string{"app": "web"}, Netns: "/var/run/netns/91fb", PodUID: "7",
	}}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}
