//go:build apiserver

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// kubeconfig writes the kubeconfig of a user, and returns its path.
func (k *kubeCluster) kubeconfig(token, namespace string) string {
	k.Helper()
	return k.File("kubeconfig", fmt.Sprintf(`current-context: test
clusters: [{name: test, cluster: {server: %q, tls-server-name: kubernetes, certificate-authority: %q}}]
users: [{name: test, user: {token: %q}}]
contexts: [{name: test, context: {cluster: test, user: test, namespace: %s}}]`, k.server, k.plane.Certificate(), token, namespace))
}

// teamMember makes the service account shop/dev with the RoleBinding dev, which shows shop. It returns its kubeconfig.
func (k *kubeCluster) teamMember() string {
	k.Helper()
	k.kubectl("-n", "shop", "create", "serviceaccount", "dev")
	k.kubectl("-n", "shop", "create", "rolebinding", "dev", "--clusterrole", "varve-view", "--serviceaccount", "shop:dev")
	user := k.kubeconfig(k.kubectl("-n", "shop", "create", "token", "dev"), "shop")
	k.Eventually("a login with the new RoleBinding", func(ctx context.Context) error {
		if out, err := k.command(ctx, user, "varve", "observe").CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	return user
}

// command returns kubectl on a user's machine, which has the plugin and the browser.
func (k *kubeCluster) command(ctx context.Context, kubeconfig string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, k.program("kubectl"), args...)
	cmd.Env = []string{"KUBECONFIG=" + kubeconfig, "HOME=" + filepath.Dir(kubeconfig), "PATH=" + filepath.Dir(k.plugin)}
	return cmd
}

// kubectl runs a command as the admin, and returns its output.
func (k *kubeCluster) kubectl(args ...string) string {
	k.Helper()
	var stderr strings.Builder
	cmd := k.command(k.Context(), k.admin, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		k.Fatalf("kubectl %q: %v: %s", args, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func (k *kubeCluster) create(manifest string) {
	k.Helper()
	k.kubectl("create", "--validate=false", "-f", k.File("manifest.yaml", "---\n"+manifest))
}

// terminal is a command of a user that keeps running.
type terminal struct {
	cluster *kubeCluster
	cmd     *exec.Cmd
	output  string // the file with stdout and stderr
}

// inTerminal starts kubectl for a user. It runs until the test ends.
func (k *kubeCluster) inTerminal(kubeconfig string, args ...string) terminal {
	k.Helper()
	output, err := os.Create(filepath.Join(k.TempDir(), "output"))
	k.Must(err)
	defer output.Close()
	cmd := k.command(k.Context(), kubeconfig, args...)
	cmd.Stdout, cmd.Stderr = output, output
	k.Must(cmd.Start())
	k.Cleanup(func() {
		_ = cmd.Wait() // the end of the test has killed it
		if k.Failed() {
			text, err := os.ReadFile(output.Name())
			k.Logf("kubectl %q has printed (%v):\n%s", args, err, text)
		}
	})
	return terminal{k, cmd, output.Name()}
}

// prints waits until the command has printed a match of a pattern, and returns the match.
func (t terminal) prints(pattern string) (match string) {
	t.cluster.Helper()
	t.cluster.Eventually("kubectl prints "+pattern, func(context.Context) error {
		text, err := os.ReadFile(t.output)
		match = string(regexp.MustCompile(pattern).Find(text))
		if err == nil && match == "" {
			return fmt.Errorf("it has printed %q", text)
		}
		return err
	})
	return strings.TrimSpace(match)
}

// link waits until the command has printed a login URL, and returns it.
func (t terminal) link() string {
	t.cluster.Helper()
	return t.prints(`http://\S+\n`)
}
