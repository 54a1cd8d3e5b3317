package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/internal/testkit/testcost"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

// cluster has the nodes n1 and n2, and one without an IPv4 address, n3.
type cluster struct {
	testevent.Writer
	state *fsm.State
}

func newCluster(t interface{ Fatal(...any) }, manifests ...string) cluster {
	state := fsm.New("test")
	c := cluster{testevent.Writer{T: t, Cluster: "test", State: state}, state}
	for i, address := range []string{"192.0.2.1", "192.0.2.2", "2001:db8::3"} {
		name := fmt.Sprint("n", i+1)
		c.Node(name, testevent.Node(name, func(n *eventpb.NodeJoined) {
			n.Addresses = [][]byte{netip.MustParseAddr(address).AsSlice()}
			n.EndpointCidrs = []string{fmt.Sprintf("10.244.%d.0/24", i+1), fmt.Sprintf("fd00:%d::/64", i+1)}
		}))
	}
	c.apply(manifests...)
	return c
}

func (c cluster) apply(manifests ...string) {
	for _, text := range manifests {
		m, err := servicespec.Parse("test", []byte(text))
		if err != nil {
			c.T.Fatal(err)
		}
		for _, set := range m.Edge {
			c.Admin(&eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
		}
		for _, set := range m.Services {
			c.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
		}
		for _, list := range m.Lists {
			c.Admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: list}})
		}
	}
}

func (c cluster) exclude(node string, on bool) {
	labels := map[string]string{"role": "any"}
	if on {
		labels[fitness.LabelExclude] = ""
	}
	c.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: node, Labels: labels}}})
}

func object(kind, metadata, spec string) string {
	return fmt.Sprintf("{apiVersion: cilium.io/v2, kind: CiliumBGP%s, metadata: {%s}, spec: {%s}}", kind, metadata, spec)
}

func config(name, spec string) string { return object("ClusterConfig", "name: "+name, spec) }

func advertise(items ...string) string {
	return object("Advertisement", "name: a, labels: {to: router}", "advertisements: [{"+strings.Join(items, "}, {")+"}]")
}

func addresses(kinds string) string {
	return "advertisementType: Service, selector: {}, service: {addresses: [" + kinds + "]}"
}

