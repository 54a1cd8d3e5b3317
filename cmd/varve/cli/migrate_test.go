package cli

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/migrate"
	"github.com/varve-net/varve/verdict/finding"
)

func checkMigration(t *testing.T, stdin string, args ...string) (report migrate.Report) {
	t.Helper()
	got := varve(t, nil, stdin, append([]string{"migrate", "check", "-o", "json"}, args...)...)
	if err := json.Unmarshal([]byte(got.stdout), &report); err != nil {
		t.Fatalf("%v: %+v", err, got)
	}
	answered := slices.Contains([]int{exit.Yes, exit.No, finding.ExitUndecided}, got.code)
	if report.OK != (got.code == exit.Yes) || !answered {
		t.Errorf("exit code %d, with ok=%t", got.code, report.OK)
	}
	return report
}

func wantValues(t *testing.T, report migrate.Report, text string) {
	t.Helper()
	var want map[string]any
	if err := yaml.Unmarshal([]byte(text), &want); err != nil {
		t.Fatal(err)
	}
	if want["policyCIDRMatchMode"] == nil { // each installation without that value needs it
		want["policyCIDRMatchMode"] = "cilium"
	}
	if diff := cmp.Diff(want, report.Values); diff != "" {
		t.Errorf("values (-want +got):\n%s", diff)
	}
}

// In these files a comment such as "#= lacks" gives the verdict on its line. Other lines must have none.
func TestMigrateJudgesEachLine(t *testing.T) {
	t.Parallel()
	const dir = "testdata/migrate"
	report := checkMigration(t, "", "--values", dir+"/values.yaml", dir)
	got, want := map[string]migrate.Verdict{}, map[string]migrate.Verdict{}
	for _, l := range report.Lines {
		if l.Line > 0 {
			got[l.Place()] = l.Verdict
		}
	}
	for _, name := range []string{"values.yaml", "apps/objects.yaml"} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		for i, line := range strings.Split(string(text), "\n") {
			if _, verdict, ok := strings.Cut(line, "#= "); ok {
				want[fmt.Sprintf("%s/%s:%d", dir, name, i+1)] = migrate.Verdict(verdict)
			}
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(map[string]int{"Deployment": 1}, report.PassedOver); diff != "" {
		t.Error(diff)
	}
	wantValues(t, report,
		`{k8sServiceHost: localhost, k8sServicePort: 7445, bpf: {masquerade: true}, encryption: {enabled: true},
 policyEnforcementMode: always, policyCIDRMatchMode: nodes,
  ipam: {mode: cluster-pool, operator: {clusterPoolIPv4PodCIDRList: [10.0.0.0/8]}}, ipv6: {enabled: false}, dnsProxy: {minTtl: 60},
  loadBalancer: {mode: dsr}, l2announcements: {enabled: true}, bgpControlPlane: {enabled: true, secretsNamespace: {name: bgp}},
  enableLBIPAM: false,
  extraConfig: {bpf-ct-timeout-regular-tcp: 6h0m0s, bpf-ct-timeout-service-any: 2m},
  podAnnotations: {example.org/team: net}, affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: []}}}`)
}

func TestMigrateFindsValuesWherePeopleKeepThem(t *testing.T) {
	t.Parallel()
	const values = "{routingMode: native, ipam: {mode: kubernetes}}"
	wide := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(values)) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	for _, tt := range []struct{ flag, text string }{
		{"--values", values},
		{"--values", string(wide)},
		{"--values", "cilium: " + values},
		{"--values", "routingMode: tunnel\nipam: {mode: kubernetes}\n---\nroutingMode: native"},
		{"--values", "{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: cilium}, spec: {values: " + values + "}}"},
		{"-f", "{apiVersion: helm.cattle.io/v1, kind: HelmChartConfig, metadata: {name: rke2-cilium}, spec: {valuesContent: '" + values + "'}}"},
		{
			"-f",
			"{apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {name: net}, spec: {sources: [{chart: cilium, helm: {valuesObject: " +
				values + "}}]}}",
		},
		{
			"-f",
			"{apiVersion: v1, kind: ConfigMap, metadata: {name: cilium-config}, " +
				"data: {routing-mode: native, ipam: kubernetes, enable-ipsec: 'false'}}",
		},
	} {
		report := checkMigration(t, tt.text, tt.flag, "-")
		if !report.OK {
			t.Errorf("%s: %v", tt.text, report.Lines)
		}
		wantValues(t, report, "{routingMode: native, kubeProxyReplacement: false, ipv6: {enabled: false}}")
	}
}

