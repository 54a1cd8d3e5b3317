// Package files tests the real binary with files as people have them, and with files past the limits.
package files

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// write makes a folder with files, given as pairs of name and text.
func write(t *testing.T, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	for i := 0; i < len(files); i += 2 {
		path := filepath.Join(dir, files[i])
		must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		must(t, os.WriteFile(path, []byte(files[i+1]), 0o600))
	}
	return dir
}

// expect runs a command, and checks its exit code and parts of its output.
func expect(t *testing.T, cmd *exec.Cmd, code int, parts ...string) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatal(err)
	}
	ok := cmd.ProcessState.ExitCode() == code
	for _, part := range parts {
		ok = ok && bytes.Contains(out, []byte(part))
	}
	if !ok {
		t.Errorf("%q: %v, want code %d and %q:\n%.2000s", cmd.Args, cmd.ProcessState, code, parts, out)
	}
	return string(out)
}

// startAgent returns a function that makes commands for a new agent.
func startAgent(t *testing.T) func(stdin string, args ...string) *exec.Cmd {
	t.Helper()
	k := testcluster.NewKitOf(t, binary)
	k.Patience = 3 * time.Minute
	m := k.AddMachine("node")
	k.Start(m, "--dns-proxy=off", "--bpf-lb-sock=false")
	return func(stdin string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), binary, append(args, "--socket", m.Socket())...)
		cmd.Stdin = strings.NewReader(stdin)
		return cmd
	}
}

const (
	policy = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8}}], ports: [{port: 80}]}]
`
	service = `apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
