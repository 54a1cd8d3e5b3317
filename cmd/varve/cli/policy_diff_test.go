package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

func deployment(name, labels, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: apps/v1, kind: Deployment, metadata: {name: %q}, "+
		"spec: {template: {metadata: {labels: {%s}}, spec: {%s}}}}\n", name, labels, spec)
}

func policyOfApp(name, app, rules string) string {
	return fmt.Sprintf("---\n{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, "+
		"metadata: {name: %s}, spec: {endpointSelector: {matchLabels: {app: %s}}, %s}}\n", name, app, rules)
}

func dbFrom(app, port, more string) string {
	return policyOfApp("db", "db", fmt.Sprintf("ingress: [{fromEndpoints: [{matchLabels: {app: %s}}], "+
		"toPorts: [{ports: [{port: %q, protocol: TCP}], %s}]}]", app, port, more))
}

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		os.MkdirAll(filepath.Dir(path), 0o700)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func diffOf(t *testing.T, before, after string, flags ...string) result {
	t.Helper()
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"old.yaml": before})
	return varve(t, nil, after, append([]string{"policy", "diff", filepath.Join(dir, "old.yaml"), "-"}, flags...)...)
}

var (
	diffColumns = regexp.MustCompile(`  +`)
	diffShop    = deployment("web", "app: web", "") + deployment("db", "app: db", "containers: [{ports: [{name: sql, containerPort: 5432}]}]")
)

