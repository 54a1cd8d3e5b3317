package migrate

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/varve-net/varve/deploy/helm"
	"github.com/varve-net/varve/internal/x/input"
)

func TestCiliumEndpointsCarryOver(t *testing.T) {
	chart, err := loadChart(helm.Files)
	if err != nil {
		t.Fatal(err)
	}
	known, err := loadKnowledge()
	if err != nil {
		t.Fatal(err)
	}
	for values, on := range map[string]bool{
		"disableEndpointCRD: false":                    true,
		`disableEndpointCRD: "false"`:                  true, // as in older charts of Cilium
		"extraConfig: {disable-endpoint-crd: 'false'}": true,
		"disableEndpointCRD: true":                     false,
		"MTU: 1400":                                    false,
	} {
		r := Installation{Values: []input.File{{Name: "values", Text: []byte(values)}}}.check(chart, known)
		if text, err := json.Marshal(r.Values); err != nil || !r.OK || strings.Contains(string(text), `"disableEndpointCRD":false`) != on {
			t.Errorf("%s gives %s (%v): %+v", values, text, err, r.Lines)
		}
	}
}
