package node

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

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/log/eventpb"
)

// MapSizes returns the sizes of BPF maps that are set in the configuration.
func MapSizes(cfg *Config) map[string]uint32 {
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

// HasRun reports whether the state directory belongs to a node already.
func (c *Config) HasRun() bool {
	_, identity := os.Stat(filepath.Join(c.StateDir, cluster.IdentityFile))
	_, history := os.Stat(filepath.Join(c.StateDir, "log", "history"))
	return identity == nil || history == nil
}

// ListenOptions returns the options for all addresses in the settings. A node that has run before starts before the
// network. On a new one, an address that the host lacks is a mistake.
func (c *Config) ListenOptions() net.ListenConfig {
	if c.HasRun() {
		return hostnet.ListenAhead(c.Logger)
	}
	return net.ListenConfig{}
}

// PortIsOptional reports whether a single node may run without its port, because nobody has asked for one.
func (c *Config) PortIsOptional() bool { return c.ClusterAddress == "" || c.Defaulted.ClusterAddress }

// Enforcement returns the configured mode.
func (c *Config) Enforcement() fsm.Enforcement {
	if c.EnablePolicy == "default" {
		return fsm.EnforceDefault
	}
	return fsm.Enforcement(c.EnablePolicy)
}

// notInSettings matches the characters that the log may refuse in a setting.
var notInSettings = regexp.MustCompile(`[^!-~]`)

// RecordedSettings returns the settings for the log that can break connections, and have no field of their own there.
func (c *Config) RecordedSettings() []string {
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
	if c.CNI.Chained() {
		add("cni-chaining-mode", c.CNI.Chaining)
	}
	add("dns-proxy", c.DNSProxy)
	add("sockops-enable", c.SockOps)
	return all
}

// RecordedLBMode returns the mode for the log. Containers with IPVLAN get no packets from the tunnel.
func (c *Config) RecordedLBMode() string {
	switch {
	case c.Services == nil || c.IPVLANMaster != "":
		return vip.ModeNone
	case c.LBMode == vip.ModeSNAT:
		return ""
	}
	return c.LBMode
}

// ReplacesOtherNetworks reports whether varve is to be the only network of this machine's containers.
func (c *Config) ReplacesOtherNetworks() bool {
	return c.CNI != nil && c.CNI.Exclusive && !c.CNI.Chained()
}

// NoProxies returns why rules that need a proxy do not work on this node; empty: they work.
func (c *Config) NoProxies() string {
	if c.IPVLANMaster == "" {
		return ""
	}
	return "node " + c.Node + " connects containers with IPVLAN, so rules for DNS names and requests do not work there"
}

// KernelConfig returns the settings for the datapath.
func (c *Config) KernelConfig(mapSizes map[string]uint32) dataplane.Config {
	return dataplane.Config{
		PinDir:        c.BPFRoot,
		MapSizes:      mapSizes,
		EnableIPv4:    c.EnableIPv4,
		EnableIPv6:    c.EnableIPv6,
		Encrypted:     c.Encryption != nil,
		Master:        c.IPVLANMaster,
		Passive:       c.CNI.Passive(),
		BBR:           c.BBR,
		BBRHostOnly:   c.BBRHostOnly,
		NoDNSProxy:    c.DNSProxy == DNSProxyOff,
		NewFlowEvents: true,
		MaglevPlaces:  c.MaglevPlaces,
		Lifetimes:     c.Lifetimes,
		HostRecord:    HostRecord(c.StateDir),
		Logger:        c.Logger,
		AnswerDenials: c.PolicyDenyResponse == "icmp",
	}
}

// HostRecord returns the path of the file that says what the agent has changed on the host.
func HostRecord(stateDir string) string { return filepath.Join(stateDir, "host.json") }

// PoolsEvent returns the event that gives a new cluster its address pools; nil: it gets the default ones.
func (c *Config) PoolsEvent() *eventpb.Event {
	if c.IPv4Pool == (Pool{}) && c.IPv6Pool == (Pool{}) {
		return nil
	}
	pool := func(p Pool) *eventpb.Pool { return &eventpb.Pool{Cidr: p.CIDR, MaskSize: p.MaskSize} }
	pools := &eventpb.ClusterConfigured{Ipv4Pool: pool(c.IPv4Pool), Ipv6Pool: pool(c.IPv6Pool)}
	return &eventpb.Event{Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: pools}}
}

// Masquerades reports whether packets of an enabled IP family get the node's address when they leave the cluster.
func (c *Config) Masquerades() bool {
	ipv4 := c.EnableIPv4 && c.IPv4Masquerade
	ipv6 := c.EnableIPv6 && c.IPv6Masquerade
	return ipv4 || ipv6
}

// MasqueradesEverywhere reports whether an enabled IP family masquerades, and has no CIDR for native routing.
func (c *Config) MasqueradesEverywhere() bool {
	ipv4 := c.EnableIPv4 && c.IPv4Masquerade && !c.IPv4NativeRouting.IsValid()
	ipv6 := c.EnableIPv6 && c.IPv6Masquerade && !c.IPv6NativeRouting.IsValid()
	return ipv4 || ipv6
}

// Listens notes the TCP address at which a feature listens, for `varve doctor`.
func (c *Config) Listens(flag, address string) {
	if address == "" {
		return
	}
	if c.Listeners == nil {
		c.Listeners = map[string]string{}
	}
	c.Listeners[flag] = address
}