`
	// Charts often have a label twice.
	deployment = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web, labels: {app: web, app: web}}\n"
)

func asPowerShell(text string) string {
	out, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
	return out
}

func TestAgent(t *testing.T) {
	t.Parallel()
	varve := startAgent(t)

	t.Run("forms give the same result", func(t *testing.T) {
		expect(t, varve(policy, "policy", "apply", "-"), 0, "created")
		for _, text := range []string{
			asPowerShell(policy),
			"# M\xfcller\n" + policy,
			strings.Replace(policy, "{app: web}", "{<<: {app: db}, app: web}", 1),
			`{"apiVersion": "v1", "kind": "Secret"}{"apiVersion": "networking.k8s.io\/v1", "kind": "NetworkPolicyList",
				"items": [{"metadata": {"name": "web"},
				"spec": {"podSelector": {"matchLabels": {"app": "web"}},
				"ingress": [{"from": [{"ipBlock": {"cidr": "10.0.0.0\/8"}}], "ports": [{"port": 80.0}]}]}}]}`,
		} {
			expect(t, varve(text, "policy", "validate", "-"), 0, "np/default/web is valid")
			expect(t, varve(text, "policy", "apply", "-"), 0, "np/default/web unchanged")
		}
		expect(t, varve(strings.Replace(policy, "80", `"80", endPort: "90"`, 1), "policy", "apply", "--dry-run", "-"),
			0, "write 80 without quotes")
		expect(t, varve(service, "service", "apply", "-"), 0, "created")
		quoted := strings.Replace(service, "{port: 80, targetPort: 8080}", `{<<: {port: "80"}, targetPort: "8080"}`, 1)
		expect(t, varve(asPowerShell(quoted), "service", "apply", "-"), 0, "unchanged")
		expect(t, varve(asPowerShell(`{"namespace_set": {"name": "shop"}}`), "log", "append"), 0, "applied")

		chart := "---\n# Source: empty\n---\n" + deployment + "---\n" + service + "---\n" + policy
		expect(t, varve(chart, "policy", "apply", "-"), 0, "unchanged",
			"passed over 2 objects of other kinds (1 Deployment, 1 Service)", "varve service apply")
		expect(t, varve(chart, "service", "apply", "-"), 0, "unchanged", "(1 Deployment, 1 NetworkPolicy)", "varve policy apply")
		list := "---\n{kind: List, items: [{kind: NetworkPolicy, metadata: {name: web, namespace: default}}]}"
		expect(t, varve(strings.TrimSuffix(chart, policy)+list, "policy", "delete", "-f", "-"),
			0, "np/default/web deleted", "(1 Deployment, 1 Service)")
	})

	t.Run("folders", func(t *testing.T) {
		dir := write(t, "kustomization.yaml", "namespace: shop\nresources: [app.yaml, net/web.yaml]",
			"app.yaml", deployment, "net/web.yaml", policy)
		expect(t, varve("", "policy", "apply", dir), 0, "np/shop/web created", "(1 Deployment)")
		expect(t, varve("", "policy", "delete", "-f", dir), 0, "np/shop/web deleted")
		dir = write(t, "a.yaml", policy, "b.yaml", strings.Replace(policy, "web", "'${NAME}'", 1))
		expect(t, varve("", "policy", "apply", dir), 1, "give --var NAME=VALUE")
		expect(t, varve("", "policy", "apply", "--dry-run", "--var", "NAME=other", dir), 0, "np/default/other created")
		dir = write(t, "web.yaml", policy, "empty.yaml", "", "old/web.yaml", policy)
		expect(t, varve("", "policy", "apply", "--dry-run", dir), 0, "subfolders are not read")
		expect(t, varve("", "policy", "apply", "--dry-run", "-R", dir), 0, "np/default/web: replaces the one in")
		dir = write(t, "web.yaml", policy, "list.yaml", "{apiVersion: v1, kind: List, item: []}")
		expect(t, varve("", "policy", "validate", dir), 1, `the field "item" of a list is not read`)
	})

	t.Run("validate and apply refuse the same", func(t *testing.T) {
		for want, text := range map[string]string{
			"belongs to Calico":               policy + "---\n" + strings.Replace(policy, "networking.k8s.io/v1", "projectcalico.org/v3", 1),
			`"NetworkPolcy" of`:               policy + "---\n" + strings.Replace(policy, "NetworkPolicy", "NetworkPolcy", 1),
			"two objects are in one document": deployment + policy,
			"stdin:3: the byte 0xfc":          strings.Replace(policy, "web", "m\xfcller", 1),
			`"Deployment" of "apps/v1"`:       deployment,
		} {
			expect(t, varve(text, "policy", "validate", "-"), 1, want)
			expect(t, varve(text, "policy", "validate", "--offline", "-"), 1, want)
			expect(t, varve(text, "policy", "apply", "-"), 1, want)
		}
		expect(t, varve(strings.Replace(policy, "networking.k8s.io/v1", "projectcalico.org/v3", 1), "policy", "delete", "-f", "-"),
			2, "belongs to Calico")
		large := "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: large, annotations: {a: " +
			strings.Repeat("x", 1<<20-300) + "}}, spec: {endpointSelector: {}, ingress: [" + strings.Repeat("{}, ", 40) + "]}}"
		expect(t, varve(large, "policy", "validate", "-"), 1, "as an event")
		expect(t, varve(large, "policy", "apply", "-"), 2, "as an event")
	})

	// The file has over 16 MiB, as from kubectl, and its policies need several groups of events.
	t.Run("10,000 policies", func(t *testing.T) {
		var text strings.Builder
		for i := range 10_000 {
			metadata := fmt.Sprintf("{name: web-%d, namespace: many, annotations: {note: %s}}", i, strings.Repeat("x", 1500))
			text.WriteString("---\n" + strings.NewReplacer("{name: web}", metadata, "app: web", fmt.Sprint("app: web-", i)).Replace(policy))
		}
		if n := strings.Count(expect(t, varve(text.String(), "policy", "apply", "-"), 0), " created at revision "); n != 10_000 {
			t.Errorf("%d policies were created", n)
		}
		if n := strings.Count(expect(t, varve("", "policy", "list", "-n", "many"), 0), "web-"); n != 10_000 {
			t.Errorf("%d policies are listed", n)
		}
	})
}

// Each command gets 384 MiB for its data and 10 s of processor time. The kernel ends it if it needs more.
func TestPastTheLimits(t *testing.T) {
	t.Parallel()
	aliases := "kind: CiliumNetworkPolicy\napiVersion: cilium.io/v2\nmetadata:\n  annotations:\n    a: &s " + strings.Repeat("x", 400_000)
	var more strings.Builder
	for i := range 20_000 {
		fmt.Fprintf(&more, "\n    a%d: *s", i)
	}
	dir := write(t, "large", "", "aliases", aliases+more.String(), "entries",
		"a: ["+strings.Repeat("a,", 8<<20)+"]", "deep", strings.Repeat("[", 1<<20))
	must(t, os.Truncate(filepath.Join(dir, "large"), 2<<30))
	for _, c := range []struct {
		command string
		code    int
		want    string
	}{
		{"policy validate --offline large", 1, "larger than the limit of 32 MiB; split the input"},
		{"policy validate --offline - </dev/zero", 1, "stdin: larger than the limit"},
		{"policy validate --offline aliases", 1, "aliases repeat over 64 MiB"},
		{"policy validate --offline entries", 1, "entries; split the document"},
		{"policy validate --offline deep", 1, "depth"},
		{"policy apply large", 1, "larger than the limit"},
		{"policy delete -f entries", 2, "entries; split the document"},
		{"policy test --engine tables large", 3, "a case of over 32 MiB"},
		{"service apply large", 2, "larger than the limit"},
		{"log append large", 2, "larger than the limit"},
		{"agent --config large", 2, "larger than the limit"},
		{"agent --config aliases", 2, "aliases repeat over 64 MiB"},
	} {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", `ulimit -d 393216 && ulimit -t 10 && exec "$0" `+c.command, binary)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "VARVE_SOCKET="+filepath.Join(dir, "none"), "GOMAXPROCS=2")
		expect(t, cmd, c.code, c.want)
	}
}
