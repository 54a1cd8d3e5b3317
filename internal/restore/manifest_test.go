package restore

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func parse(t *testing.T, text string) servicespec.Manifests {
	t.Helper()
	read, err := servicespec.Parse("test", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return read
}

func TestEveryFieldOfPoolsL2AndBGPIsWritten(t *testing.T) {
	const selector = "{matchLabels: {b: c, d: e}, matchExpressions: [{key: a, operator: In, values: [f]}, {key: g, operator: Exists}]}"
	for kind, spec := range map[string]string{
		"LoadBalancerIPPool": `{allowFirstLastIPs: No, disabled: true, serviceSelector: {}, ` +
			`blocks: [{cidr: 192.0.2.0/28}, {start: "2001:db8::1", stop: "2001:db8::9"}]}`,
		"L2AnnouncementPolicy": `{loadBalancerIPs: true, externalIPs: true, interfaces: ["^eth"], nodeSelector: ` + selector + `}`,
		"BGPClusterConfig": `{bgpInstances: [{name: i, localASN: 4200000000, localPort: 179,
 peers: [{name: p, peerAddress: "fe80::1%eth0", peerASN: 65000, peerConfigRef: {name: c}},
  {name: q, autoDiscovery: {mode: DefaultGateway, defaultGateway: {addressFamily: ipv6}}}]}]}`,
		"BGPPeerConfig": `{timers: {holdTimeSeconds: 9}, gracefulRestart: {enabled: true}, authSecretRef: s,
 bfd: {}, transport: {peerPort: 1179, sourceInterface: lo},
  families: [{afi: ipv6, safi: unicast, advertisements: {}}, {afi: ipv4, safi: unicast}]}`,
		"BGPAdvertisement": `{advertisements: [{advertisementType: PodCIDR}, {advertisementType: Service, selector: {},
  service: {addresses: [ClusterIP, ExternalIP, LoadBalancerIP], aggregationLengthIPv4: 0, aggregationLengthIPv6: 64},
  attributes: {localPreference: 0, communities: {standard: ["1:2", 7], wellKnown: [no-export], large: ["1:2:3"]}}}]}`,
		"BGPNodeConfigOverride": `{bgpInstances: [{name: i, routerID: 192.0.2.1, localPort: 1, ` +
			`localASN: 2, peers: [{name: p, localAddress: 192.0.2.7, localPort: 3}]}]}`,
	} {
		want := parse(t, "{apiVersion: cilium.io/v2alpha1, kind: Cilium"+kind+", metadata: {name: x, labels: {a: b}}, spec: "+spec+"}").Edge[0]
		written, err := json.Marshal(edgeObject(want))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, parse(t, string(written)).Edge[0], protocmp.Transform()); diff != "" {
			t.Errorf("%s (-applied +written):\n%s", kind, diff)
		}
	}
}

// diffOf applies two events, and returns the diff of the one object that the second changes.
func diffOf(t *testing.T, events ...*eventpb.Event) string {
	t.Helper()
	s := fsm.New("test")
	var was fsm.View
	for _, e := range events {
		was = s.View()
		e.Actor, e.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN}, &eventpb.Origin{Cluster: "test"}
		e.Stream, _ = log.StreamOf(e)
		b, err := log.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		if _, r, err := s.Apply(b); err != nil || r.Outcome != log.OutcomeApplied {
			t.Fatal(r.Reason, err)
		}
	}
	rows := slices.Collect(fsm.Diff(was, s.View(), fsm.ObjectTables()))
	if len(rows) != 1 {
		t.Fatalf("%d rows differ", len(rows))
	}
	return Diff(rows[0], "was", "is")
}

func TestDiffOfAService(t *testing.T) {
	web := func(port string) *eventpb.Event {
		read := parse(t, "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {clusterIP: 10.96.0.1, ports: [{port: "+port+"}]}}")
		return &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: read.Services[0]}}
	}
	const want = `--- was
+++ is
@@ -10,4 +10,4 @@
     - 10.96.0.1
   ports:
     - protocol: TCP
-      port: 80
+      port: 81
`
	if diff := cmp.Diff(want, diffOf(t, web("80"), web("81"))); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if got := diffOf(t, web("80"), web("80")); !strings.Contains(got, "\n-revision: 1\n+revision: 2\n") {
		t.Errorf("the same service again:\n%s", got)
	}
}

// Only the specs of a policy are enforced. An event may have any manifest beside them.
func TestDiffShowsWhatAManifestHides(t *testing.T) {
	for _, text := range []string{"", "not JSON", `{"kind":"the same"}`} {
		set := func(description string) *eventpb.Event {
			return &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: &eventpb.PolicySet{
				Ref:      &eventpb.PolicyRef{Kind: eventpb.PolicyKind_CILIUM_CLUSTERWIDE_NETWORK_POLICY, Name: "p"},
				Manifest: text,
				Specs:    []*eventpb.PolicySpec{{Subject: &eventpb.Selector{}, Ingress: []*eventpb.Rule{{AnyPeer: true}}, Description: description}},
			}}}
		}
		if got := diffOf(t, set("old"), set("new \x1b[2J \u009b \u0085 \x7f")); !strings.Contains(got, `description: "new \e[2J \x9B \N \x7F"`) {
			t.Errorf("manifest %q:\n%s", text, got)
		}
	}
}
