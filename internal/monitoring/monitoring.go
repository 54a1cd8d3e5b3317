// Package monitoring has alert rules for Prometheus, and dashboards for Grafana about the cluster, a node,
// DNS, policy, flows and traffic.
package monitoring

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Rules are the alert rules in Prometheus' format.
//
//go:embed rules.yaml
var Rules []byte

// RunbookURL is the page that explains what to do for each alert. The alert's name is added after a #.
const RunbookURL = "https://github.com/varve-net/varve/blob/main/docs/alerts.md"

// Files returns all files, by their names in the folder.
func Files() (map[string][]byte, error) {
	rules, err := withRunbooks()
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{"prometheus/varve.rules.yaml": rules}
	for _, d := range Dashboards() {
		doc, err := d.JSON()
		if err != nil {
			return nil, err
		}
		files["grafana/"+d.UID+".json"] = doc
	}
	return files, nil
}

// withRunbooks adds to each rule the link to its runbook.
func withRunbooks() ([]byte, error) {
	var doc yaml.Node
	if err := yaml.Unmarshal(Rules, &doc); err != nil {
		return nil, fmt.Errorf("rules.yaml: %w", err)
	}
	var name string
	var visit func(n *yaml.Node)
	visit = func(n *yaml.Node) {
		for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
			switch key, value := n.Content[i], n.Content[i+1]; key.Value {
			case "alert":
				name = value.Value
			case "annotations":
				url := RunbookURL + "#" + strings.ToLower(name)
				value.Content = append(value.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: "runbook_url"}, &yaml.Node{Kind: yaml.ScalarNode, Value: url})
			}
		}
		for _, c := range n.Content {
			visit(c)
		}
	}
	visit(&doc)
	return yaml.Marshal(&doc)
}

// Changed returns the files in a folder that [Install] would give another content.
func Changed(dir string) (paths []string, err error) {
	files, err := Files()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		path := filepath.Join(dir, filepath.FromSlash(name))
		old, unreadable := os.ReadFile(path)
		if !errors.Is(unreadable, fs.ErrNotExist) && !bytes.Equal(old, files[name]) {
			paths = append(paths, path)
		}
	}
	return paths, err
}

// Install writes all files to a folder, and returns their paths.
func Install(dir string) (written []string, err error) {
	files, err := Files()
	if err != nil {
		return nil, err
	}
	for name, data := range files {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return nil, err
		}
		if err := os.WriteFile(path, data, 0o644); err != nil { //nolint:gosec // other programs read them
			return nil, err
		}
		written = append(written, path)
	}
	return written, nil
}

// Manifests returns the files as objects of Kubernetes: a PrometheusRule for the Prometheus operator, and a
// ConfigMap with the label that Grafana's sidecar looks for.
func Manifests(namespace string) ([]byte, error) {
	rules, err := withRunbooks()
	if err != nil {
		return nil, err
	}
	var spec any
	if err := yaml.Unmarshal(rules, &spec); err != nil {
		return nil, err
	}
	dashboards := map[string]string{}
	for _, d := range Dashboards() {
		doc, err := d.JSON()
		if err != nil {
			return nil, err
		}
		dashboards[d.UID+".json"] = string(doc)
	}
	var out strings.Builder
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	for _, object := range []any{
		map[string]any{
			"apiVersion": "monitoring.coreos.com/v1", "kind": "PrometheusRule",
			"metadata": map[string]any{"name": "varve", "namespace": namespace}, "spec": spec,
		},
		map[string]any{
			"apiVersion": "v1", "kind": "ConfigMap",
			"metadata": map[string]any{"name": "varve-dashboards", "namespace": namespace, "labels": map[string]string{"grafana_dashboard": "1"}}, "data": dashboards,
		},
	} {
		if err := enc.Encode(object); err != nil {
			return nil, err
		}
	}
	return []byte(out.String()), enc.Close()
}

// Dashboard is a page of Grafana.
type Dashboard struct {
	UID, Title string
	Served     string // a metric of the agent or the DNS proxy; the user can choose the nodes that have it
	Rows       []Row
}

// Row is a row of panels.
type Row struct {
	Title  string
	Panels []Panel
}

// Panel shows the results of queries over time, or of one query as a number.
type Panel struct {
	Title, Help string
	Unit        string // in Grafana's notation
	Number      bool
	Queries     []Query
}

// Query is a query in PromQL. $instance is the chosen nodes.
type Query struct{ Expr, Legend string }

// JSON returns the dashboard in Grafana's format.
func (d Dashboard) JSON() ([]byte, error) {
	type object = map[string]any
	source := object{"type": "prometheus", "uid": "${datasource}"}
	var panels []object
	id, y := 0, 0
	for _, row := range d.Rows {
		id++
		panels = append(panels, object{"id": id, "type": "row", "title": row.Title, "gridPos": object{"x": 0, "y": y, "w": 24, "h": 1}, "panels": []any{}})
		y++
		width, height := 24/len(row.Panels), 8
		if row.Panels[0].Number {
			height = 4
		}
		for i, p := range row.Panels {
			id++
			var targets []object
			for n, q := range p.Queries {
				targets = append(targets, object{"refId": string(rune('A' + n)), "expr": q.Expr, "legendFormat": q.Legend, "datasource": source})
			}
			kind := "timeseries"
			options := object{"legend": object{"displayMode": "list", "placement": "bottom"}, "tooltip": object{"mode": "multi", "sort": "desc"}}
			if p.Number {
				kind, options = "stat", object{"reduceOptions": object{"calcs": []string{"lastNotNull"}}, "colorMode": "none", "graphMode": "area"}
			}
			panels = append(panels, object{
				"id": id, "type": kind, "title": p.Title, "description": p.Help, "datasource": source, "targets": targets, "options": options,
				"gridPos":     object{"x": i * width, "y": y, "w": width, "h": height},
				"fieldConfig": object{"defaults": object{"unit": p.Unit, "min": 0, "custom": object{"fillOpacity": 8, "lineWidth": 1}}, "overrides": []any{}},
			})
		}
		y += height
	}
	return json.MarshalIndent(object{
		"uid": d.UID, "title": d.Title, "tags": []string{"varve"}, "schemaVersion": 39, "version": 1, "refresh": "30s", "editable": true,
		"time": object{"from": "now-3h", "to": "now"}, "panels": panels,
		"links": []object{{"type": "dashboards", "tags": []string{"varve"}, "title": "varve", "asDropdown": true}},
		"templating": object{"list": []object{
			{"name": "datasource", "type": "datasource", "query": "prometheus", "label": "Prometheus"},
			{
				"name": "instance", "type": "query", "label": "Node", "datasource": source, "query": "label_values(" + d.Served + ", instance)",
				"multi": true, "includeAll": true, "allValue": ".*", "refresh": 2, "sort": 1, "current": object{"text": "All", "value": "$__all"},
			},
		}},
	}, "", "  ")
}
