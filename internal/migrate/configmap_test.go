package migrate

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/deploy/helm"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/input"
)

// stockSettings returns the keys that Cilium's chart of a version writes by default, with their values.
// The version "" gives the keys that only options write.
func stockSettings(t *testing.T, version string) map[string]string {
	t.Helper()
	table, err := os.ReadFile("testdata/cilium-keys.txt")
	if err != nil {
		t.Fatal(err)
	}
	data := map[string]string{}
	for line := range strings.Lines(string(table)) {
		key, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		versions, value, _ := strings.Cut(rest, " ")
		listed := versions == version || (version != "" && strings.Contains(versions, version))
		if key != "#" && listed {
			data[key] = value
		}
	}
	if len(data) < 100 {
		t.Fatalf("the table has only %d keys for the version %q", len(data), version)
	}
	return data
}

// checkConfigMap judges a cilium-config with this data, and more manifests.
func checkConfigMap(t *testing.T, data map[string]string, manifests ...input.File) *Report {
	t.Helper()
	text, err := json.Marshal(map[string]any{
		"apiVersion": "v1", "kind": "ConfigMap", "metadata": map[string]string{"name": "cilium-config"}, "data": data,
	})
	if err != nil {
		t.Fatal(err)
	}
	in := Installation{Manifests: append(manifests, input.File{Name: "config", Text: text}), Preview: kubernetes.Preview}
	r, err := Check(in, helm.Files)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func wantNoDecision(t *testing.T, r *Report) {
	t.Helper()
	for _, l := range r.Lines {
		if !l.Verdict.passes() {
			t.Errorf("%s: %s: %s", l.Subject, l.Verdict, l.Note)
		}
	}
}

// valueAt returns the printed value at a path, as text.
func valueAt(r *Report, path string) string {
	var value any = r.Values
	for key := range strings.SplitSeq(path, ".") {
		fields, _ := value.(map[string]any)
		value = fields[key]
	}
	return text(value)
}

func TestStockConfigMapsPass(t *testing.T) {
	const want = `{"ipam":{"mode":"cluster-pool","operator":{"clusterPoolIPv4PodCIDRList":["10.0.0.0/8"]}},` +
		`"ipv4":{"enabled":"true"},"ipv6":{"enabled":"false"},"kubeProxyReplacement":false,"policyCIDRMatchMode":"cilium"}`
	for _, version := range []string{"1.17", "1.18", "1.19", "1.20"} {
		t.Run(version, func(t *testing.T) {
			r := checkConfigMap(t, stockSettings(t, version))
			wantNoDecision(t, r)
			if diff := cmp.Diff(want, text(r.Values)); diff != "" {
				t.Errorf("values (-want +got):\n%s", diff)
			}
		})
	}
}

func TestKeysOfOptionsAreKnown(t *testing.T) {
	for _, l := range checkConfigMap(t, stockSettings(t, "")).Lines {
		if l.Note == notKnown {
			t.Errorf("%s is not known", l.Subject)
		}
	}
}

func TestKeysCarryOver(t *testing.T) {
	for _, tt := range []struct{ key, value, path, want string }{
		{"policy-deny-response", "icmp", "policyDenyResponse", "icmp"},
		{"log-opt", `{"format":"json-ts"}`, "logOptions.format", "json"},
		{"log-opt", "format=json,level=warning", "logOptions.level", "warn"},
		{"ipsec-key-file", "/etc/ipsec/current", "encryption.ipsec.keyFile", "current"},
		{"unmanaged-pod-watcher-interval", "0", "operator.unmanagedPodWatcher.restart", "false"},
		{"unmanaged-pod-watcher-interval", "0s", "operator.unmanagedPodWatcher.restart", "false"},
		{"unmanaged-pod-watcher-interval", "30s", "operator.unmanagedPodWatcher.restart", ""},
	} {
		r := checkConfigMap(t, map[string]string{"enable-ipsec": "true", tt.key: tt.value})
		wantNoDecision(t, r)
		if got := valueAt(r, tt.path); got != tt.want {
			t.Errorf("%s=%s gives %s=%q, want %q", tt.key, tt.value, tt.path, got, tt.want)
		}
	}
}

func TestKeysWithoutEquivalentAreReported(t *testing.T) {
	for _, tt := range []struct {
		key, value string
		want       Verdict
	}{
		{"enable-custom-calls", "true", Lacks},
		{"enable-high-scale-ipcache", "true", Lacks},
		{"policy-deny-response", "reset", Lacks},
		{"log-opt", `{"syslog.level":"info"}`, Unknown},
		{"log-opt", "${OPTIONS}", Unknown},
		{"unmanaged-pod-watcher-interval", "${INTERVAL}", Unknown},
	} {
		l := checkConfigMap(t, map[string]string{tt.key: tt.value}).Lines[0]
		if l.Subject != tt.key || l.Verdict != tt.want {
			t.Errorf("%s=%s: got %+v, want %s", tt.key, tt.value, l, tt.want)
		}
	}
}
