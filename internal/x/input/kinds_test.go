package input

import (
	"strings"
	"testing"
)

func TestKindsOfOtherTools(t *testing.T) {
	for text, want := range map[string]Class{
		"v1alpha1 NetworkRuleConfig":                                Other,
		"builtin LabelTransformer":                                  Other,
		"v1 Config":                                                 Other,
		"cilium.io/v2alpha1 CiliumGatewayClassConfig":               Other,
		"kguardian.dev/v1alpha1 AuditNetworkPolicy":                 Other,
		"constraints.gatekeeper.sh/v1beta1 K8sRequireNetworkPolicy": Other,
		"v1alpha1 NetworkPolicy":                                    Policy,
		"v1alpha1 AdminNetworkPolicie":                              Unknown,
		"cilium.io/v2 CiliumClusterWideNetworkPolicy":               Unknown,
		"cilium.io/v2 CiliumNodeConfig":                             Unknown,
	} {
		if apiVersion, kind, _ := strings.Cut(text, " "); classify(apiVersion, kind) != want {
			t.Errorf("%s: class %d, want %d", text, classify(apiVersion, kind), want)
		}
	}
}
