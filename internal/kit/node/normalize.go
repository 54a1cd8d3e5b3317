package node

import (
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Normalize sets default values, and returns an error for invalid settings that names the flag.
func (c *Config) Normalize() error {
	if at, err := netip.ParseAddrPort(c.ClusterAddress); err == nil && at.Addr().IsUnspecified() {
		c.ClusterAddress = fmt.Sprint(":", at.Port()) // other nodes cannot connect to 0.0.0.0
	}
	if c.Node == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("node-name: not given, and the host's name is not known: %w", err)
		}
		c.Node = host
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.DNSProxy == "" {
		c.DNSProxy = DNSProxyOff
	}
	if c.DNSSocket == "" {
		c.DNSSocket = filepath.Join(filepath.Dir(c.Socket), filepath.Base(DefaultDNS))
	}
	if c.ClusterAddress == "" {
		c.ClusterAddress = DefaultClusterAddress
	}
	if c.TunnelPort == 0 {
		c.TunnelPort = DefaultTunnelPort
	}
	if c.Encryption != nil {
		c.Native, c.DirectRoutes = false, false
	}
	if err := c.check(); err != nil {
		return err
	}
	if err := c.fitIPv6(); err != nil {
		return err
	}
	if c.IPVLANMaster != "" {
		c.DNSProxy = DNSProxyOff // a DNS proxy cannot work with IPVLAN
	}
	c.IPv4Range, c.IPv6Range = c.IPv4Range.Masked(), c.IPv6Range.Masked()
	if !c.EnableIPv4 {
		c.IPv4Range = netip.Prefix{}
	}
	if !c.EnableIPv6 {
		c.IPv6Range = netip.Prefix{}
	}
	return nil
}

// fitIPv6 switches IPv6 off if the host has none. It returns an error instead if the user has asked for IPv6.
func (c *Config) fitIPv6() error {
	if !c.EnableIPv6 {
		return nil
	}
	missing := hostnet.CheckIPv6()
	if missing == nil {
		return nil
	}
	if !c.Defaulted.EnableIPv6 || c.IPv6Range.IsValid() || !c.EnableIPv4 {
		return fmt.Errorf("%w: enable-ipv6: the settings ask for IPv6, but %w; or give --enable-ipv6=false", component.ErrConfig, missing)
	}
	c.EnableIPv6 = false
	c.Logger.Warn("containers of this node get no IPv6 addresses", "reason", missing)
	return nil
}

// check refuses settings that cannot work. Its error names each flag.
func (c *Config) check() error {
	p := new(setting.Problems)
	p.Refuse(c.StateDir == "", "state-dir: empty")
	p.Refuse(c.Socket == "", "socket: empty")
	p.Refuse(c.BPFRoot == "", "bpf-root: empty")
	for _, f := range c.Features {
		if f.Check != nil {
			f.Check(c, p)
		}
	}
	if err := p.Err(); err != nil {
		return fmt.Errorf("%w: %w", component.ErrConfig, err)
	}
	return nil
}
