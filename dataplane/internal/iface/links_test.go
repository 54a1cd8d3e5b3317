package iface

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
)

func TestBadInterfaceSpecs(t *testing.T) {
	good := datapath.InterfaceSpec{
		HostName: "vv0", MAC: [6]byte{2}, IPv4: netip.MustParseAddr("10.0.0.2"), Gateway4: netip.MustParseAddr("10.0.0.1"),
	}
	for want, spoil := range map[string]func(*datapath.InterfaceSpec){
		"HostName":      func(s *datapath.InterfaceSpec) { s.HostName = "a-name-that-is-too-long" },
		"ContainerName": func(s *datapath.InterfaceSpec) { s.ContainerName = "a-name-that-is-too-long" },
		"unicast":       func(s *datapath.InterfaceSpec) { s.MAC = [6]byte{1} },
		"no gateway":    func(s *datapath.InterfaceSpec) { s.Gateway4 = netip.Addr{} },
		"wrong family":  func(s *datapath.InterfaceSpec) { s.IPv6, s.Gateway6 = s.IPv4, s.Gateway4 },
	} {
		s := good
		spoil(&s)
		if _, err := withDefaults(s); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q in it", err, want)
		}
	}
	if s, err := withDefaults(good); err != nil || s.ContainerName != "eth0" {
		t.Errorf("a good spec gave %+v, %v", s, err)
	}
}
