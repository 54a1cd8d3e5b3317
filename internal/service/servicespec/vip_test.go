package servicespec

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

func edgeManifest(kind, spec string) []byte {
	return []byte("apiVersion: cilium.io/v2alpha1\nkind: Cilium" + kind + "\nmetadata: {name: x}\nspec: " + spec + "\n")
}

func TestEdgeObjects(t *testing.T) {
	const peerDefaults = "connect_retry_seconds: 120 ebgp_multihop: 1 peer_port: 179 "
	for _, c := range []struct{ kind, spec, want string }{
		{
			"LoadBalancerIPPool",
			`{allowFirstLastIPs: No, disabled: true, serviceSelector: {}, ` +
				`blocks: [{cidr: 192.0.2.0/28}, {start: "2001:db8::1", stop: "2001:db8::9"}]}`,
			`pool {blocks {cidr: "192.0.2.0/28"} blocks {start: "2001:db8::1" stop: ` +
				`"2001:db8::9"} skip_first_last: true disabled: true service_selector {}}`,
		},
		{"LoadBalancerIPPool", `{allowFirstLastIPs: false}`, `pool {skip_first_last: true}`},
		{
			"L2AnnouncementPolicy",
			`{loadBalancerIPs: true, interfaces: ["^eth"], ` +
				`nodeSelector: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: DoesNotExist}]}}`,
			`l2_policy {load_balancer_ips: true interfaces: "^eth" node_selector {requirements ` +
				`{key: "a" operator: IN values: "b"} requirements {key: "c" operator: DOES_NOT_EXIST}}}`,
		},
		{
			"BGPClusterConfig",
			`{bgpInstances: [{name: i, localASN: 4200000000,
			peers: [{name: p, peerAddress: "fe80::1%eth0", peerASN: 65000, peerConfigRef: {name: c, group: cilium.io}},
			{name: q, autoDiscovery: {mode: DefaultGateway, defaultGateway: {addressFamily: ipv6}}}]}]}`,
			`bgp_cluster {instances {name: "i" local_asn: 4200000000 peers {name: "p" address: ` +
				`"fe80::1%eth0" asn: 65000 config: "c"} peers {name: "q" gateway_family: "ipv6"}}}`,
		},
		{"BGPPeerConfig", `{gracefulRestart: {restartTimeSeconds: 5}}`,
			`bgp_peer_config {hold_seconds: 90 keepalive_seconds: 30 ` + peerDefaults + `}`},
		{
			"BGPPeerConfig",
			`{timers: {holdTimeSeconds: 9}, gracefulRestart: {enabled: true}, authSecretRef: s, ` +
				`bfd: {}, families: [{afi: ipv6, safi: unicast, advertisements: {}}]}`,
			`bgp_peer_config {hold_seconds: 9 keepalive_seconds: 3 restart_seconds: 120 auth_secret: "s" ` + peerDefaults +
				`bfd {transmit_ms: 300 receive_ms: 300 multiplier: 3} families {ipv6: true advertisements {}}}`,
		},
		{
			"BGPAdvertisement",
			`{advertisements: [{advertisementType: PodCIDR},
			{advertisementType: Service, service: {addresses: [ClusterIP], aggregationLengthIPv4: 0},
			attributes: {localPreference: 0, communities: {standard: ["1:2", 7], wellKnown: [no-export], large: ["1:2:3"]}}}]}`,
			`bgp_advertisements {items {pod_cidr: true} items {cluster_ips: true aggregation_ipv4: 0 local_preference: 0
			communities {value: 7} communities {value: 65538} communities {value: 0xffffff01} large_communities {asn: 1 first: 2 second: 3}}}`,
		},
		{
			"BGPNodeConfigOverride", `{bgpInstances: [{name: i, routerID: 192.0.2.1, peers: [{name: p, localAddress: 192.0.2.7}]}]}`,
			`bgp_override {instances {name: "i" router_id: "192.0.2.1" peers {name: "p" local_address: "192.0.2.7"}}}`,
		},
	} {
		got, err := Parse("file", edgeManifest(c.kind, strings.ReplaceAll(c.spec, "\n\t\t\t", " ")))
		if err != nil {
			t.Errorf("%s: %v", c.spec, err)
			continue
		}
		want := new(eventpb.EdgeSet)
		if err := prototext.Unmarshal([]byte(c.want), want); err != nil {
			t.Fatal(err)
		}
		kind, _ := vip.FindKind("Cilium" + c.kind)
		want.Ref = &eventpb.EdgeRef{Kind: kind.Kind, Name: "x"}
		if diff := cmp.Diff([]*eventpb.EdgeSet{want}, got.Edge, protocmp.Transform()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.spec, diff)
		}
	}
}

