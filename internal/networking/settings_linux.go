package networking

import (
	"errors"
	"net/netip"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Values of --datapath-mode.
const (
	modeVeth   = "veth"
	modeIPVLAN = "ipvlan"
)

// Values of --routing-mode.
const (
	routingTunnel = "tunnel"
	routingNative = "native"
)

// defaultMasqFile is the usual path of ip-masq-agent's configuration.
const defaultMasqFile = "/etc/config/ip-masq-agent"

const (
	isMasqConfig = `additionalProperties: false, properties: {
		nonMasqueradeCIDRs: {type: array, items: {type: string, pattern: "^[0-9a-fA-F.:]+/[0-9]+$"}},
		masqLinkLocal: {type: boolean},
		masqLinkLocalIPv6: {type: boolean}}`
)

func (a *agent) addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.Routing)
	l.Choice(&a.routing, "routing-mode", routingTunnel, "how containers' packets reach other nodes: tunnel (VXLAN), "+
		"or native (unchanged, if the other node is native too)", routingTunnel, routingNative).
		Helm("routingMode").Comment("native: packets go to other nodes unchanged").Example("native").
		Needs("encryption.enabled=false") // encrypted packets use the tunnel
	l.Add(&c.DirectRoutes, "auto-direct-node-routes", true, "with --routing-mode native: "+
		"add routes to nodes in the same L2 segment, and use the tunnel to others; false: the network has routes to all nodes").
		Helm("autoDirectNodeRoutes").Comment("with routingMode native: add routes to nodes in the same L2 segment, and use the tunnel to others").
		Preset("false").Example(true).When(`eq .Values.routingMode "native"`).Needs("routingMode=native")
	l.Value("tunnelProtocol", "vxlan", "the only one").Schema("enum: [vxlan]")
	// Not always: the agent's default depends on --cni-chaining-mode.
	l.Add(&c.TunnelPort, "tunnel-port", node.DefaultTunnelPort, "UDP port of the VXLAN tunnel between nodes, "+
		"the same on all of them (with --cni-chaining-mode the default is 8473, since flannel uses 8472)").
		Helm("tunnelPort").
		Comment("UDP port of the VXLAN tunnel between nodes; with cni.chainingMode, 8473 is used in place of 8472").Example(4789).
		Schema("maximum: 65535")
	l.Add(&c.MTU, "mtu", 0,
		"MTU of the endpoints' interfaces, in bytes (default: the largest that fits the network; a larger one is lowered)").
		Helm("MTU").Example(1400).Schema("maximum: 65535, if: {not: {const: 0}}, then: {minimum: 1280}")
	l.Add(&c.IPv4Masquerade, "enable-ipv4-masquerade", true, "masquerade (SNAT) IPv4 packets that leave the cluster to the node's address").
		Helm("enableIPv4Masquerade").Example(false).Always()
	l.Add(&c.IPv6Masquerade, "enable-ipv6-masquerade", true, "masquerade (SNAT) IPv6 packets that leave the cluster to the node's address").
		Helm("enableIPv6Masquerade").Example(false).Always()
	l.Add(&c.BPFMasquerade, "enable-bpf-masquerade", false,
		"masquerade with eBPF programs at the node's NICs (--devices) instead of nftables; needs --kube-proxy-replacement").
		Helm("bpf.masquerade").Comment("masquerade with eBPF programs instead of nftables").Example(true).Needs("kubeProxyReplacement=true")
	l.Prefix(&c.IPv4NativeRouting, "ipv4-native-routing-cidr",
		"IPv4 CIDR that has a route back to endpoints: packets to it are not masqueraded").
		Helm("ipv4NativeRoutingCIDR").Example("10.0.0.0/8").Schema(`pattern: "^([0-9]+(\\.[0-9]+){3}/[0-9]+)?$"`)
	l.Prefix(&c.IPv6NativeRouting, "ipv6-native-routing-cidr",
		"IPv6 CIDR that has a route back to endpoints: packets to it are not masqueraded").
		Helm("ipv6NativeRoutingCIDR").Example("fd00::/8").Schema(`pattern: "^([0-9a-fA-F]*:[0-9a-fA-F:]+/[0-9]+)?$"`)
	l.Add(&a.masq, "enable-ip-masq-agent", false,
		"do not masquerade packets to the CIDRs in ip-masq-agent's configuration file, which is read again when it changes").
		Helm("ipMasqAgent.enabled").Comment("do not masquerade packets to the CIDRs in ipMasqAgent.config").Example(true)
	l.Add(&c.MasqFile, "ip-masq-agent-config-path", defaultMasqFile,
		"ip-masq-agent's configuration file; if it is missing, its defaults are used: private and reserved IPv4 CIDRs").
		NoValue(setting.FixedByMounts).File()
	l.Value("ipMasqAgent.config", "{}",
		"such as nonMasqueradeCIDRs: [10.0.0.0/8]; {}: those of the ConfigMap ip-masq-agent, or private and reserved IPv4 CIDRs").
		Schema(isMasqConfig).Needs("ipMasqAgent.enabled=true")
	l.Add(&a.openHostFirewall, "open-host-firewall", true,
		"if the host's firewall drops forwarded packets, add rules to it that accept those of containers").
		Helm("openHostFirewall").Example(false)

	l.Under(setting.Datapath)
	l.Choice(&a.mode, "datapath-mode", modeVeth, "how containers are connected: veth (pairs), "+
		"or ipvlan (on the node's NIC: faster to the outside, but without DNS and HTTP rules)", modeVeth, modeIPVLAN).
		Helm("bpf.datapathMode").Needs("ipvlan.masterDevice=...", "routingMode=native",
		"bpf.masquerade=true", "l7Proxy=false", "enableIPv4BIGTCP=false",
		"enableIPv6BIGTCP=false", "sockops.enabled=false", "manageExistingContainers=false", "cni.chainingMode=none", "flannel.masterDevice=")
	l.Add(&c.IPVLANMaster, "ipvlan-master-device", "", "with --datapath-mode ipvlan: the node's NIC, such as eth0").
		Helm("ipvlan.masterDevice").Needs("bpf.datapathMode=ipvlan")
	l.Add(&c.IPv4BigTCP, "enable-ipv4-big-tcp", false, "BIG TCP: let IPv4 TCP packets between endpoints grow to 192 KiB (Linux 6.3)").
		Helm("enableIPv4BIGTCP").Example(true)
	l.Add(&c.IPv6BigTCP, "enable-ipv6-big-tcp", false, "BIG TCP: let IPv6 TCP packets between endpoints grow to 192 KiB").
		Helm("enableIPv6BIGTCP").Example(true)
	l.Value("bandwidthManager.enabled", "true", "the pods' annotations for bandwidth always apply").Schema(setting.IsTrue)
	l.Add(&c.BBR, "enable-bbr", false,
		"make BBR the congestion control of TCP on the host and in new containers; needs the module tcp_bbr").
		Helm("bandwidthManager.bbr").Example(true)
	l.Add(&c.BBRHostOnly, "enable-bbr-hostns-only", false, "with --enable-bbr: use BBR only on the host, and CUBIC in new containers").
		Helm("bandwidthManager.bbrHostNamespaceOnly").Example(true).Needs("bandwidthManager.bbr=true")
	l.Add(&c.SockOps, "sockops-enable", false,
		"sockmap: send TCP data between endpoints of this node from socket to socket, bypassing the network stack").
		Helm("sockops.enabled").
		Comment("sockmap: TCP between pods of one node goes from socket to socket; see docs/networking/sockmap.md").Example(true)
	l.Value("sctp.enabled", "true", "always").Schema(setting.IsTrue)
}