func TestMigrateExitCodes(t *testing.T) {
	t.Parallel()
	closed := httptest.NewServer(nil)
	closed.Close()
	for _, tt := range []struct {
		stdin string
		args  []string
		code  int
		says  string
	}{
		{"", nil, exit.Usage, "nothing to check"},
		{"", []string{"--values", "testdata/none.yaml"}, exit.Usage, "none.yaml"},
		{"", []string{"--values", "testdata"}, exit.Usage, "is a folder"},
		{"a: [", []string{"--values", "-"}, finding.ExitUndecided, "not YAML"},
		{"- a", []string{"--values", "-"}, finding.ExitUndecided, "must be a mapping"},
		{"", []string{"--values", "-"}, exit.Yes, "mode: cluster-pool"},
		{"", []string{"--kubeconfig", kubeconfigFor(t, closed.URL)}, exit.Failure, "connection refused"},
	} {
		got := varve(t, nil, tt.stdin, append([]string{"migrate", "check"}, tt.args...)...)
		if got.code != tt.code || !strings.Contains(got.stdout+got.stderr, tt.says) {
			t.Errorf("%v: %+v; want %d and %q", tt.args, got, tt.code, tt.says)
		}
	}
}

func kubeconfigFor(t *testing.T, server string) string {
	return writeConfig(t, `{apiVersion: v1, kind: Config, current-context: c, `+
		`contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c, cluster: {server: "`+server+`"}}]}`)
}

