package cli

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/testkit/testchart"
)

func TestHelmFlag(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	t.Chdir(t.TempDir())
	server := testchart.Serve(t)
	server.Add(t, "db", "1.0.0", map[string]string{
		"templates/all.yaml": diffShop + dbFrom("web", "{{ required `give a port` .Values.port }}", ""),
	})
	release := func(name, values string) string {
		return "--- {apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: " +
			name + ", namespace: shop}, spec: {values: {" + values + "}, " +
			"chart: {spec: {chart: " + name + ", version: 1.0.0, sourceRef: {kind: HelmRepository, name: charts}}}}}\n" +
			"--- {apiVersion: source.toolkit.fluxcd.io/v1, kind: HelmRepository, metadata: {name: charts}, spec: {url: '" + server.URL + "'}}\n"
	}
	check := func(command string, code int, want, not string) {
		t.Helper()
		got := varve(t, nil, "", strings.Fields(command)...)
		text := diffColumns.ReplaceAllString(got.stdout+got.stderr, " ")
		if got.code != code || !strings.Contains(text, want) || strings.Contains(text, not) {
			t.Errorf("%s: exit code %d, want %d with %q and without %q:\n%s", command, got.code, code, want, not, text)
		}
	}
	writeFiles(t, ".", map[string]string{"db.yaml": release("db", "port: 5432")})
	for _, args := range []string{"init -q", "add .", "-c user.name=a -c user.email=a@example.com -c commit.gpgsign=false commit -qm first"} {
		if out, err := exec.Command("git", strings.Fields(args)...).CombinedOutput(); err != nil {
			t.Fatalf("git %s: %v: %s", args, err, out)
		}
	}

	writeFiles(t, ".", map[string]string{"db.yaml": release("db", "port: 5433")})
	check("policy diff HEAD .", exit.No, "give --helm, or", "5433")
	check("policy validate --offline .", exit.No, "give --helm, or", "cnp/shop/db")
	if server.Requests() > 0 {
		t.Error("a chart is fetched without --helm")
	}
	check("policy diff HEAD . --helm", exit.No, "shop/web shop/db 5433/TCP", "not rendered")
	check("policy validate --offline . --helm", exit.Yes, "shop/db", "not rendered")
	if server.Requests() != 2 {
		t.Errorf("%d requests, want one for the index and one for the chart", server.Requests())
	}
	writeFiles(t, ".", map[string]string{"db.yaml": release("db", "port: 5432") + release("cilium", "")})
	check("migrate check . --helm", exit.Yes, "shop/db", "not rendered")

	// The policy of a release that fails on one side is neither removed nor added.
	writeFiles(t, ".", map[string]string{"db.yaml": release("db", "")})
	check("policy diff HEAD . --helm", exit.No, "give a port", "shop/web")
	check("policy diff . HEAD --helm", exit.No, "give a port", "shop/web")
	check("policy diff . . --helm", exit.Yes, "give a port", "shop/web")
	check("policy validate --offline db.yaml --helm", exit.No, "give a port", "cnp/shop/db")

	// Only a release that is not rendered marks the rows of its namespace.
	other := strings.Replace(dbFrom("job", "80", ""), "name: db", "name: other, namespace: shop", 1)
	writeFiles(t, ".", map[string]string{"db.yaml": release("db", "port: 5432") + other})
	check("policy diff HEAD . --helm", exit.No, "shop/db 80/TCP", "CAUTION")
	writeFiles(t, ".", map[string]string{"db.yaml": release("db", "") + other})
	check("policy diff HEAD . --helm", exit.No, "CAUTION", "No connection")

	t.Setenv("PATH", t.TempDir())
	check("policy validate --offline . --helm", exit.Usage, "install Helm", "not rendered")
}
