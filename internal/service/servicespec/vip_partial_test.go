package servicespec

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
)

func inPeers(peers string) string { return "{bgpInstances: [{name: i, peers: [" + peers + "]}]}" }

const (
	plainPeer   = "{name: p, peerAddress: 192.0.2.1}"
	plainFamily = "{afi: ipv4, safi: unicast}"
	podsItem    = "{advertisementType: PodCIDR}"
	noExport    = "attributes: {communities: {wellKnown: [no-export]}}"
)

func TestUnsupportedPartsAreLeftOut(t *testing.T) {
	const block = "[{cidr: 192.0.2.0/24}]"
	items := func(text string) string { return "{advertisements: [" + text + "]}" }
	for _, c := range []struct{ kind, spec, same, warning string }{
		{"LoadBalancerIPPool", "{cidrs: " + block + "}", "{allowFirstLastIPs: No, blocks: " + block + "}", "spec.cidrs: outdated"},
		{"LoadBalancerIPPool", "{allowFirstLastIPs: Yes, cidrs: " + block + "}", "{blocks: " + block + "}", "spec.cidrs: outdated"},
		{"LoadBalancerIPPool", "{cidrs: [{cidr: 10.0.0.0/8}], blocks: " + block + "}", "{blocks: " + block + "}", "no effect beside blocks"},
		{"BGPPeerConfig", "{authSecretRef: s, transport: {localPort: 179, peerPort: 1}}",
			"{authSecretRef: s, transport: {peerPort: 1}}", "spec.transport.localPort: unknown"},
		{"BGPPeerConfig", "{ebgpMultiHop: 5}", "{}", "did you mean ebgpMultihop?"},
		{"BGPPeerConfig", "{keepAliveTimeSeconds: 5}", "{}", "spec.keepAliveTimeSeconds: unknown"},
		{"BGPPeerConfig", "{families: [{afi: ipv4, safi: multicast}, " + plainFamily + "]}",
			"{families: [" + plainFamily + "]}", "spec.families[0]: afi"},
		{"BGPPeerConfig", "{bfd: {enabled: true, detectionMultiplier: 5}}", "{bfd: {detectMultiplier: 5}}", ""},
		{"BGPPeerConfig", "{bfd: {enabled: true, detectionMultiplier: 1}}", "{bfd: {detectMultiplier: 2}}", "so 2 is used"},
		{"BGPClusterConfig", inPeers("{name: p, peerAddress: 192.0.2.1, localPort: 179}"), inPeers(plainPeer), "peers[0].localPort: unknown"},
		{"BGPClusterConfig", inPeers("{name: p, peerAddress: 192.0.2.1, gracefulRestart: {enabled: true}}"),
			inPeers(plainPeer), "gracefulRestart: unknown"},
		{"BGPClusterConfig", inPeers("{name: p, peerAddress: 192.0.2.1, autoDiscovery: {mode: DefaultGateway}}"),
			inPeers(plainPeer), "beside peerAddress"},
		{"BGPClusterConfig", inPeers("{name: q, autoDiscovery: {mode: Unnumbered, unnumbered: {interface: a}}}, " + plainPeer),
			inPeers(plainPeer), "no session"},
		{"BGPClusterConfig", inPeers("{name: q, peerInterface: a}, " + plainPeer), inPeers(plainPeer), "no session"},
		{"BGPClusterConfig", inPeers(`{name: p, peerAddress: "fe80::1", peerInterface: a}`), inPeers(`{name: p, peerAddress: "fe80::1%a"}`), ""},
		{"BGPNodeConfigOverride", inPeers("{name: p, peerInterface: a}"), inPeers("{name: p}"), "peerInterface: unknown"},
		{"BGPAdvertisement", items(podsItem + ", {advertisementType: CiliumPodIPPool, selector: {}, " + noExport + "}"),
			items(podsItem), "spec.advertisements[1]: the"},
		{"BGPAdvertisement", items("{advertisementType: Interface, interface: {name: lo}}, " + podsItem),
			items(podsItem), `"Interface" is not supported`},
		{"BGPAdvertisement", items("{advertisementType: PodCIDR, selector: {}}"), items(podsItem), "selector: has no effect"},
		{"BGPAdvertisement", items("{advertisementType: PodCIDR, service: {addresses: [ClusterIP]}}"), items(podsItem), "service: has no effect"},
		{"BGPAdvertisement", items("{advertisementType: PodCIDR, attributes: {med: 5}}"), items(podsItem), "attributes.med: unknown"},
		{
			"BGPAdvertisement", items("{advertisementType: Service, service: {addresses: [NodeIP, ClusterIP]}}"),
			items("{advertisementType: Service, service: {addresses: [ClusterIP]}}"), `addresses[0]: "NodeIP" is not supported`,
		},
	} {
		got, err := Parse("file", edgeManifest(c.kind, c.spec))
		want, wantErr := Parse("file", edgeManifest(c.kind, c.same))
		if err != nil || wantErr != nil {
			t.Errorf("%s: %v, %v", c.spec, err, wantErr)
			continue
		}
		if diff := cmp.Diff(want.Edge, got.Edge, protocmp.Transform()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.spec, diff)
		}
		all := strings.Join(got.Warnings, "\n")
		if !strings.Contains(all, c.warning) || strings.HasPrefix(all, "file:4: spec.") != (c.warning != "") {
			t.Errorf("%s: warnings %q, want %q", c.spec, all, c.warning)
		}
	}
}

