package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/cmd/varve/internal/agentflags"
	"github.com/varve-net/varve/internal/kit/setting"
)

const labelled = "drop:labelsContext=source_pod,source_app"

// The commas in an option do not separate the items of the list.
func TestHubbleMetricsInTheFile(t *testing.T) {
	flags := agentflags.Set(writeConfig(t, "hubble-metrics:\n- "+labelled+"\n- flow\n"))
	if err := setting.Load(flags); err != nil {
		t.Fatal(err)
	}
	got, err := flags.GetStringArray("hubble-metrics")
	if diff := cmp.Diff([]string{labelled, "flow"}, got); diff != "" || err != nil {
		t.Errorf("%v\n%s", err, diff)
	}
}

func TestMigrateHubbleMetrics(t *testing.T) {
	for values, want := range map[string]string{
		"prometheus: {enabled: true}\nextraConfig:\n  hubble-metrics: flow " + labelled: "- " + labelled,
		"prometheus: {enabled: true}\nhubble: {metrics: {enabled: [drop, kafka]}}":      "varve serves drop, flow, dns, http",
		"hubble: {metrics: {enabled: [httpV2, http]}}":                                  "exclude each other",
		"hubble: {metrics: {enabled: [drop]}}":                                          "works only with prometheus.enabled=true",
	} {
		path := filepath.Join(t.TempDir(), "values.yaml")
		if err := os.WriteFile(path, []byte(values), 0o600); err != nil {
			t.Fatal(err)
		}
		got := varve(t, nil, "", "migrate", "check", "--values", path)
		if !strings.Contains(strings.Join(strings.Fields(got.stdout+got.stderr), " "), want) {
			t.Errorf("%s\nlacks %q in %+v", values, want, got)
		}
	}
}
