package ipam

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/x/cniconf"
)

// Values of --ipam, the same as in Cilium.
const (
	ipamPool       = "cluster-pool"
	ipamKubernetes = "kubernetes"
)

const (
	withPool     = `eq .Values.ipam.mode "cluster-pool"`
	isAutoOrBool = `enum: [auto, true, false, "true", "false"]`
)

func (a *agent) addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.Addresses)
	l.Add(&c.EnableIPv4, "enable-ipv4", true,
		"give endpoints IPv4 addresses; unless this is given, a new Kubernetes cluster without IPv4 gets none").
		Helm("ipv4.enabled").Comment("IPv4 for pods; auto: if Kubernetes or the running cluster has it").
		Preset("auto").Example(true).Schema(isAutoOrBool)
	l.Add(&c.EnableIPv6, "enable-ipv6", true,
		"give endpoints IPv6 addresses; unless this is given, a host or a new Kubernetes cluster without IPv6 gets none").
		Helm("ipv6.enabled").Comment("IPv6 for pods, on the nodes that have IPv6; auto: if Kubernetes or the running cluster has it").
		Preset("auto").Example(false).
		Schema(isAutoOrBool).When(`eq .Values.ipv6.enabled "false"`)
	l.Add(&c.WantIPv6, "want-ipv6", false,
		"give endpoints IPv6 addresses also in a Kubernetes cluster without IPv6; a host without IPv6 continues without them").
		NoValue("ipv6.enabled=true gives it")
	l.Choice(&a.ipam, "ipam", ipamPool, "where this node's pod CIDR comes from: cluster-pool, or kubernetes (spec.podCIDRs of its Node)",
		ipamPool, ipamKubernetes).
		Helm("ipam.mode").Comment("pods get addresses from spec.podCIDRs of their Node; or cluster-pool").
		Preset("kubernetes").Example("cluster-pool").Always()
	l.Prefix(&c.IPv4Range, "ipv4-range",
		"IPv4 pod CIDR of this node; its first address is the gateway's (default one from the cluster's pool)").
		NoValue(setting.FromKubernetes)
	l.Prefix(&c.IPv6Range, "ipv6-range",
		"IPv6 pod CIDR of this node; its first address is the gateway's (default one from the cluster's pool)").
		NoValue(setting.FromKubernetes)
	l.Group("ipam.operator",
		"one IPv4 and one IPv6 pool, for a new cluster with the mode cluster-pool; `varve cluster pools` changes them later").
		Wants("ipam.mode=cluster-pool")
	l.Add(&c.IPv4Pool.CIDR, "cluster-pool-ipv4-cidr", "",
		"for a new cluster: the IPv4 pool from which each node gets its pod CIDR (default 10.244.0.0/16)").
		Helm("ipam.operator.clusterPoolIPv4PodCIDRList").Preset("[10.244.0.0/16]").When(withPool).
		Schema(`minItems: 1, maxItems: 1, items: {type: string, pattern: "^[0-9]+(\\.[0-9]+){3}/[0-9]+$"}`)
	l.Add(&c.IPv4Pool.MaskSize, "cluster-pool-ipv4-mask-size", 0,
		"for a new cluster: prefix length of a node's IPv4 pod CIDR (default 24)").
		Helm("ipam.operator.clusterPoolIPv4MaskSize").Preset("24").Example(25).When(withPool).Schema("maximum: 30")
	l.Add(&c.IPv6Pool.CIDR, "cluster-pool-ipv6-cidr", "",
		"for a new cluster: the IPv6 pool from which each node gets its pod CIDR (default fd00:10:244::/48)").
		Helm("ipam.operator.clusterPoolIPv6PodCIDRList").Preset(`["fd00:10:244::/48"]`).When(withPool).
		Schema(`minItems: 1, maxItems: 1, items: {type: string, pattern: "^[0-9a-fA-F]*:[0-9a-fA-F:]+/[0-9]+$"}`)
	l.Add(&c.IPv6Pool.MaskSize, "cluster-pool-ipv6-mask-size", 0,
		"for a new cluster: prefix length of a node's IPv6 pod CIDR (default 64)").
		Helm("ipam.operator.clusterPoolIPv6MaskSize").Preset("64").Example(120).When(withPool).Schema("maximum: 126")
}

func (a *agent) fill(c *node.Config, flags *pflag.FlagSet) error {
	c.Defaulted.EnableIPv4 = !flags.Changed("enable-ipv4")
	c.Defaulted.EnableIPv6 = !flags.Changed("enable-ipv6")
	c.PodRanges = a.ipam == ipamKubernetes
	switch {
	case c.PodRanges && flags.Lookup("cni-chaining-mode").Value.String() != string(cniconf.ChainNone):
		return fmt.Errorf("ipam: %s would use the same addresses as the other CNI plugin; "+
			"with cni-chaining-mode give %s, and other addresses in cluster-pool-ipv4-cidr", a.ipam, ipamPool)
	case c.PodRanges && !c.Kubernetes:
		return fmt.Errorf("ipam: %q; give %s, or with --kubernetes %s", a.ipam, ipamPool, ipamKubernetes)
	}
	return nil
}

func checkSettings(c *node.Config, p *setting.Problems) {
	p.Refuse(!c.EnableIPv4 && !c.EnableIPv6, "enable-ipv4, enable-ipv6: both are off; endpoints need one")
	p.Refuse(c.IPv4Range.IsValid() && (!c.IPv4Range.Addr().Is4() || c.IPv4Range.Bits() > 30),
		"ipv4-range: %s; give an IPv4 prefix, at most /30", c.IPv4Range)
	p.Refuse(c.IPv6Range.IsValid() && (c.IPv6Range.Addr().Is4() || c.IPv6Range.Bits() > 126),
		"ipv6-range: %s; give an IPv6 prefix, at most /126", c.IPv6Range)
}
