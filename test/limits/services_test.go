package limits

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/log/eventpb"
)

func (c *cluster) applyServices(text string) error {
	m, err := servicespec.Parse("", []byte(text))
	if err == nil {
		err = c.state.View().CheckVIPConfigs(m.Edge)
	}
	if err != nil {
		return err
	}
	var events []*eventpb.Event
	for _, set := range m.Edge {
		events = append(events, &eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
	}
	for _, set := range m.Services {
		events = append(events, &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
	}
	return c.append(eventpb.Role_ROLE_ADMIN, events...)
}

func web(metadata, spec string) string {
	return "--- {apiVersion: v1, kind: Service, metadata: {name: web, " + metadata + "}, spec: {selector: {app: server}, " + spec + "}}\n"
}

func edge(kind, name, spec string) string {
	return "--- {apiVersion: cilium.io/v2alpha1, kind: Cilium" + kind + ", metadata: {name: " + name + "}, spec: {" + spec + "}}\n"
}

// serviceLimit is a limit, and a manifest with n of the items that it counts.
type serviceLimit struct {
	name     string
	limit    int
	manifest func(n int) string
	allowed  string // a connection that needs the last item
}

func serviceLimits() []serviceLimit {
	const balancer = "type: LoadBalancer, ports: [{port: 80}], "
	pool := func(name, blocks string) string { return edge("LoadBalancerIPPool", name, "blocks: ["+blocks+"]") }
	block := func(i int) string { return "{cidr: " + hostRange(i) + "}" }
	wants := func(addresses string) string {
		return web(`annotations: {lbipam.cilium.io/ips: "`+addresses+`"}`, balancer)
	}
	advertise := func(n int, attributes string) string {
		return edge("BGPAdvertisement", "a",
			"advertisements: ["+strings.Repeat("{advertisementType: PodCIDR, attributes: {"+attributes+"}},", n)+"]")
	}
	return []serviceLimit{
		{"ports", 1024, func(n int) string { return web("", "ports: ["+numbered(n, "{name: p%[1]d, port: 1%04[1]d}")+"]") },
			"client service:web 11023"},
		{"external IPs", 256, func(n int) string { return web("", "ports: [{port: 80}], externalIPs: ["+list(n, ipv4)+"]") },
			"client " + ipv4(255) + " 80"},
		{"addresses from pools", 64, func(n int) string { return pool("p", "{cidr: 100.100.0.0/16}") + wants(list(n, ipv4)) },
			"client " + ipv4(63) + " 80"},
		{"blocks", 1024, func(n int) string { return pool("p", list(n, block)) + wants(ipv4(n-1)) }, "client " + ipv4(1023) + " 80"},
		{"pools", 16384, func(n int) string {
			var text strings.Builder
			for i := range n {
				text.WriteString(pool(fmt.Sprint("p", i), block(i)))
			}
			return text.String() + wants(ipv4(n-1))
		}, "client " + ipv4(16383) + " 80"},
		{"requirements", 64, func(n int) string {
			return edge("L2AnnouncementPolicy", "p", "nodeSelector: {matchLabels: {"+numbered(n, "k%d: v")+"}}")
		}, ""},
		{"interfaces", 64, func(n int) string { return edge("L2AnnouncementPolicy", "p", "interfaces: ["+numbered(n, "eth%d")+"]") }, ""},
		{"instances", 16, func(n int) string {
			return edge("BGPClusterConfig", "c", "bgpInstances: ["+numbered(n, "{name: i%[1]d, localASN: 650%02[1]d}")+"]")
		}, ""},
		{"peers", 256, func(n int) string {
			peers := list(n, func(i int) string { return fmt.Sprintf("{name: p%d, peerASN: 65000, peerAddress: %s}", i, ipv4(i)) })
			return edge("BGPClusterConfig", "c", "bgpInstances: ["+numbered(16, "{name: i%d, localASN: 65001, peers: ["+peers+"]}")+"]")
		}, ""},
		{"advertisements", 256, func(n int) string { return advertise(n, "") }, ""},
		{"communities", 128, func(n int) string { return advertise(1, "communities: {standard: ["+numbered(n, `"65000:%d"`)+"]}") }, ""},
		{"large communities", 128, func(n int) string { return advertise(1, "communities: {large: ["+numbered(n, `"65000:1:%d"`)+"]}") }, ""},
	}
}

func TestServices(t *testing.T) {
	t.Parallel()
	for _, c := range serviceLimits() {
		t.Run(c.name, func(t *testing.T) {
			full := atAndPast(t, c.limit, func(x *cluster, n int) error { return x.applyServices(c.manifest(n)) })
			if c.allowed != "" {
				// Only the backend can be reached, so an address that is no frontend is denied.
				must(t, full.applyPolicies(egress("{toEndpoints: [{matchLabels: {app: server}}]}")))
				full.expect(c.allowed, true)
			}
		})
	}
}

func TestSourceRanges(t *testing.T) {
	t.Parallel()
	full := atAndPast(t, 1024, func(c *cluster, n int) error {
		return c.applyServices(edge("LoadBalancerIPPool", "p", "blocks: [{cidr: 192.0.2.1/32}]") +
			web("", "type: LoadBalancer, ports: [{port: 80}], loadBalancerSourceRanges: ["+list(n, hostRange)+"]"))
	})
	tables, _, err := full.projection.Update(full.state.View())
	if must(t, err); tables.Need()["source_ranges"] != 1024 {
		t.Errorf("the maps need these rows: %v", tables.Need())
	}
}
