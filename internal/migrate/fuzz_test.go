package migrate

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/varve-net/varve/deploy/helm"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/input"
)

// Whatever the files have, the result is a report that can be printed, in which each problem has its place and its reason.
func FuzzCheck(f *testing.F) {
	f.Add([]byte("routingMode: native\nipv4NativeRoutingCIDR: 10.0.0.0/8\nbpf: {masquerade: true, ctTcpMax: 5}\n"+
		"hubble: {metrics: {enabled: [drop]}}\nextraArgs: [--mtu=1400]\n"), []byte{})
	f.Add([]byte("ipam: {mode: cluster-pool, operator: {clusterPoolIPv4PodCIDRList: [10.0.0.0/8]}}\n"+
		"encryption: {enabled: true, type: wireguard}\nextraConfig: {debug: 'true'}\n"),
		[]byte("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: cilium-config}\n"+
			"data: {enable-ipv6: 'true', devices: eth+ bond0, bpf-ct-global-tcp-max: '1024'}\n"+
			"---\napiVersion: v1\nkind: Service\n"+
			"metadata: {name: a, annotations: {service.cilium.io/global: 'true'}}\nspec: {type: LoadBalancer}\n"))
	chart, chartErr := loadChart(helm.Files)
	known, knownErr := loadKnowledge()
	if err := errors.Join(chartErr, knownErr); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, values, manifests []byte) {
		r := Installation{
			Values:    []input.File{{Name: "values", Text: values}},
			Manifests: []input.File{{Name: "manifests", Text: manifests}},
			Preview:   func([]byte, string) *kubernetes.Outlook { return nil },
		}.check(chart, known)
		if _, err := json.Marshal(r); err != nil {
			t.Error(err)
		}
		for _, l := range r.Lines {
			passes := l.Verdict == Carries || l.Verdict == Tuning
			explained := l.Source != "" && l.Note != ""
			if !passes && (r.OK || !explained) {
				t.Errorf("OK is %t, with %+v", r.OK, l)
			}
		}
	})
}
