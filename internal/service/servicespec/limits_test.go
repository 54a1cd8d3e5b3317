package servicespec

import (
	"fmt"
	"strings"
	"testing"
)

func TestInvalidLimitsAreRefused(t *testing.T) {
	t.Parallel()
	for key, value := range map[string]string{
		"service.cilium.io/src-ranges-policy": "block", "service.cilium.io/type": "loadbalancer", "service.cilium.io/node-selector": "cores>4",
		annotationSourceRanges: "10.0.0.0",
	} {
		_, err := Parse("test",
			fmt.Appendf(nil, "{apiVersion: v1, kind: Service, metadata: {name: s, annotations: {%s: %q}}, spec: {ports: [{port: 80}]}}", key, value))
		if err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%s: %v", key, err)
		}
	}
}

func TestConditionsOfBackends(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		weight, conditions string
		ready, serving     bool
	}{
		{"1", "", true, true},
		{"1", "ready: false, terminating: true", false, true},
		{"1", "ready: false, serving: false", false, false},
		{"0", "ready: true", false, false},
	} {
		m, err := Parse("test", fmt.Appendf(nil,
			`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, endpoints: [{addresses: [192.0.2.1], conditions: {%s}}],
  metadata: {name: s, labels: {%s: s}, annotations: {%s: %q}}}`, c.conditions, labelServiceName, annotationWeight, c.weight))
		if err != nil {
			t.Fatal(err)
		}
		if b := m.Lists[0].Changed[0]; b.Ready != c.ready || b.Serving != c.serving {
			t.Errorf("%+v: %v", c, b)
		}
	}
}
