package networking

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
)

func TestIdleFeaturesAreNamed(t *testing.T) {
	if NewIdleTimeouts(IdleTimeoutsConfig{IPv4: true, Masquerade: true, BPFMasquerade: true, MasqAgent: true, Native: true}) != nil {
		t.Error("no feature may be idle, but there is a check")
	}
	own := &fsm.Endpoint{Ref: fsm.EndpointRef{Namespace: "shop", Name: "web"}, Netns: "new"}
	adopted := &fsm.Endpoint{Ref: fsm.EndpointRef{Namespace: "shop", Name: "db"}, Netns: "old", Adopted: true}
	for want, tt := range map[string]struct {
		IdleTimeoutsConfig
		containers []*fsm.Endpoint
	}{
		"none is idle":                                   {IdleTimeoutsConfig{IPv4: true, IPv4BigTCP: true, BBR: true}, []*fsm.Endpoint{own}},
		"--enable-ipv4-big-tcp cannot act":               {IdleTimeoutsConfig: IdleTimeoutsConfig{IPv6: true, IPv4BigTCP: true}},
		"--enable-ipv6-big-tcp cannot act":               {IdleTimeoutsConfig: IdleTimeoutsConfig{IPv4: true, IPv6BigTCP: true}},
		"--enable-bpf-masquerade cannot act":             {IdleTimeoutsConfig: IdleTimeoutsConfig{BPFMasquerade: true}},
		"--enable-ip-masq-agent cannot act":              {IdleTimeoutsConfig: IdleTimeoutsConfig{MasqAgent: true}},
		"--routing-mode native cannot act":               {IdleTimeoutsConfig: IdleTimeoutsConfig{Native: true, Encrypted: true}},
		"BIG TCP cannot act for shop/db:":                {IdleTimeoutsConfig{IPv4: true, IPv4BigTCP: true}, []*fsm.Endpoint{own, adopted}},
		"--enable-bbr cannot act for shop/db and 1 more": {IdleTimeoutsConfig{BBR: true}, []*fsm.Endpoint{own, adopted, adopted}},
	} {
		tt.Containers = func() []*fsm.Endpoint { return tt.containers }
		tt.HasCongestionControl = func(netns string) bool { return netns == "new" }
		var parts component.Set
		parts.Add(NewIdleTimeouts(tt.IdleTimeoutsConfig))
		if got, err := parts.Checks()[0].Run(t.Context()); err != nil || !strings.HasPrefix(got, want) {
			t.Errorf("the check says %q, %v; want %q", got, err, want)
		}
	}
}
