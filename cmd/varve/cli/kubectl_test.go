package cli

import (
	"bytes"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestKubectlLines(t *testing.T) {
	t.Parallel()
	const inPod = "in the pod: "
	here := t.TempDir()
	for _, c := range []struct{ context, given, want string }{
		{"default", "observe --pod web", "observe --pod=web --all-nodes"},
		{"default", "-o json http log", "-o json http log --all-nodes"},
		{"default", "fqdn log --all-nodes=false", "fqdn log --all-nodes=false"},
		{"default", "policy get observe", "policy get observe"},
		{"shop", "observe -f", "observe -f --all-nodes"},
		{"shop", "observe --from-pod web,bank/db,a.b", "observe --from-pod=shop/web,bank/db,shop/a.b --all-nodes"},
		{"default", "observe -nshop", "observe --all-nodes --pod=shop/"},
		{"default", "--context prod -n shop monitor --as anna", "monitor --endpoint=shop/"},
		{"bank", "-n shop audit why --from web --to service:db", "audit why --from=shop/web --to=service:shop/db"},
		{"bank", "-n shop audit why --from deploy/web --to bank/db", "audit why --from=shop/deploy/web --to=bank/db"},
		{"shop", "audit why --from node:n1 --to example.com", "audit why --from=node:n1 --to=example.com"},
		{"shop", "policy verdict --from 192.0.2.1 --to=2001:db8::1", "policy verdict --from=192.0.2.1 --to=2001:db8::1"},
		{"shop", "fqdn cache list web --at -2h", "fqdn cache list shop/web --at -2h"},
		{"shop", "log tail -n 5", "log tail -n 5"},
		{"shop", "log append note -- --context x", "log append note -- --context x"},
		{"shop", "clustermesh connect --as west f", "clustermesh connect --as west f"},
		{"shop", "--context prod migrate check --live", "migrate check --live --kube-context=prod"},
		{"shop", "--on-node n2 doctor", inPod + "doctor"},
		{"shop", "doctor --help", "doctor --help"},
		{"shop", "cluster recover --yes", inPod + "cluster recover --yes"},
		{"shop", "--socket /x status", inPod + "--socket /x status"},
		{"shop", "--log " + here + " status", "--log " + here + " status"},
		{"shop", "--log " + here + "/none status", inPod + "--log " + here + "/none status"},
		{"shop", "--log s3://b/p status", inPod + "--log s3://b/p status"},
		{"shop", "--in-pod endpoint get web", inPod + "--namespace=shop endpoint get web"},
		{"shop", "--in-pod endpoint get bank/db", inPod + "endpoint get bank/db"},
		{"shop", "--in-pod endpoint list", inPod + "endpoint list"},
	} {
		p, root := newPlugin(nil, io.Discard, io.Discard)
		if err := p.line.Parse(root, strings.Fields(c.given)); err != nil {
			t.Fatal(err)
		}
		got := strings.Join(p.line.Args(c.context), " ")
		if p.line.RunsInPod() {
			got = inPod + strings.Join(p.line.PodArgs(c.context), " ")
		}
		if got != c.want {
			t.Errorf("%s, in the namespace %s:\n got %s\nwant %s", c.given, c.context, got, c.want)
		}
	}
}

func TestKubectlNamesNamespacesForTheLogin(t *testing.T) {
	t.Parallel()
	p, root := newPlugin(nil, io.Discard, io.Discard)
	if err := p.line.Parse(root, strings.Fields("audit why -n shop --from web --to service:bank/db")); err != nil {
		t.Fatal(err)
	}
	if got := p.line.Namespaces("default"); !slices.Equal(got, []string{"shop", "bank"}) {
		t.Errorf("the namespaces are %q", got)
	}
}

func TestKubectlWithoutCluster(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "missing")
	for given, want := range map[string]string{
		"audit why --help":     "\n  kubectl varve audit why --from web",
		"policy apply -n shop": "see `kubectl varve policy apply --help`",
		"status":               missing,
	} {
		var output bytes.Buffer
		RunKubectl(t.Context(), append(strings.Fields(given), "--kubeconfig", missing), nil, &output, &output)
		if !strings.Contains(output.String(), want) {
			t.Errorf("%s: prints %q, want %q in it", given, &output, want)
		}
	}
}
