package monitoring

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// All alerts must be in the documentation, and all queried metrics must exist.
func TestAlertsAndMetricsAreDocumented(t *testing.T) {
	read := func(name string) string {
		b, err := os.ReadFile("../../docs/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	alerts, metrics := read("alerts.md"), read("reference/metrics.md")
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(string(Rules), -1) {
		if !strings.Contains(alerts, "\n## "+m[1]+"\n") {
			t.Errorf("docs/alerts.md does not say what to do about %s", m[1])
		}
	}
	queries := string(Rules)
	for _, d := range Dashboards() {
		for _, r := range d.Rows {
			for _, p := range r.Panels {
				for _, q := range p.Queries {
					queries += "\n" + q.Expr
				}
			}
		}
	}
	for name := range strings.FieldsSeq(strings.Join(regexp.MustCompile(`\b(?:varve|hubble)_\w+`).FindAllString(queries, -1), " ")) {
		base := regexp.MustCompile(`_(bucket|count|sum)$`).ReplaceAllString(name, "")
		if !strings.Contains(metrics, "`"+name+"`") && !strings.Contains(metrics, "`"+base+"`") {
			t.Errorf("%s is asked for, and no documented metric", name)
		}
	}
}

func TestManifests(t *testing.T) {
	got, err := Manifests("monitoring")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"kind: PrometheusRule", "grafana_dashboard: \"1\"", "alerts.md#varveagentdown", "varve-policy.json"} {
		if !strings.Contains(string(got), want) {
			t.Errorf("%s is missing", want)
		}
	}
}