// balancer has the addresses 10.96.0.N, 10.99.0.N and, as an external one, 10.98.0.N.
func balancer(n int, spec string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: s%d}, status: {loadBalancer: {ingress: [{ip: 10.99.0.%[1]d}]}},
 spec: {type: LoadBalancer, clusterIP: 10.96.0.%[1]d, externalIPs: [10.98.0.%[1]d], ports: [{port: 80}], %s}}`, n, spec)
}

func backend(n int, node string, ready bool) string {
	return fmt.Sprintf(
		`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: s%d, labels: {kubernetes.io/service-name: s%[1]d}},
 addressType: IPv4, ports: [{port: 80}], endpoints: [{addresses: [10.7.0.1], nodeName: %s, conditions: {ready: %t}}]}`, n, node, ready)
}

const (
	instance   = "bgpInstances: [{name: i, localASN: 1, peers: [{name: p, peerAddress: 192.0.2.9, peerConfigRef: {name: c}}]}]"
	local      = "externalTrafficPolicy: Local"
	aggregated = "advertisementType: Service, selector: {}, service: {addresses: [LoadBalancerIP], aggregationLengthIPv4: 24}"
)

var (
	peering  = config("all", instance)
	onlyIPv4 = object("PeerConfig", "name: c",
		"families: [{afi: ipv4, safi: unicast, advertisements: {matchLabels: {to: router}}}, {afi: ipv6, safi: unicast}]")
)

func routesOf(p *Plan) (lines []string) {
	for _, r := range p.Routes() {
		words := slices.Concat([]string{r.Prefix.String(), r.Communities, r.LargeCommunities}, r.Services)
		if r.HasPreference {
			words = append(words, fmt.Sprint(r.LocalPreference))
		}
		lines = append(lines, strings.Join(strings.Fields(strings.Join(words, " ")), " "))
	}
	return lines
}

func TestRoutes(t *testing.T) {
	for name, c := range map[string]struct{ manifests, excluded, want []string }{
		"a family without a selector gets nothing": {
			manifests: []string{advertise("advertisementType: PodCIDR")}, want: []string{"10.244.1.0/24"},
		},
		"an absent selector selects no service": {
			manifests: []string{advertise("advertisementType: Service, service: {addresses: [LoadBalancerIP]}"), balancer(1, "")},
		},
		"a selector knows the name": {
			manifests: []string{
				strings.Replace(advertise(addresses("ExternalIP")), "selector: {}", "selector: {matchLabels: {io.kubernetes.service.name: s2}}", 1),
				balancer(1, ""), balancer(2, ""),
			},
			want: []string{"10.98.0.2/32 default/s2"},
		},
		"another class keeps only its load balancer's address out": {
			manifests: []string{
				advertise(addresses("LoadBalancerIP, ExternalIP")), balancer(1, "loadBalancerClass: io.cilium/l2-announcer"),
				balancer(2, "loadBalancerClass: io.cilium/bgp-control-plane"),
			},
			want: []string{"10.98.0.1/32 default/s1", "10.98.0.2/32 default/s2", "10.99.0.2/32 default/s2"},
		},
		"Local needs a ready backend here, and is no part of an aggregate": {
			manifests: []string{
				advertise(aggregated), balancer(1, local), backend(1, "n1", true), balancer(2, local), backend(2, "n2", true),
				balancer(3, local), backend(3, "n1", false), balancer(4, ""), balancer(5, ""),
			},
			want: []string{"10.99.0.0/24 default/s4 default/s5", "10.99.0.1/32 default/s1"},
		},
		"cluster IPs follow the internal policy": {
			manifests: []string{advertise(addresses("ClusterIP")), balancer(1, local), balancer(2, "internalTrafficPolicy: Local")},
			want:      []string{"10.96.0.1/32 default/s1"},
		},
		"attributes are merged": {
			manifests: []string{balancer(1, ""), advertise(
				addresses("LoadBalancerIP")+`, attributes: {localPreference: 7, communities: {standard: ["1:10", "1:2"], large: ["1:2:3"]}}`,
				addresses("LoadBalancerIP")+`, attributes: {localPreference: 5, communities: {standard: ["1:2"], wellKnown: [no-export]}}`,
			)},
			want: []string{"10.99.0.1/32 1:2 1:10 65535:65281 1:2:3 default/s1 7"},
		},
		"an excluded node keeps what only it can serve": {
			manifests: []string{
				advertise(addresses("LoadBalancerIP"), "advertisementType: PodCIDR"), balancer(1, ""), balancer(2, local), backend(2, "n1", true),
			},
			excluded: []string{"n1"},
			want:     []string{"10.99.0.2/32 default/s2", "10.244.1.0/24"},
		},
		"if all are excluded, none is": {
			manifests: []string{advertise(addresses("LoadBalancerIP")), balancer(1, "")},
			excluded:  []string{"n1", "n2", "n3"},
			want:      []string{"10.99.0.1/32 default/s1"},
		},
	} {
		w := newCluster(t, append(c.manifests, peering, onlyIPv4)...)
		for _, node := range c.excluded {
			w.exclude(node, true)
		}
		if diff := cmp.Diff(c.want, routesOf(Of(w.state.View(), "n1"))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestPeersAndProblems(t *testing.T) {
	override := func(node, fields string) string {
		return object("NodeConfigOverride", "name: "+node, "bgpInstances: [{"+fields+"}]")
	}
	for _, c := range []struct {
		node      string
		manifests []string
		want      string
	}{
		{"n1", []string{peering, onlyIPv4}, "i/p AS 1 id 192.0.2.1 from invalid IP;"},
		{"n1", []string{config("other", "nodeSelector: {matchLabels: {kubernetes.io/hostname: n2}}, "+instance), onlyIPv4}, ""},
		{"n1", []string{peering}, "peer i/p has no session, since the CiliumBGPPeerConfig c does not exist"},
		{"n1", []string{config("z", instance), config("a", strings.Replace(instance, "1,", "2,", 1)), onlyIPv4},
			"AS 1 id 192.0.2.1 from invalid IP;bgp-cluster/a is ignored"},
		{"n1", []string{config("all", strings.Replace(instance, "localASN: 1, ", "", 1)), onlyIPv4}, "instance i has no ASN"},
		{"n3", []string{peering, onlyIPv4}, "instance i has no router id"},
		{"n3", []string{peering, onlyIPv4, override("n3", "name: i, routerID: 1.2.3.4, localASN: 7, peers: [{name: p, localAddress: 10.0.0.3}]")},
			"i/p AS 7 id 1.2.3.4 from 10.0.0.3;"},
		{"n1", []string{peering, onlyIPv4, override("n1", "name: x, routerID: 1.2.3.4")}, `names the instance "x"`},
	} {
		p, got := Of(newCluster(t, c.manifests...).state.View(), c.node), ""
		for _, peer := range p.Peers() {
			got += fmt.Sprintf("%s AS %d id %s from %s;", peer.PeerID, peer.LocalASN, peer.RouterID, peer.LocalAddress)
		}
		got += strings.Join(p.Problems(), ";")
		if !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%s with %v:\ngot  %s\nwant %s", c.node, c.manifests, got, c.want)
		}
	}
}

// A table that follows the touched keys equals a plan from scratch, and the node's tables serve each of its addresses.
func TestUpdatesEqualAPlanFromScratch(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w, p, tables := newCluster(t, peering, onlyIPv4), New("n1"), projections.New("n1")
		var followed speakerlink.Table
		node, number := rapid.SampledFrom([]string{"n1", "n2", "n3"}), rapid.IntRange(1, 3)
		for range 30 {
			switch n := number.Draw(t, "service"); rapid.IntRange(0, 11).Draw(t, "step") {
			case 0:
				w.apply(advertise(rapid.SliceOfN(rapid.SampledFrom([]string{
					aggregated, "advertisementType: PodCIDR", addresses("ClusterIP, ExternalIP"),
					addresses("LoadBalancerIP") + ", attributes: {localPreference: 7}",
				}), 1, 2).Draw(t, "items")...))
			case 1, 2:
				w.apply(balancer(n, rapid.SampledFrom([]string{"", local, "internalTrafficPolicy: Local"}).Draw(t, "policy")))
			case 3:
				w.apply(backend(n, node.Draw(t, "node"), rapid.Bool().Draw(t, "ready")))
			case 4:
				w.exclude(node.Draw(t, "node"), rapid.Bool().Draw(t, "excluded"))
			case 6:
				w.apply(shared(n, rapid.SampledFrom([]string{"", local}).Draw(t, "policy")))
			case 7:
				w.apply(backends(n, rapid.SliceOfN(rapid.SampledFrom([]string{"n1", "n2", "n1 ending", "n2 ending"}), 0, 2).Draw(t, "backends")...))
			case 8:
				bit := func() bool { return rapid.IntRange(0, 2).Draw(t, "flaw") == 0 }
				w.assess(&eventpb.NodeAssessed{Name: node.Draw(t, "node"), Dead: bit(), Leaving: bit(), NoSession: bit()})
			case 9:
				w.Try(eventpb.Role_ROLE_ADMIN, "", &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n4"}}})
			case 10:
				w.Try(eventpb.Role_ROLE_NODE, "n4", testevent.Node("n4", func(j *eventpb.NodeJoined) {
					j.EndpointCidrs = []string{fmt.Sprintf("10.244.%d.0/24", n*n*n)}
				}))
			case 11:
				w.apply(config("all", rapid.SampledFrom([]string{"", "nodeSelector: {matchLabels: {role: any}}, "}).Draw(t, "nodes")+instance))
			case 5:
				ref := &eventpb.ServiceRef{Namespace: "default", Name: fmt.Sprint("s", n)}
				w.Try(eventpb.Role_ROLE_ADMIN, "", &eventpb.Event{
					Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: ref}},
				})
			}
			if rapid.Bool().Draw(t, "same round") {
				continue
			}
			view := w.state.View()
			for _, k := range p.Update(view) {
				if r, ok := p.Route(k); ok {
					followed.Set(r)
				} else {
					followed.Delete(k)
				}
			}
			inForce, _, err := tables.Update(view)
			if err != nil {
				t.Fatal(err)
			}
			var served []string
			for row := range projections.FrontendMap.In(inForce).All() {
				served = append(served, projections.FrontendMap.KeyText(view, row.Key))
			}
			var fresh speakerlink.Table
			for _, r := range Of(view, "n1").Routes() {
				fresh.Set(r.Route)
				if r.Prefix.IsSingleIP() && !slices.ContainsFunc(served, func(key string) bool {
					return strings.Contains(key, r.Prefix.Addr().String()) && strings.Contains(key, "outside")
				}) {
					t.Fatalf("%s is announced, but the frontends are %q", r.Prefix, served)
				}
			}
			if followed.Digest() != fresh.Digest() || !slices.Equal(p.Problems(), Of(view, "n1").Problems()) {
				t.Fatalf("followed: %v\nfrom scratch: %v", followed.Routes(), fresh.Routes())
			}
		}
	})
}

func TestAnUpdateTouchesOnlyWhatHasChanged(t *testing.T) {
	w := newCluster(t, peering, onlyIPv4, advertise(addresses("LoadBalancerIP")))
	for n := range 100 {
		w.apply(balancer(n+1, ""))
	}
	p := Of(w.state.View(), "n1")
	w.apply(balancer(101, ""), backend(1, "n1", true),
		object("NodeConfigOverride", "name: n2", "bgpInstances: [{name: i, routerID: 1.2.3.4}]"))
	w.exclude("n2", true)
	if touched := p.Update(w.state.View()); len(touched) != 1 {
		t.Errorf("touched: %v", touched)
	}
}

func TestCostFollowsTheChange(t *testing.T) {
	testcost.Flat(t, func(rows int, count func(func())) {
		w := newCluster(t, peering, onlyIPv4, advertise(addresses("ClusterIP"), "advertisementType: PodCIDR"))
		join := func(name string) { w.Node(name, testevent.Node(name, func(*eventpb.NodeJoined) {})) }
		for i := range rows {
			join(fmt.Sprint("w", i))
			w.apply(fmt.Sprintf(
				"{apiVersion: v1, kind: Service, metadata: {name: c%d}, spec: {clusterIP: 10.97.%d.%d, ports: [{port: 80}]}}", i, i/200, 1+i%200))
		}
		w.exclude("n1", true) // so that its routes depend on the others
		p := Of(w.state.View(), "n1")
		for _, change := range []func(){
			func() { join("new") },
			func() { w.exclude("w7", true) },
			func() { w.assess(&eventpb.NodeAssessed{Name: "w8", NoSession: true}) },
			func() { w.apply(balancer(1, local), backend(1, "w9", true)) },
		} {
			change()
			count(func() { p.Update(w.state.View()) })
		}
	})
}
