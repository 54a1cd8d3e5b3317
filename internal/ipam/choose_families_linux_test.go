package ipam

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

type familySource struct {
	orchestrator.Orchestrator

	services []netip.Addr
}

func (s familySource) ServiceFamilies(context.Context, string) ([]netip.Addr, error) {
	return s.services, nil
}

// gatewaysOf returns the gateways of the test's node for a text such as "46".
func gatewaysOf(families string) (addrs []netip.Addr) {
	for _, family := range families {
		addrs = append(addrs, netip.MustParseAddr(map[rune]string{'4': "10.9.0.1", '6': "fd00:9::1"}[family]))
	}
	return addrs
}

func TestFamilies(t *testing.T) {
	for name, c := range map[string]struct {
		podCIDRs, services, running string
		change                      func(*node.Config)
		want                        string
	}{
		"IPv4":                    {podCIDRs: "4", services: "46", want: "4"},
		"IPv6":                    {podCIDRs: "6", want: "6"},
		"dual-stack":              {podCIDRs: "64", want: "46"},
		"no podCIDRs":             {services: "6", want: "6"},
		"a running cluster":       {podCIDRs: "4", running: "46", want: "46"},
		"no answer at a restart":  {running: "4", services: "46", want: "4"},
		"Kubernetes gains IPv6":   {podCIDRs: "46", running: "4", want: "46"},
		"IPv6 is given":           {podCIDRs: "4", change: func(c *node.Config) { c.Defaulted.EnableIPv6 = false }, want: "46"},
		"IPv6 is wanted":          {podCIDRs: "4", change: func(c *node.Config) { c.WantIPv6 = true }, want: "46"},
		"IPv4 is given":           {podCIDRs: "6", change: func(c *node.Config) { c.Defaulted.EnableIPv4 = false }, want: "46"},
		"IPv4 is off":             {podCIDRs: "4", running: "4", change: func(c *node.Config) { c.EnableIPv4 = false }, want: "6"},
		"the chart's IPv6 pool":   {services: "4", change: func(c *node.Config) { c.IPv6Pool.CIDR = "fd00:10:244::/48" }, want: "4"},
		"an IPv6 pool of its own": {services: "4", change: func(c *node.Config) { c.IPv6Pool.CIDR = "fd00::/104" }, want: "46"},
		"no Kubernetes":           {change: func(c *node.Config) { c.Orchestrator = nil }, want: "46"},
	} {
		state := fsm.New("default")
		testevent.Writer{T: t, Cluster: "default", State: state}.Node("n1", testevent.Node("n1", func(j *eventpb.NodeJoined) {
			j.EndpointCidrs = []string{"10.9.0.0/24", "fd00:9::/64"}
			for _, a := range gatewaysOf(c.running) {
				j.Addresses = append(j.Addresses, a.AsSlice())
			}
		}))
		settings := node.Config{
			EnableIPv4: true, EnableIPv6: true, Defaulted: node.Defaulted{EnableIPv4: true, EnableIPv6: true},
			Orchestrator: familySource{services: gatewaysOf(c.services)}, Logger: slog.New(slog.DiscardHandler),
		}
		if c.change != nil {
			c.change(&settings)
		}
		got, err := ChooseFamilies(t.Context(), &settings, state.View(), gatewaysOf(c.podCIDRs))
		want := Families{IPv4: strings.Contains(c.want, "4"), IPv6: strings.Contains(c.want, "6")}
		if got != want || err != nil {
			t.Errorf("%s: got %+v and error %v, want %+v", name, got, err, want)
		}
	}
}
