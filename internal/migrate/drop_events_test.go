package migrate

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/varve-net/varve/deploy/helm"
	"github.com/varve-net/varve/internal/x/input"
)

func TestDropEventsCarryOver(t *testing.T) {
	chart, err := loadChart(helm.Files)
	if err != nil {
		t.Fatal(err)
	}
	known, err := loadKnowledge()
	if err != nil {
		t.Fatal(err)
	}
	for values, on := range map[string]bool{
		"hubble: {dropEventEmitter: {enabled: true, interval: 1m, reasons: [policy_denied]}}": true,
		"extraConfig: {hubble-drop-events: 'true', hubble-drop-events-interval: 1m}":          true,
		"hubble: {dropEventEmitter: {enabled: false, interval: 2m}}":                          false,
		"hubble: {enabled: false, dropEventEmitter: {enabled: true}}":                         false,
	} {
		r := Installation{Values: []input.File{{Name: "values", Text: []byte(values)}}}.check(chart, known)
		text, err := json.Marshal(r.Values)
		if err != nil || !r.OK || strings.Contains(string(text), `"dropEvents":{"enabled":true}`) != on {
			t.Errorf("%s gives %s (%v): %+v", values, text, err, r.Lines)
		}
	}
}