func TestPolicyDiff(t *testing.T) {
	t.Parallel()
	db := dbFrom("web", "5432", "")
	webTo := func(rules string) string { return diffShop + policyOfApp("web", "web", "egress: ["+rules+"]") }
	http := func(rules string) string { return diffShop + dbFrom("web", "80", "rules: {http: ["+rules+"]}") }
	dns := func(pattern string) string {
		return webTo(`{toEntities: [host], toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchPattern: "` + pattern + `"}]}}]}`)
	}
	service := func(app string) string {
		return webTo("{toServices: [{k8sService: {serviceName: s, namespace: default}}]}") +
			"---\n{apiVersion: v1, kind: Service, metadata: {name: s}, spec: {selector: {app: " + app + "}}}\n"
	}
	group := func(cidr string) string {
		return webTo("{toCIDRSet: [{cidrGroupRef: g}]}") +
			"---\n{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: g}, spec: {externalCIDRs: [" + cidr + "]}}\n"
	}
	team := func(name string) string {
		return "{apiVersion: v1, kind: Namespace, metadata: {name: x, labels: {team: " + name + "}}}\n" + diffShop +
			policyOfApp("db", "db", "ingress: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.team: a}}]}]")
	}
	kafka := func(topic string) string {
		return diffShop + dbFrom("web", "9092", "rules: {kafka: [{topic: "+topic+"}]}")
	}
	const asNetworkPolicy = `---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: other}, spec: {podSelector: {matchLabels: {app: db}},
  ingress: [{from: [{podSelector: {matchLabels: {app: web}}}], ports: [{port: 5432}]}]}}`
	for _, c := range []struct {
		name, before, after string
		code                int
		want                string // a part of the output, with | between columns; "" for no warning
	}{
		{"another kind and name", diffShop + db, diffShop + asNetworkPolicy, exit.Yes, ""},
		{"the same ranges", webTo("{toCIDR: [10.0.0.0/8]}"), webTo("{toCIDR: [10.128.0.0/9, 10.0.0.0/9]}"), exit.Yes, ""},
		{"the same methods", http(`{method: "GET|PUT"}`), http("{method: PUT}, {method: GET}"), exit.Yes, "No connection"},
		{"a port", diffShop + db, diffShop + dbFrom("web", "5433", ""), exit.No, "Closes:\nFROM|TO|PORTS\ndefault/web|default/db|5432/TCP\n"},
		{"a named port", diffShop + dbFrom("web", "sql", ""),
			strings.Replace(diffShop, "5432", "1", 1) + dbFrom("web", "sql", ""), exit.No, "default/web|default/db|1/TCP"},
		{"isolation", diffShop, diffShop + db, exit.No,
			"everyone except default/web, host|default/db|all ports\ndefault/web|default/db|all ports but 5432/TCP"},
		{"egress stays closed", webTo("{toEntities: [world]}") + db,
			webTo("{toEntities: [world]}") + dbFrom("web", "5433", ""), exit.Yes, "the other end refuses"},
		{"a label", diffShop + db, strings.Replace(diffShop, "app: web", "app: www", 1) + db, exit.No, "default/web (changed)"},
		{"the host's network", diffShop + db, strings.Replace(diffShop, "spec: {}", "spec: {hostNetwork: true}", 1) + db,
			exit.No, "default/web|default/db|5432/TCP"},
		{"a workload appears", diffShop, diffShop + deployment("job", "", ""), exit.No, "default/job (added)"},
		{"policies alone", db, dbFrom("api", "5432", ""), exit.No, "Opens:\nFROM|TO|PORTS\ndefault/{app=api}|default/{app=db}|5432/TCP"},
		{
			"only unknown pods", diffShop + db,
			diffShop + strings.Replace(db, "{app: web}}", "{app: web}, matchExpressions: [{key: canary, operator: DoesNotExist}]}", 1),
			exit.No, "default/{app=web,canary=(other)}",
		},
		{"labels of a namespace", team("b"), team("a"), exit.No, "x/{}|default/db|all ports"},
		{"an exception", webTo("{toCIDR: [10.0.0.0/8]}"),
			webTo("{toCIDRSet: [{cidr: 10.0.0.0/8, except: [10.1.0.0/16]}]}"), exit.No, "default/web|10.1.0.0/16|all ports"},
		{"a name stays open", webTo("{toEntities: [world]}"), webTo("{toFQDNs: [{matchName: a.io}]}"),
			exit.No, "Stays open by name:\nFROM|TO|PORTS\ndefault/web|name a.io|all ports"},
		{"a wider pattern", webTo(`{toFQDNs: [{matchPattern: "*.a.io"}]}`),
			webTo(`{toFQDNs: [{matchPattern: "**.a.io"}]}`), exit.No, "Opens:\nFROM|TO|PORTS\ndefault/web|name **.a.io"},
		{"fewer questions", dns("*"), dns("*.a.io"), exit.No, "Lets less pass inside"},
		{"more requests", http("{path: /a/b}"), http(`{path: "/a/.*"}`), exit.No, "Lets more pass inside"},
		{"other requests", http("{path: /a}"), http("{path: /b}"), exit.No, "Changes what passes inside"},
		{"a service", service("db"), service("web"), exit.No, "Closes:\nFROM|TO|PORTS\ndefault/web|default/db|all ports"},
		{
			"an unknown service", webTo("{}"), webTo("{toServices: [{k8sService: {serviceName: s, namespace: default}}]}"),
			exit.No, "default/{backend-of=s}",
		},
		{"a group of ranges", group("192.0.2.0/24"), group("192.0.2.0/25"), exit.No, "192.0.2.0/24 (except 192.0.2.0/25)"},
		{"what varve lacks stays", kafka("a"), kafka("a"), exit.Yes, "uses what varve lacks"},
		{"what varve lacks changes", kafka("a"), kafka("b"), exit.No, "cannot judge in full:\nOBJECT\nCiliumNetworkPolicy db"},
		{"a replaced object changes", db + dbFrom("web", "1", ""),
			dbFrom("web", "2", "") + dbFrom("web", "1", ""), exit.No, "cannot judge in full"},
		{"a misspelt field", db, strings.Replace(db, "fromEndpoints", "fromEndponts", 1), exit.Usage, "stdin:2"},
		{"a misspelt kind", db, strings.Replace(db, "NetworkPolicy", "NetworkPolcy", 1), exit.Usage, "stdin:2"},
		{"no YAML", db, "{", exit.Usage, "stdin"},
		{"nothing", "", "a: b", exit.Usage, "neither side"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := diffOf(t, c.before, c.after)
			strayStderr := c.want == "" && got.stderr != ""
			if got.code != c.code || !strings.Contains(diffColumns.ReplaceAllString(got.stdout, "|")+got.stderr, c.want) || strayStderr {
				t.Errorf("exit code %d, want %d and %q:\n%s%s", got.code, c.code, c.want, got.stdout, got.stderr)
			}
		})
	}
}