func TestMigrateReadsALiveCluster(t *testing.T) {
	t.Parallel()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	fmt.Fprint(w, `{"config": {"k8sServiceHost": "api.example", "kubeProxyReplacement": true, "MTU": 1400}}`)
	w.Close()
	release := base64.StdEncoding.EncodeToString([]byte(base64.StdEncoding.EncodeToString(packed.Bytes())))
	list := func(version, kind, more, item string) string {
		return fmt.Sprintf(`{apiVersion: %s, kind: %sList, metadata: {continue: "%s"}, items: [%s]}`, version, kind, more, item)
	}
	answers := map[string]string{
		"/apis":   `{groups: [{name: cilium.io, versions: [{groupVersion: cilium.io/v2}, {groupVersion: cilium.io/v2alpha1}]}]}`,
		"/api/v1": `{resources: [{name: configmaps, kind: ConfigMap}, {name: secrets, kind: Secret}, {name: services, kind: Service}]}`,

		"/apis/cilium.io/v2":       `{resources: [{name: ciliumnetworkpolicies, kind: CiliumNetworkPolicy}]}`,
		"/apis/cilium.io/v2alpha1": `{resources: [{name: ciliuml2announcementpolicies, kind: CiliumL2AnnouncementPolicy}]}`,
		"/api/v1/configmaps": list("v1", "ConfigMap", "",
			`{metadata: {name: cilium-config, annotations: {meta.helm.sh/release-name: net, meta.helm.sh/release-namespace: cni}},
			data: {mtu: "1300", ipam: kubernetes, kube-proxy-replacement: "true", prometheus-serve-addr: ":9090",
			enable-gateway-api: "true", brand-new: x}}`),
		"/api/v1/namespaces/cni/secrets": list("v1", "Secret", "",
			`{metadata: {name: sh.helm.release.v1.net.v3}, type: helm.sh/release.v1, data: {release: "`+release+`"}}`),
		"/apis/cilium.io/v2/ciliumnetworkpolicies": list("cilium.io/v2", "CiliumNetworkPolicy", "/2",
			`{metadata: {name: a, namespace: x, uid: "1"}, spec: {endpointSelector: {}, ingress: [{}]}, status: {}}`),
		"/apis/cilium.io/v2/ciliumnetworkpolicies/2": list("cilium.io/v2",
			"CiliumNetworkPolicy", "", `{metadata: {name: b, namespace: x}, spec: {}}`),
		"/apis/cilium.io/v2alpha1/ciliuml2announcementpolicies": list("cilium.io/v2alpha1",
			"CiliumL2AnnouncementPolicy", "", `{metadata: {name: lan}}`),
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, ok := answers[r.URL.Path+r.URL.Query().Get("continue")]
		doc, err := yaml.YAMLToJSON([]byte(strings.ReplaceAll(text, "\t", " ")))
		switch {
		case r.Method != http.MethodGet || err != nil:
			t.Errorf("%s %s: %v", r.Method, r.URL, err)
		case r.URL.Path == "/api/v1/services":
			w.WriteHeader(http.StatusForbidden)
		case !ok:
			w.WriteHeader(http.StatusNotFound)
		default:
			w.Header().Set("Content-Type", "application/json")
			w.Write(doc)
		}
	}))
	defer server.Close()
	report := checkMigration(t, "", "--kubeconfig", kubeconfigFor(t, server.URL))
	for subject, verdict := range map[string]migrate.Verdict{
		"MTU": migrate.Tuning, "mtu": migrate.Carries, "enable-gateway-api": migrate.Unknown,
		"brand-new": migrate.Unknown, "Service": migrate.Unknown,
		"CiliumNetworkPolicy x/a": migrate.Carries, "CiliumNetworkPolicy x/b": migrate.Invalid, "CiliumL2AnnouncementPolicy lan": migrate.Tuning,
	} {
		if !slices.ContainsFunc(report.Lines, func(l migrate.Line) bool {
			return l.Subject == subject && l.Verdict == verdict && l.Place() == "cluster"
		}) {
			t.Errorf("%s is not %s in %v", subject, verdict, report.Lines)
		}
	}
	wantValues(t, report, "{k8sServiceHost: api.example, MTU: 1280, prometheus: {enabled: true, port: 9090}, ipv6: {enabled: false}}")
}

func TestMigrateKnowsTheLimitsOfServices(t *testing.T) {
	t.Parallel()
	for annotation, want := range map[string]migrate.Verdict{
		"src-ranges-policy: deny": migrate.Carries, "type: NodePort": migrate.Carries,
		"node: edge": migrate.Carries, "node-selector: a=b": migrate.Carries,
		"src-ranges-policy: block": migrate.Invalid, "node-selector: a>1": migrate.Invalid, "proxy-delegation: none": migrate.Lacks,
	} {
		report := checkMigration(t,
			"{apiVersion: v1, kind: Service, metadata: {name: s, annotations: {service.cilium.io/"+annotation+"}}}", "-f", "-")
		i := slices.IndexFunc(report.Lines, func(l migrate.Line) bool { return l.Subject == "Service s" })
		if i < 0 || report.Lines[i].Verdict != want {
			t.Errorf("%s is not %s: %v", annotation, want, report.Lines)
		}
	}
}

func TestMigrateWarnsOfToServicesWithAnExternalName(t *testing.T) {
	t.Parallel()
	report := checkMigration(t, `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p},
 spec: {endpointSelector: {}, egress: [{toServices: [{k8sService: {serviceName: db}}]}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {type: ExternalName, externalName: db.example.com}}`, "-f", "-")
	if !slices.ContainsFunc(report.Lines, func(l migrate.Line) bool { return strings.Contains(l.Note, "toFQDNs") }) {
		t.Errorf("no line names toFQDNs: %v", report.Lines)
	}
}
