package config

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/cni"
	"github.com/varve-net/varve/internal/kit/part"
)

func TestConfigRefusesWhatCannotWork(t *testing.T) {
	good := Config{StateDir: "s", Socket: "k", BPFRoot: "b", Cluster: "c", Node: "n", EnableIPv4: true, EnableIPv6: true}
	if c := good; c.Normalize() != nil || c.MTU != DefaultMTU || c.SnapshotThreshold != DefaultSnapshotThreshold {
		t.Errorf("%+v: %v", c, c.Normalize())
	}
	for _, tt := range []struct {
		name  string
		spoil func(*Config)
		want  string // flag
	}{
		{"no family", func(c *Config) { c.EnableIPv4, c.EnableIPv6 = false, false }, "enable-ipv4"},
		{"too small", func(c *Config) { c.IPv4Range = netip.MustParsePrefix("10.0.0.0/31") }, "ipv4-range"},
		{"wrong family", func(c *Config) { c.IPv6Range = netip.MustParsePrefix("10.0.0.0/24") }, "ipv6-range"},
		{"mtu", func(c *Config) { c.MTU = 100 }, "mtu"},
		{"no port", func(c *Config) { c.PrometheusServeAddr = "127.0.0.1" }, "prometheus-serve-addr"},
		{"no directory", func(c *Config) { c.StateDir = "" }, "state-dir"},
		{"a password in a URL", func(c *Config) { c.JetStream = "nats://bob:secret@nats" }, "jetstream-credentials"},
		{"a wildcard", func(c *Config) { c.JetStream, c.JetStreamSubject = "nats://nats", "a.*" }, "jetstream-subject"},
		{"credentials for nothing", func(c *Config) { c.JetStreamCredentials = "/etc/nats" }, "also give jetstream"},
		{"IPVLAN with a tunnel", func(c *Config) { c.IPVLANMaster = "eth0" }, "routing-mode"},
		{"IPVLAN with nftables", func(c *Config) { c.IPVLANMaster, c.Native, c.IPv4Masquerade = "eth0", true, true }, "enable-bpf-masquerade"},
		{"encrypted behind flannel", func(c *Config) {
			c.CNI, c.Encryption = &cni.Installer{Chaining: cni.ChainFlannel}, &Encryption{Certificates: true}
		}, "enable-ipsec: not with cni-chaining-mode"},
		{"encrypted behind a bridge", func(c *Config) { c.AdoptBehind, c.Encryption = "cni0", &Encryption{Certificates: true} }, "enable-ipsec: not with flannel-master-device"},
		{"an exempt port", func(c *Config) { c.Encryption = &Encryption{Certificates: true, ExemptPorts: "22,ssh"} }, `encrypt-node-exempt-ports: "ssh"`},
		{"IPVLAN encrypted", func(c *Config) { c.IPVLANMaster, c.Encryption = "eth0", &Encryption{KeyFile: "/none"} }, "enable-ipsec"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := good
			tt.spoil(&c)
			if err := c.Normalize(); !errors.Is(err, part.ErrConfig) || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want one about %s", err, tt.want)
			}
		})
	}
}
