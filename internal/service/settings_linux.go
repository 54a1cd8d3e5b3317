package service

import (
	"errors"
	"fmt"
	"math/big"
	"net"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

const (
	// Entries such as eth0, eth+ and !eth1, separated by spaces or commas.
	isDevices = `type: [array, string], pattern: "^ *(!?([^+!$, ]+[+]?|[+])([, ]+|$))*$",
		items: {type: string, pattern: "^(!?([^+!$, ]+[+]?|[+])(,|$))+$"}`
)

func (a *agent) addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.Services)
	l.Add(&a.kubeProxyReplacement, "kube-proxy-replacement", true,
		"handle Services instead of kube-proxy; false: kube-proxy or another program does").
		Helm("kubeProxyReplacement").Always()
	l.Add(&a.healthAddress, "kube-proxy-replacement-healthz-bind-address", "", "[ADDRESS]:PORT where load "+
		"balancers ask for /healthz, as they would ask kube-proxy; off: nowhere (default :10256 with --kubernetes, else off)").
		Helm("kubeProxyReplacementHealthzBindAddr").
		Comment(`where load balancers ask for /healthz; "": port 10256; "off": nowhere`).Example("0.0.0.0:10257").
		Schema(`pattern: "^(|off|[^ ]*:[0-9]+)$"`).Needs("kubeProxyReplacement=true")
	l.Add(&a.services.Devices, "devices", nil, "NIC where clients on other machines reach services, repeatable; "+
		"eth+ is each that begins with eth, and !eth1 leaves one out (default those with a default route or an address)")
	l.Value("devices", "[]", `NICs where clients outside reach NodePorts, such as eth0, bond+ or "!eth1"; `+
		`[]: those with a default route or an address`).Schema(isDevices)
	l.Add(&a.services.Sockets, "bpf-lb-sock", true,
		"socket LB: choose a service's backend when a process connects; false: DNAT each packet, which works only for containers").
		Helm("socketLB.enabled").Example(false)
	l.Add(&a.services.HostSockets, "bpf-lb-sock-hostns-only", false,
		"use socket LB only for the node's own processes, and DNAT containers' packets; for Kata and gVisor").
		Helm("socketLB.hostNamespaceOnly").Comment("true for Kata, gVisor and service meshes that need the ClusterIP").Example(true).Always()
	l.Choice(&a.algorithm, "bpf-lb-algorithm", "random", "how clients on other machines get a backend: random, "+
		"or maglev (every node chooses the same backend for a connection)", "random", "maglev").
		Helm("loadBalancer.algorithm").Example("maglev").Needs("kubeProxyReplacement=true")
	l.Choice(&c.LBMode, "bpf-lb-mode", "snat", "how clients on other machines reach a backend on another node: snat (with "+
		"this node's address), dsr (direct server return: with their own address, and the backend's node replies), or hybrid (dsr for TCP only)",
		"snat", "dsr", "hybrid").
		Helm("loadBalancer.mode").Example("hybrid").Needs("kubeProxyReplacement=true").Needs("bpf.datapathMode=veth")
	l.Add(&a.maglevTableSize, "bpf-lb-maglev-table-size", 16381,
		"size of a service's maglev table: a prime number, at least 100 times the number of its backends").
		Helm("maglev.tableSize").Example(65521).Schema("enum: [251, 509, 1021, 2039, 4093, 8191, 16381, 32749, 65521, 131071]").
		Needs("loadBalancer.algorithm=maglev")
	l.Add(&c.CgroupRoot, "cgroup-root", "",
		"cgroup2 whose processes use socket LB, or a folder where one can be mounted (default the mounted one)")
	l.Value("cgroup.hostRoot", "/sys/fs/cgroup", "where the nodes have cgroup2").Schema(setting.IsPath)
	l.Value("externalIPs.enabled", "true", "always, with kubeProxyReplacement").Schema(setting.IsTrue)
}

func (a *agent) fill(c *node.Config, _ *pflag.FlagSet) error {
	if n := a.maglevTableSize; a.algorithm == "maglev" {
		if n < 251 || n > 131071 || !big.NewInt(int64(n)).ProbablyPrime(0) {
			return fmt.Errorf("bpf-lb-maglev-table-size: %d: want a prime number from 251 to 131071, such as 16381 or 65521", n)
		}
		c.MaglevPlaces = n
	}
	if a.kubeProxyReplacement {
		a.services.CgroupRoot, a.services.Masquerade = c.CgroupRoot, c.BPFMasquerade
		c.Services = &a.services
	} else if c.BPFMasquerade {
		return errors.New("enable-bpf-masquerade: needs kube-proxy-replacement, since both use the same BPF programs; " +
			"without enable-bpf-masquerade nftables masquerades")
	}
	return nil
}

func (a *agent) checkSettings(c *node.Config, p *setting.Problems) {
	p.Refuse(c.LBMode != "" && c.LBMode != vip.ModeSNAT && !vip.IsDirectMode(c.LBMode), "bpf-lb-mode: %q; give snat, dsr or hybrid", c.LBMode)
	p.Refuse(vip.IsDirectMode(c.LBMode) && c.RecordedLBMode() == vip.ModeNone,
		"bpf-lb-mode: %s needs kube-proxy-replacement and datapath-mode veth; give snat", c.LBMode)
	p.Refuse(c.CNI.Passive() && c.Services != nil, "cni-chaining-mode: passive needs kube-proxy-replacement=false, "+
		"since varve would deliver external clients past the other network's policies")
	if _, _, err := net.SplitHostPort(a.healthAddress); a.healthAddress != "" && a.healthAddress != node.ClusterAddressOff {
		p.Refuse(err != nil, "kube-proxy-replacement-healthz-bind-address: %q; give a port such as :10256, an address with one, or off",
			a.healthAddress)
		p.Refuse(c.Services == nil, "kube-proxy-replacement-healthz-bind-address: needs kube-proxy-replacement")
	}
}
