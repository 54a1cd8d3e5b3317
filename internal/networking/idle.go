package networking

import (
	"context"
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
)

// This file tells `varve status` about features that are on, but do not act. Traffic passes without them, so the
// check never fails.

// IdleTimeoutsConfig says which features are on.
type IdleTimeoutsConfig struct {
	IPv4, IPv6               bool
	IPv4BigTCP, IPv6BigTCP   bool
	BBR                      bool
	Masquerade               bool // for a family that is on
	BPFMasquerade, MasqAgent bool
	Native, Encrypted        bool
	// Containers returns the endpoints of this node.
	Containers func() []*fsm.Endpoint
	// HasCongestionControl reports whether a network namespace has the algorithm of new containers.
	HasCongestionControl func(netns string) bool
}

// NewIdleTimeouts returns the part; nil if no feature is on that may be idle.
func NewIdleTimeouts(c IdleTimeoutsConfig) component.Component {
	bigTCP := c.IPv4BigTCP || c.IPv6BigTCP
	return component.If(bigTCP || c.BBR || len(c.bySettings()) > 0, component.Status("features", c.check))
}

func (c IdleTimeoutsConfig) check(context.Context) (string, error) {
	if idle := append(c.bySettings(), c.byContainers()...); len(idle) > 0 {
		return strings.Join(idle, ". "), nil
	}
	return "none is idle", nil
}

// bySettings returns the features that another setting makes idle.
func (c IdleTimeoutsConfig) bySettings() (idle []string) {
	const masquerade = "masquerading is off; give --enable-ipv4-masquerade or --enable-ipv6-masquerade"
	for _, f := range []struct {
		idle      bool
		flag, why string
	}{
		{c.IPv4BigTCP && !c.IPv4, "enable-ipv4-big-tcp", "containers have no IPv4; give --enable-ipv4"},
		{c.IPv6BigTCP && !c.IPv6, "enable-ipv6-big-tcp", "containers have no IPv6; give --enable-ipv6"},
		{c.BPFMasquerade && !c.Masquerade, "enable-bpf-masquerade", masquerade},
		{c.MasqAgent && !c.Masquerade, "enable-ip-masq-agent", masquerade},
		{c.Native && c.Encrypted, "routing-mode native", "encrypted packets use the tunnel; turn encryption off"},
	} {
		if f.idle {
			idle = append(idle, fmt.Sprintf("--%s cannot act: %s, or leave the setting out", f.flag, f.why))
		}
	}
	return idle
}

// byContainers returns the features that some containers do not get.
func (c IdleTimeoutsConfig) byContainers() (idle []string) {
	var small, otherAlgorithm []string
	for _, e := range c.Containers() {
		if e.Adopted && (c.IPv4BigTCP || c.IPv6BigTCP) {
			small = append(small, e.Ref.String())
		}
		if c.BBR && !c.HasCongestionControl(e.Netns) {
			otherAlgorithm = append(otherAlgorithm, e.Ref.String())
		}
	}
	if len(small) > 0 {
		idle = append(idle,
			"BIG TCP cannot act for "+some(small)+": another network has made the interface; let varve connect them, or set gso_max_size there")
	}
	if len(otherAlgorithm) > 0 {
		idle = append(idle, "--enable-bbr cannot act for "+some(otherAlgorithm)+
			": they have another congestion control; start them again with varve as their network, "+
			"or set net.ipv4.tcp_congestion_control in them")
	}
	return idle
}

// some names the first of some containers.
func some(names []string) string {
	if len(names) == 1 {
		return names[0]
	}
	return fmt.Sprintf("%s and %d more", names[0], len(names)-1)
}
