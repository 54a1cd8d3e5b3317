package agent

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/varve-net/varve/agent/internal/hostnet"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/integrations/cni"
	"github.com/varve-net/varve/internal/model/edge"
)

// mapSizes returns the sizes of BPF maps that are set in the configuration.
func mapSizes(cfg *Config) map[string]uint32 {
	sizes := map[string]uint32{}
	if cfg.ConntrackMax > 0 {
		sizes["ct4"], sizes["ct6"] = uint32(cfg.ConntrackMax), uint32(cfg.ConntrackMax)
	}
	if cfg.PolicyMax > 0 {
		sizes["policy"] = uint32(cfg.PolicyMax)
	}
	if cfg.FragmentsMax > 0 {
		sizes["fragments"] = uint32(cfg.FragmentsMax)
	}
	maps.Copy(sizes, cfg.MapMax)
	return sizes
}

// hasRun reports whether the state directory belongs to a node already.
func (c *Config) hasRun() bool {
	_, identity := os.Stat(filepath.Join(c.StateDir, cluster.IdentityFile))
	_, history := os.Stat(filepath.Join(c.StateDir, "log", "history"))
	return identity == nil || history == nil
}

// listenOptions returns the options for all addresses in the settings. A node that has run before starts before the
// network. On a new one, an address that the host lacks is a mistake.
func (c *Config) listenOptions() net.ListenConfig {
	if c.hasRun() {
		return hostnet.ListenAhead(c.Logger)
	}
	return net.ListenConfig{}
}

// portIsOptional reports whether a single node may run without its port, because nobody has asked for one.
func (c *Config) portIsOptional() bool { return c.ClusterAddress == "" || c.Defaulted.ClusterAddress }

// enforcement returns the configured mode.
func (c *Config) enforcement() fsm.Enforcement {
	if c.EnablePolicy == "default" {
		return fsm.EnforceDefault
	}
	return fsm.Enforcement(c.EnablePolicy)
}

// notInSettings matches the characters that the log may refuse in a setting.
var notInSettings = regexp.MustCompile(`[^!-~]`)

// recordedSettings returns the settings for the log that can break connections, and have no field of their own there.
func (c *Config) recordedSettings() []string {
	const maxValue = 200
	services := cmp.Or(c.Services, new(dataplane.ServiceSpec))
	var all []string
	add := func(flag string, value any) {
		all = append(all, fmt.Sprintf("%s=%.*s", flag, maxValue, notInSettings.ReplaceAllString(fmt.Sprint(value), "?")))
	}
	addCIDR := func(flag string, cidr netip.Prefix) {
		if cidr.IsValid() {
			add(flag, cidr)
		}
	}
	add("enable-ipv4", c.EnableIPv4)
	add("enable-ipv6", c.EnableIPv6)
	add("routing-mode", map[bool]string{true: "native", false: "tunnel"}[c.Native])
	add("auto-direct-node-routes", c.DirectRoutes)
	add("tunnel-port", c.TunnelPort)
	if !c.FindMTU {
		add("mtu", c.MTU)
	}
	add("enable-ipv4-masquerade", c.IPv4Masquerade)
	add("enable-ipv6-masquerade", c.IPv6Masquerade)
	add("enable-bpf-masquerade", services.Masquerade)
	addCIDR("ipv4-native-routing-cidr", c.IPv4NativeRouting)
	addCIDR("ipv6-native-routing-cidr", c.IPv6NativeRouting)
	add("enable-ip-masq-agent", c.MasqFile != "")
	add("open-host-firewall", !c.LeaveHostFirewall)
	add("kube-proxy-replacement", c.Services != nil)
	add("bpf-lb-sock", services.Sockets)
	add("bpf-lb-sock-hostns-only", services.HostSockets)
	if len(services.Devices) > 0 {
		add("devices", strings.Join(services.Devices, ","))
	}
	add("dns-proxy", c.DNSProxy)
	add("sockops-enable", c.SockOps)
	return all
}

// lbMode returns the mode for the log. Containers with IPVLAN get no packets from the tunnel.
func (c *Config) lbMode() string {
	switch {
	case c.Services == nil || c.IPVLANMaster != "":
		return edge.ModeNone
	case c.LBMode == edge.ModeSNAT:
		return ""
	}
	return c.LBMode
}

// replacesOtherNetworks reports whether varve is to be the only network of this machine's containers.
func (c *Config) replacesOtherNetworks() bool {
	return c.CNI != nil && c.CNI.Exclusive && cmp.Or(c.CNI.Chaining, cni.ChainNone) == cni.ChainNone
}
