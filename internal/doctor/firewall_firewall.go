package doctor

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// The code in firewall*.go says whether the input chains of a machine drop the first packet of a connection. It reads the
// rules, and sends nothing.
//
// The packet's addresses are not known, and not every kind of condition is understood. Such a condition may hold or
// not, and a packet counts as dropped only if it is dropped either way.

// FirewallPacket is the first packet of a connection to this machine.
type FirewallPacket struct {
	Interface string
	Index     int // of the interface; negative: it is an example for the interfaces of containers
	IPv6      bool
	Protocol  uint8 // TCP or UDP
	Port      uint16
}

// truth says whether a condition holds. The truth of several conditions is their minimum.
type truth int

const (
	no truth = iota
	maybe
	yes
)

func is(b bool) truth {
	if b {
		return yes
	}
	return no
}

func (t truth) invertedIf(inverted bool) truth {
	if inverted {
		return yes - t
	}
	return t
}

type action int

const (
	next action = iota
	accept
	drop
	leave // return
	jump
	goTo
)

// step is what one rule does with a packet.
type step struct {
	applies truth
	action  action
	target  string // for jump and goTo
}

// FirewallChain is a chain at the input hook.
type FirewallChain struct {
	Name string // for people

	ipv4, ipv6 bool
	start      string
	accepts    bool // the chain's policy
	steps      func(chain string, p FirewallPacket) ([]step, error)
	tool       string // with which its owner changes it: a command, or for nft its beginning
}

// DropsAll reports whether the chain is sure to drop each of the packets. It is false without packets.
func (c FirewallChain) DropsAll(packets []FirewallPacket) (bool, error) {
	for _, p := range packets {
		if (p.IPv6 && !c.ipv6) || (!p.IPv6 && !c.ipv4) {
			return false, nil
		}
		accepted, returned, err := c.walk(c.start, p)
		if err != nil {
			return false, fmt.Errorf("%s: %w", c.Name, err)
		}
		if accepted || (returned && c.accepts) {
			return false, nil
		}
	}
	return len(packets) > 0, nil
}

// walk reports whether a chain may accept the packet, and whether it may return it to its caller. The kernel
// refuses loops of chains.
func (c FirewallChain) walk(chain string, p FirewallPacket) (accepted, returned bool, err error) {
	steps, err := c.steps(chain, p)
	if err != nil {
		return false, false, err
	}
	for _, s := range steps {
		if s.applies == no || s.action == next {
			continue
		}
		back := s.action == leave
		accepted = s.action == accept
		if s.action == jump || s.action == goTo {
			accepted, back, err = c.walk(s.target, p)
		}
		if accepted || err != nil {
			return accepted, returned, err
		}
		if s.action == jump && back {
			continue
		}
		returned = returned || back
		if s.applies == yes {
			return false, returned, nil
		}
	}
	return false, true, nil
}

// Remedy returns the command that lets the packet pass. prefix begins the names of containers' interfaces.
func (c FirewallChain) Remedy(p FirewallPacket, prefix string) string {
	protocol := "udp"
	if p.Protocol == unix.IPPROTO_TCP {
		protocol = "tcp"
	}
	choose := func(port, containers string) string {
		if p.Index < 0 {
			return fmt.Sprintf(containers, prefix)
		}
		return fmt.Sprintf(port, protocol, p.Port)
	}
	switch c.tool {
	case "firewall-cmd":
		return "firewall-cmd --permanent " + choose("--add-port=%[2]d/%[1]s", "--zone=trusted --add-interface=%s+") + " && firewall-cmd --reload"
	case "ufw":
		return "ufw allow " + choose("%[2]d/%[1]s", "in on %s+")
	case "iptables", "ip6tables", "iptables-legacy", "ip6tables-legacy":
		return c.tool + " -I INPUT " + choose("-p %s --dport %d", "-i %s+") + " -j ACCEPT"
	}
	return c.tool + " " + choose("%s dport %d", `iifname '"%s*"'`) + " accept"
}