func TestBadEdgeObjects(t *testing.T) {
	for kind, cases := range map[string]map[string]string{
		"LoadBalancerIPPool": {
			`{blocks: [{cidr: 192.0.2.0}]}`:                          `file:4: spec.blocks[0].cidr: "192.0.2.0": want a range`,
			`{blocks: [{}]}`:                                         "spec.blocks[0]: give either cidr, or start and stop",
			`{blocks: {cidr: 192.0.2.0/24}}`:                         "spec.blocks: must be a list",
			`{blocks: [192.0.2.0/24]}`:                               "spec.blocks[0]: must be a mapping",
			`{disabled: maybe}`:                                      "spec.disabled: \"maybe\": want true or false",
			`{blocks: [{start: 192.0.2.9, stop: 192.0.2.1}]}`:        "spec.blocks[0].stop: 192.0.2.1: want an address of the same family",
			`{blocks: [{start: 192.0.2.9, stop: "2001:db8::"}]}`:     "spec.blocks[0].stop",
			`{blocks: [{cidr: 0.0.0.0/0}]}`:                          "choose unicast addresses",
			`{blocks: [{cidr: "::ffff:192.0.2.0/120"}]}`:             "choose unicast addresses",
			`{blocks: [{cidr: 192.0.2.0/24}, {start: 192.0.2.255}]}`: "spec.blocks[1]: 192.0.2.255 overlaps 192.0.2.0-192.0.2.255 of spec.blocks[0]",
			`{block: []}`:                                            "blocks",
			`{allowFirstLastIPs: maybe}`:                             "spec.allowFirstLastIPs: \"maybe\": want Yes or No",
			`{serviceSelector: {matchExpressions: [{key: a, operator: in, values: [b]}]}}`: "want the operator In",
			`{serviceSelector: {matchExpressions: [{key: a, operator: NotIn}]}}`:           "has 0 values",
		},
		"L2AnnouncementPolicy": {`{interfaces: ["*"]}`: "spec.interfaces[0]: \"*\": want a regular expression"},
		"BGPClusterConfig": {
			`{}`: "spec.bgpInstances: has 0 items",
			`{bgpInstances: [{name: i, localASN: -1}]}`:                                    "localASN",
			`{bgpInstances: [{name: i, localASN: 65000.10}]}`:                              "want a whole number from 0 to 4294967295",
			`{bgpInstances: [{name: i}, {name: i}]}`:                                       "spec.bgpInstances[1].name: \"i\" is in the list twice",
			`{bgpInstances: [{name: i, peers: [{name: p}]}]}`:                              "give either peerAddress or autoDiscovery",
			`{bgpInstances: [{name: i, peers: [{name: p, peerAddress: "192.0.2.1/32"}]}]}`: "without a prefix length",
		},
		"BGPPeerConfig": {
			`{timers: {holdTimeSeconds: 2}}`:                           "spec.timers.holdTimeSeconds: 2: want 3 to 65535",
			`{timers: {holdTimeSeconds: 9, keepAliveTimeSeconds: 10}}`: "spec.timers.keepAliveTimeSeconds: 10: want 1 to 9",
			`{families: [{afi: l2vpn, safi: evpn}]}`:                   "spec.families[0]",
			`{ebgpMultihop: 2, bfd: {}}`:                               "BFD works only with a router on the same link",
		},
		"BGPAdvertisement": {
			`{advertisements: [{advertisementType: CiliumPodIPPool}]}`:                                             "use Service or PodCIDR",
			`{advertisements: [{advertisementType: Service}]}`:                                                     "service.addresses: missing",
			`{advertisements: [{advertisementType: PodCIDR, attributes: {communities: {standard: ["70000:1"]}}}]}`: "communities.standard[0]",
		},
		"BGPNodeConfigOverride": {`{bgpInstances: [{name: i, routerID: "::1"}]}`: "routerID: \"::1\": want an IPv4 address"},
		"BGPPeeringPolicy":      {`{}`: "write it as CiliumBGPClusterConfig"},
	} {
		for spec, want := range cases {
			if _, err := Parse("file", edgeManifest(kind, spec)); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s %s: %v, want %s", kind, spec, err, want)
			}
		}
	}
}

func TestFieldsOfALoadBalancerSurvivePrinting(t *testing.T) {
	const manifest = `{apiVersion: v1, kind: Service,
 metadata: {name: web, annotations: {lbipam.cilium.io/ips: "%", spec.loadBalancerClass: forged}},
 spec: {type: LoadBalancer, loadBalancerIP: 192.0.2.2, ipFamilyPolicy: RequireDualStack, ports: [{port: 80}]}}`
	if _, err := Parse("file", []byte(manifest)); err == nil || !strings.Contains(err.Error(), "metadata.annotations.lbipam.cilium.io/ips") {
		t.Errorf("a bad address: %v", err)
	}
	read, err := Parse("file", []byte(strings.Replace(manifest, "%", "192.0.2.1", 1)))
	if err != nil {
		t.Fatal(err)
	}
	set := read.Services[0]
	again, err := FromKubernetes(ToKubernetes(set))
	roundTrips := err == nil && cmp.Equal(again.Annotations, set.Annotations)
	if wanted, _ := vip.Wanted(set); !roundTrips || len(wanted) != 2 || !vip.HasClass(set) {
		t.Errorf("%v, then %v: %v", set.Annotations, again.GetAnnotations(), err)
	}
}
