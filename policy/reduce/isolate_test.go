package reduce

import (
	"fmt"
	"testing"

	"github.com/varve-net/varve/policy"
)

func TestAnInvalidPolicyIsolatesWhatItWasMeantTo(t *testing.T) {
	t.Parallel()
	const db = `"endpointSelector": {"matchLabels": {"app": "db"}}, `
	const bad, ban = `[{"fromEntities": ["hots"]}]`, `[{"fromCIDR": ["192.0.2.0/24"]}, {"fromCIDR": ["192.0.2/24"]}]`
	for _, c := range [][2]string{
		{db + `"ingres": [{"fromEntities": ["all"]}]`, "ingress=true egress=false denies=0"},
		{db + `"egres": [{}]`, "ingress=false egress=true denies=0"},
		{db + `"ingress": [{"fromEntities": ["all"]}], "egress": ` + bad, "ingress=true egress=true denies=0"},
		{db + `"rules": []`, "ingress=true egress=true denies=0"},
		{db + `"ingressDeny": ` + ban, "ingress=true egress=false denies=1"},
		{db + `"enableDefaultDeny": {"ingress": false}, "ingressDeny": ` + ban, "ingress=false egress=false denies=1"},
		{db + `"enableDefaultDenny": {"ingress": false}, "ingress": ` + bad, "nothing"},
		{`"endpointSelector": {"matchLabel": {}}, "ingress": ` + bad, "nothing"},
		{`"endpointSelectr": {}, "ingress": ` + bad, "nothing"},
		{`"nodeSelector": {}, "ingress": ` + bad, "nothing"},
	} {
		manifest := `{"apiVersion": "cilium.io/v2", "kind": "CiliumClusterwideNetworkPolicy", "metadata": {"name": "a"}, "spec": {` + c[0] + `}}`
		got := "nothing"
		if set := Isolate([]byte(manifest), policy.Options{}); set != nil {
			s := set.Specs[0]
			got = fmt.Sprintf("ingress=%t egress=%t denies=%d", s.DefaultDenyIngress, s.DefaultDenyEgress, len(s.IngressDeny))
			for _, r := range append(s.Ingress, s.Egress...) {
				if r.AnyPeer || len(r.Peers) > 0 || !IsIsolation(s) {
					t.Errorf("%s: want a marked spec that allows nothing, got %v", c[0], s)
				}
			}
		}
		if got != c[1] {
			t.Errorf("%s: %s, want %s", c[0], got, c[1])
		}
	}
}