func TestPolicyDiffOfManyWorkloads(t *testing.T) {
	t.Parallel()
	workloads, policies := deployment("a|`b`\n@c <d>", "app: app0", ""), ""
	for i := range 300 {
		workloads += deployment(fmt.Sprint(strings.Repeat("w", 240), i), fmt.Sprint("app: app", i), "")
		policies += policyOfApp(fmt.Sprint("p", i), fmt.Sprint("app", i),
			fmt.Sprintf("ingress: [{fromEndpoints: [{matchLabels: {app: app%d}}]}]", i+1))
	}
	deny := "---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}"
	if got := diffOf(t, workloads, workloads+deny); !strings.Contains(diffColumns.ReplaceAllString(got.stdout, "|"),
		"PORTS\neveryone except host|default/*|all ports\n\n") {
		t.Errorf("a default deny is not one row:\n%s", got.stdout)
	}
	got := diffOf(t, workloads, workloads+policies, "-o", "markdown")
	if len(got.stdout) > 60_000 || !strings.Contains(got.stdout, "`default/a\\|'b' @c <d>, ") || !strings.Contains(got.stdout, "more, to ") {
		t.Errorf("%d bytes of Markdown:\n%.2000s", len(got.stdout), got.stdout)
	}
	var doc struct {
		Changes []struct{ From, To struct{ AllExcept bool } }
	}
	err := json.Unmarshal([]byte(diffOf(t, workloads, workloads+policies, "-o", "json").stdout), &doc)
	if err != nil || len(doc.Changes) != 300 || !doc.Changes[0].From.AllExcept {
		t.Errorf("JSON has %d changes, want 300: %v", len(doc.Changes), err)
	}
}

func TestPolicyDiffOfRevisions(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		"base/kustomization.yaml": "resources: [all.yaml]", "base/all.yaml": diffShop + dbFrom("web", "1", ""),
		"prod/kustomization.yaml": "namespace: shop\nresources: [../base]", "values.yaml": "replicas: 1",
	})
	t.Chdir(dir)
	for _, args := range []string{"init -q", "add .", "-c user.name=a -c user.email=a@example.com -c commit.gpgsign=false commit -qm first"} {
		if out, err := exec.Command("git", strings.Fields(args)...).CombinedOutput(); err != nil {
			t.Fatalf("git %s: %v: %s", args, err, out)
		}
	}
	writeFiles(t, dir, map[string]string{"base/all.yaml": diffShop + dbFrom("web", "2", "")})
	for args, code := range map[string]int{
		"HEAD .": exit.No, "HEAD:prod/ prod": exit.No, "HEAD HEAD:./prod": exit.Yes,
		"HEAD:none prod": exit.Usage, "none .": exit.Usage, "HEAD:../x .": exit.Usage, "-- --output=x .": exit.Usage,
	} {
		got := varve(t, nil, "", append([]string{"policy", "diff"}, strings.Fields(args)...)...)
		if got.code != code || (code == exit.No && !strings.Contains(got.stdout, "shop/web   shop/db   2/TCP")) {
			t.Errorf("%s: got %+v, want exit code %d", args, got, code)
		}
	}
	writeFiles(t, dir, map[string]string{"prod/kustomization.yaml": `
resources: [../base]
patches: [{target: {kind: Deployment}, patch: "[{op: remove, path: /spec/template/metadata/labels/app}]"}]`})
	if got := varve(t, nil, "", "policy", "diff", "HEAD", "."); got.code != exit.No || !strings.Contains(got.stdout, "default/db") {
		t.Errorf("a patch of labels: got %+v", got)
	}
}

func TestPolicyDiffWithoutDefaultDeny(t *testing.T) {
	t.Parallel()
	adds := diffShop + policyOfApp("adds", "db",
		`enableDefaultDeny: {ingress: false}, ingress: [{toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{path: /a}]}}]}]`)
	if got := diffOf(t, diffShop, adds); !strings.HasPrefix(got.stdout, "Would open") || strings.Contains(got.stdout, "inside") {
		t.Errorf("rules that refuse nothing: %+v", got)
	}
	if got := diffOf(t, adds, adds+dbFrom("web", "5432", "")); !strings.Contains(got.stdout, "http(/a)") {
		t.Errorf("another policy isolates: %+v", got)
	}
}

func TestPolicyDiffNamesProtocolsWithoutPorts(t *testing.T) {
	t.Parallel()
	selected := diffShop + policyOfApp("db", "db", "egress: [{toEntities: [all]}]")
	for want, got := range map[string]result{
		"close for: default/db": diffOf(t, diffShop, selected),
		"open for: default/db":  diffOf(t, selected, diffShop),
	} {
		if !strings.Contains(got.stdout+got.stderr, want) {
			t.Errorf("want %q in %+v", want, got)
		}
	}
}