func (a *agent) fill(c *node.Config, flags *pflag.FlagSet) error {
	if err := setting.CheckRereadable(flags, "ip-masq-agent-config-path"); err != nil {
		return err
	}
	c.Native, c.LeaveHostFirewall = a.routing == routingNative, !a.openHostFirewall
	switch {
	case a.mode == modeIPVLAN && c.IPVLANMaster == "":
		return errors.New("ipvlan-master-device: empty; name the interface by which the node reaches others, such as eth0")
	case a.mode == modeVeth && c.IPVLANMaster != "":
		return errors.New("ipvlan-master-device: needs --datapath-mode ipvlan")
	}
	if !a.masq {
		c.MasqFile = ""
	}
	asksForMasquerading := c.BPFMasquerade || a.masq // who chooses how to masquerade
	c.Defaulted.IPv4Masquerade = !flags.Changed("enable-ipv4-masquerade") && !asksForMasquerading
	c.Defaulted.IPv6Masquerade = !flags.Changed("enable-ipv6-masquerade") && !asksForMasquerading
	c.Defaulted.LeaveHostFirewall = !flags.Changed("open-host-firewall")
	return nil
}

func checkSettings(c *node.Config, p *setting.Problems) {
	if c.MTU == 0 {
		c.MTU, c.FindMTU = DefaultMTU, true
	}
	p.Refuse(c.BBRHostOnly && !c.BBR, "enable-bbr-hostns-only: it has no effect; also give enable-bbr")
	for _, n := range []struct {
		flag string
		r    netip.Prefix
		is4  bool
	}{{"ipv4-native-routing-cidr", c.IPv4NativeRouting, true}, {"ipv6-native-routing-cidr", c.IPv6NativeRouting, false}} {
		p.Refuse(n.r.IsValid() && n.r.Addr().Is4() != n.is4, "%s: %s has the wrong address family", n.flag, n.r)
	}
	p.Refuse(c.MTU < 1280 || c.MTU > 65535, "mtu: %d; give 1280 to 65535", c.MTU)
	p.Refuse(c.TunnelPort < 1 || c.TunnelPort > 65535, "tunnel-port: %d; give 1 to 65535", c.TunnelPort)
	if c.IPVLANMaster != "" {
		checkIPVLAN(c, p)
	}
}

// checkIPVLAN refuses settings that cannot work with IPVLAN, because containers' packets do not pass through
// the host's stack, except those from the node itself.
func checkIPVLAN(c *node.Config, p *setting.Problems) {
	for _, x := range []struct {
		wrong        bool
		flag, advice string
	}{
		{c.Encryption != nil, "enable-ipsec", "leave it out: encrypted packets need the tunnel"},
		{c.Encryption == nil && !c.Native, "routing-mode", "set native: containers with IPVLAN cannot use a tunnel"},
		{c.Masquerades() && (c.Services == nil || !c.Services.Masquerade), "enable-ipv4-masquerade, enable-ipv6-masquerade",
			"add --enable-bpf-masquerade, or set false: nftables does not see the answers"},
		{c.IPv4BigTCP || c.IPv6BigTCP, "enable-ipv4-big-tcp, enable-ipv6-big-tcp", "leave them out"},
		{c.SockOps, "sockops-enable", "leave it out"},
		{c.ManageExisting || c.AdoptBehind != "", "manage-existing-containers, flannel-master-device",
			"leave them out: containers of other networks have veth pairs"},
		{c.CNI.Chained(), "cni-chaining-mode", "set none: containers of other plugins have veth pairs"},
	} {
		p.Refuse(x.wrong, "%s: not with --datapath-mode ipvlan; %s", x.flag, x.advice)
	}
}
