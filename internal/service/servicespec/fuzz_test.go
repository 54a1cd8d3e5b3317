package servicespec

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/varve-net/varve/fsm/vip"
)

// Manifests give everything or nothing. A service is printed as a manifest that means the same, and a pool's blocks are apart.
func FuzzParse(f *testing.F) {
	f.Add([]byte(`apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop,
  annotations: {service.varve.net/health-check: "http:8081/healthz", service.varve.net/health-check-interval: 2s}}
spec:
  type: LoadBalancer
  selector: {app: web}
  clusterIPs: [10.96.0.7, "fd00:10:96::7"]
  externalIPs: [198.51.100.1]
  loadBalancerSourceRanges: [203.0.113.0/24]
  externalTrafficPolicy: Local
  sessionAffinity: ClientIP
  ports: [{name: a, port: 80, targetPort: "8080", nodePort: 30080}, {name: b, port: 53, protocol: UDP, targetPort: b}]
`))
	f.Add([]byte(
		`{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": "a", "labels": {"kubernetes.io/service-name": "db"}},
"addressType": "IPv4", "ports": [{"port": 5432}], "endpoints": [{"addresses": ["192.0.2.9"], "conditions": {"ready": false}}]}`))
	for kind, spec := range map[string]string{
		"LoadBalancerIPPool": `{allowFirstLastIPs: No, blocks: [{cidr: 192.0.2.0/28}, {start: "2001:db8::1", stop: "2001:db8::9"}]}`,
		"L2AnnouncementPolicy": `{externalIPs: true, interfaces: ["^eth"], ` +
			`nodeSelector: {matchExpressions: [{key: c, operator: In, values: [d]}]}}`,
		"BGPClusterConfig": `{bgpInstances: [{name: i, localASN: 65001, ` +
			`peers: [{name: p, peerAddress: 192.0.2.1, peerASN: 65000, peerConfigRef: {name: c}}]}]}`,
		"BGPPeerConfig": `{timers: {holdTimeSeconds: 9}, gracefulRestart: {enabled: true}, families: [{afi: ipv6, safi: unicast}]}`,
		"BGPAdvertisement": `{advertisements: [{advertisementType: PodCIDR, ` +
			`attributes: {communities: {standard: ["1:2", 7], large: ["1:2:3"]}}}]}`,
		"BGPNodeConfigOverride": `{bgpInstances: [{name: i, routerID: 192.0.2.1}]}`,
	} {
		f.Add(edgeManifest(kind, spec))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		m, err := Parse("f", text)
		if empty := len(m.Services)+len(m.Lists)+len(m.Edge) == 0; empty != (err != nil) {
			t.Fatalf("%v, %v", m, err)
		}
		for _, set := range m.Services {
			printed, err := json.Marshal(ToKubernetes(set))
			if err != nil {
				t.Fatal(err)
			}
			again, err := Parse("printed", printed)
			if err != nil {
				t.Fatalf("%v in %s", err, printed)
			}
			// The printed manifest has what the pools have given, and does not ask for it.
			fromPools := protocmp.IgnoreFields(set, "node_ports_from_pool")
			if diff := cmp.Diff(set, again.Services[0], protocmp.Transform(), fromPools); diff != "" {
				t.Errorf("%s means something else (-read +printed):\n%s", printed, diff)
			}
		}
		for _, set := range m.Edge {
			ranges, err := vip.Ranges(set.GetPool())
			for i, r := range ranges {
				if r.Last.Less(r.First) || slices.ContainsFunc(ranges[:i], r.Overlaps) {
					t.Errorf("the pool has the ranges %v", ranges)
				}
			}
			if _, notWritten := proto.Marshal(set); err != nil || notWritten != nil {
				t.Errorf("%v: %v, %v", set, err, notWritten)
			}
		}
	})
}
