package servicespec

import (
	"strings"
	"testing"
)

func TestMisplacedDescription(t *testing.T) {
	t.Parallel()
	const l2 = "{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, "
	for text, path := range map[string]string{
		"{apiVersion: v1, kind: Service, metadata: {name: s}, spec: {ports: [{port: 80, description: d}]}}": "spec.ports[0].description",
		l2 + "metadata: {name: p, namespace: shop, description: d}}":                                        "metadata.description",
		l2 + "metadata: {name: p}, spec: {externalIPs: true, description: d}}":                              "spec.description",
	} {
		if m, err := Parse("test", []byte(text)); err != nil || len(m.Warnings) != 1 || !strings.Contains(m.Warnings[0], path) {
			t.Errorf("%s: warnings %q, error %v", text, m.Warnings, err)
		}
	}
	if _, err := Parse("test", []byte(l2+"metadata: {name: p}, spec: {nodeSelector: {description: d}}}")); err == nil {
		t.Error("a selector with only a description selects all nodes")
	}
}
