package mtu

import "testing"

func TestPaths(t *testing.T) {
	for _, c := range []struct {
		underlay                   Underlay
		tunnel, device, containers int
	}{
		{Underlay{MTU: 1500}, 1450, 1450, 1500},
		{Underlay{MTU: 1500, Tunnelled: true}, 1450, 1450, 1450},
		{Underlay{MTU: 9000, Tunnelled: true, IPv6: true}, 8930, 8930, 8930},
		{Underlay{MTU: 1500, Tunnelled: true, Encrypted: true}, 1408, 1408, 1408},
		{Underlay{MTU: 1280, Tunnelled: true}, 1230, 1280, 1280},
		{Underlay{MTU: 1280, Tunnelled: true, Encrypted: true}, 1188, 1280, 1280},
		{Underlay{MTU: 65536}, 65486, 65486, 65535},
	} {
		got := [...]int{c.underlay.Tunnel(), c.underlay.Device(), c.underlay.Containers()}
		want := [...]int{c.tunnel, c.device, c.containers}
		if got != want {
			t.Errorf("%+v: tunnel, device and containers have %v, want %v", c.underlay, got, want)
		}
	}
}
