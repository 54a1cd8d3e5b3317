// Command monitoring writes deploy/kubernetes/monitoring.yaml: Prometheus and Grafana, with the alert rules and
// dashboards of internal/monitoring.
package main

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/monitoring"
)

const (
	target = "deploy/kubernetes/monitoring.yaml"
	// checksum is replaced in objects.yaml, so that a new configuration restarts the pod.
	checksum = "CHECKSUM"
)

//go:embed objects.yaml
var objects []byte

// config has a folder for each ConfigMap.
//
//go:embed config
var config embed.FS

// home is Grafana's first page. It says why the others are empty.
var home = monitoring.Dashboard{UID: "varve-home", Title: "varve / home", Served: "up", Rows: []monitoring.Row{
	{Title: "Without the Helm value prometheus.enabled=true, all dashboards are empty", Panels: []monitoring.Panel{
		{Title: "Agents with metrics", Number: true, Queries: []monitoring.Query{{Expr: `sum(up{job="varve-agent"}) or vector(0)`}}},
		{Title: "Agents without metrics", Number: true, Queries: []monitoring.Query{{Expr: `count(up{job="varve-agent"} == 0) or vector(0)`}}},
		{
			Title: "DNS proxies with metrics (prometheus.metricsService=true)", Number: true,
			Queries: []monitoring.Query{{Expr: `sum(up{job="dns-proxy"}) or vector(0)`}},
		},
	}},
	{Title: "Alerts", Panels: []monitoring.Panel{{
		Title: "Firing", Help: "Prometheus has the details at http://localhost:9090/alerts",
		Queries: []monitoring.Query{{Expr: `count by (alertname) (ALERTS{alertstate="firing"})`, Legend: "{{alertname}}"}},
	}}},
}}

func main() {
	text, err := generate()
	if err == nil {
		err = os.WriteFile(target, text, 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "monitoring:", err)
		os.Exit(1)
	}
}

func generate() ([]byte, error) {
	data, err := configMaps()
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	for _, name := range slices.Sorted(maps.Keys(data)) {
		if err := enc.Encode(struct {
			APIVersion     string `yaml:"apiVersion"`
			Kind           string
			Metadata, Data map[string]string
		}{"v1", "ConfigMap", map[string]string{"name": name, "namespace": "varve-monitoring"}, data[name]}); err != nil {
			return nil, err
		}
	}
	if err := enc.Close(); err != nil {
		return nil, err
	}
	sum := sha256.Sum256(out.Bytes())
	return slices.Concat(bytes.Replace(objects, []byte(checksum), fmt.Appendf(nil, `"%x"`, sum[:8]), 1), []byte("---\n"), out.Bytes()), nil
}

// configMaps returns the files of each ConfigMap.
func configMaps() (map[string]map[string]string, error) {
	files, err := monitoring.Files()
	if err != nil {
		return nil, err
	}
	files["grafana/"+home.UID+".json"], err = home.JSON()
	if err != nil {
		return nil, err
	}
	for _, name := range []string{
		"prometheus/prometheus.yml", "prometheus/setup.rules.yaml", "provisioning/datasource.yaml", "provisioning/dashboards.yaml",
	} {
		files[name], err = config.ReadFile("config/" + name)
		if err != nil {
			return nil, err
		}
	}
	data := map[string]map[string]string{"prometheus": {}, "grafana": {}, "provisioning": {}}
	for name, text := range files {
		if path.Ext(name) == ".json" { // `kubectl apply` copies each object into an annotation, which holds 256 KiB
			var compact bytes.Buffer
			if err := json.Compact(&compact, text); err != nil {
				return nil, err
			}
			text = append(compact.Bytes(), '\n')
		}
		data[path.Dir(name)][path.Base(name)] = string(text)
	}
	return data, nil
}