func TestProtectionsAreNotLeftOut(t *testing.T) {
	item := func(fields string) string { return "{advertisements: [" + podsItem + ", {" + fields + "}]}" }
	for _, c := range [][3]string{
		{"LoadBalancerIPPool", "{namespaces: [a]}", "spec.namespaces: unknown field"},
		{"L2AnnouncementPolicy", "{interface: [a]}", "spec.interface: unknown field"},
		{"BGPClusterConfig", "{nodeSelecter: {}}", "spec.nodeSelecter: unknown field"},
		{"BGPClusterConfig", "{bgpInstances: [{name: i, nodeSelector: {}}]}", "nodeSelector: unknown field"},
		{"BGPClusterConfig", inPeers("{name: p, peerAddress: 192.0.2.1, authSecretRef: s}"), "authSecretRef: unknown field"},
		{"BGPClusterConfig", inPeers("{name: p, peerAddress: 192.0.2.1, peerAS: 1}"), "peerAS: unknown field"},
		{"BGPClusterConfig", inPeers("{name: p, peerAddress: 192.0.2.1, advertisedPathAttributes: [{communities: {}}]}"),
			"advertisedPathAttributes: unknown field"},
		{"BGPPeerConfig", "{transport: {localPort: 1, password: x}}", "spec.transport.password: unknown field"},
		{"BGPPeerConfig", "{atuhSercetRef: s}", "unknown field"},
		{"BGPPeerConfig", "{families: [{afi: ls, safi: ls}, " + plainFamily + ", " + plainFamily + "]}", "spec.families[2].afi"},
		{"BGPAdvertisement", item("advertisementType: PodCIDR, selector: {matchLabels: {a: b}}"), "PodCIDR takes neither"},
		{"BGPAdvertisement", item("advertisementType: PodCIDR, attributes: {comunities: {}}"), "comunities: unknown field"},
		{"BGPAdvertisement", item("advertisementType: PodCIDR, attributes: {wellKnown: [no-export]}"), "wellKnown: unknown field"},
		{"BGPAdvertisement", item("advertisementType: PodCIDR, attributes: {communities: {extended: [a]}}"), "extended: unknown field"},
		{"BGPAdvertisement", item("advertisementType: PodCIDR, attributes: {communities: {wellKnown: [noexport]}}"), "wellKnown[0]"},
		{"BGPAdvertisement", item("advertisementType: PodCidr, " + noExport), `"PodCidr" is not supported`},
		{"BGPAdvertisement", item("advertisementType: Service, service: {addresses: [ClusterIP, ExternalIPs]}, " + noExport), "addresses[1]"},
		{"BGPAdvertisement", item("advertisementType: Service, service: {addresses: [ClusterIP]}, selector: {matchLabel: {a: b}}"),
			"matchLabel: unknown field"},
	} {
		if _, err := Parse("file", edgeManifest(c[0], c[1])); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s: %v, want %s", c[1], err, c[2])
		}
	}
}
