package cli

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// chartRepository makes a repository in which Flux deploys the chart apps/db. commit adds a commit, and checks its diff.
func chartRepository(t *testing.T, files map[string]string) (commit func(files map[string]string, code int, want string)) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	t.Chdir(t.TempDir())
	save := func(files map[string]string) {
		writeFiles(t, ".", files)
		for _, args := range []string{"init -q", "add .", "-c user.name=a -c user.email=a@example.com -c commit.gpgsign=false commit -qm a"} {
			if out, err := exec.Command("git", strings.Fields(args)...).CombinedOutput(); err != nil {
				t.Fatalf("git %s: %v: %s", args, err, out)
			}
		}
	}
	writeFiles(t, ".", map[string]string{
		"apps/kustomization.yaml":    "resources: [db.yaml]",
		"apps/db.yaml":               fluxRelease("reconcileStrategy: Revision", ""),
		"apps/db/Chart.yaml":         chartOfVersion("1.0.0"),
		"apps/db/templates/all.yaml": diffShop + dbFrom("web", "{{ .Values.port }}", ""),
		"apps/db/values.yaml":        "port: 5432",
	})
	save(files)
	return func(files map[string]string, code int, want string) {
		t.Helper()
		save(files)
		got := varve(t, nil, "", "policy", "diff", "HEAD^", "HEAD", "--helm")
		if text := got.stdout + got.stderr; got.code != code || !strings.Contains(text, want) {
			t.Errorf("%v: exit code %d, want %d with %q:\n%s", files, got.code, code, want, text)
		}
	}
}

func fluxRelease(ofChart, ofSpec string) string {
	return "{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: db, namespace: shop}, spec: {" +
		"chart: {spec: {chart: apps/db, sourceRef: {kind: GitRepository, name: flux-system}, " + ofChart + "}}, " + ofSpec + "}}\n"
}

func chartOfVersion(version string) string {
	return "apiVersion: v2\nname: db\nversion: " + version + "\n"
}

func TestFluxDeploysAChartWithANewVersion(t *testing.T) {
	commit := chartRepository(t, map[string]string{"apps/db.yaml": fluxRelease("", "")})
	commit(map[string]string{"apps/db/values.yaml": "port: 22"}, exit.No, "changes without a new version")
	commit(map[string]string{"apps/db/Chart.yaml": chartOfVersion("1.0.1")}, exit.No, "has changed since the last new version")
	commit(map[string]string{"apps/db/Chart.yaml": chartOfVersion("1.0.2")}, exit.Yes, "")
}

func TestARenderedReleaseIsDecided(t *testing.T) {
	const strategy = "reconcileStrategy: Revision, valuesFiles: [apps/db/values.yaml, prod.yaml]"
	files := func(n string) map[string]string {
		const unused = "unused: {kind: NetworkPolicy}"
		return map[string]string{
			"prod.yaml": "networkPolicy: {n: " + n + "}",
			"apps/db.yaml": fluxRelease(strategy, "valuesFrom: [{kind: ConfigMap, name: m}], values: {n: "+n+", "+unused+"}") +
				"--- {apiVersion: v1, kind: ConfigMap, metadata: {name: m, namespace: shop}, data: {values.yaml: '{n: " + n + ", " + unused + "}'}}",
			"apps/db/templates/more.yaml": "{{/* kind: NetworkPolicy " + n + " */}}",
		}
	}
	chartRepository(t, files("1"))(files("2"), exit.Yes, "")
}

func TestAPolicySelectsByALabelThatFluxChanges(t *testing.T) {
	const pod = "{apiVersion: v1, kind: Pod, metadata: {name: p, labels: {chart: '{{ .Chart.Version | replace \"+\" \"_\" }}'}}, spec: {}}"
	commit := chartRepository(t, map[string]string{"apps/db/templates/pod.yaml": pod})
	commit(map[string]string{
		"apps/db/templates/policy.yaml": "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p}, " +
			"spec: {podSelector: {matchLabels: {chart: 1.0.0_0a1b2c}}}}",
	}, exit.No, `a policy selects by "chart"`)
}

func TestAPolicyThatIsAHookChanges(t *testing.T) {
	hook := func(app string) map[string]string {
		return map[string]string{
			"apps/db/templates/hook.yaml": "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, " +
				"metadata: {name: h, annotations: {helm.sh/hook: pre-install}}, spec: {podSelector: {matchLabels: {app: " + app + "}}}}",
		}
	}
	chartRepository(t, hook("a"))(hook("b"), exit.No, "a policy that is a hook")
}

func TestADependencyOfAnUndecidedReleaseChanges(t *testing.T) {
	commit := chartRepository(t, map[string]string{
		"apps/db.yaml":       fluxRelease("reconcileStrategy: Revision", "valuesFrom: [{kind: Secret, name: absent}]"),
		"apps/db/Chart.yaml": chartOfVersion("1.0.0") + "dependencies: [{name: db, version: 1.0.0, repository: 'file://../../lib'}]",
		"lib/Chart.yaml":     chartOfVersion("1.0.0"),
	})
	commit(map[string]string{"lib/values.yaml": "port: 22"}, exit.No, "lacks the Secret")
}
