package netfilter

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// closedHost returns the config of a host on which varve has just turned forwarding on.
func (s *space) closedHost() Config {
	s.t.Helper()
	idle4, idle6, err := s.IdleRules()
	if err != nil {
		s.t.Fatal(err)
	}
	c, names := config, []string{"eth0", "eth1", "lo"}
	c.Transit = Transit{Closed{All: true, Interfaces: names, Rules: idle4}, Closed{All: true, Interfaces: names, Rules: idle6}}
	return c
}

func (s *space) ensure(c Config) (changed []string) {
	s.t.Helper()
	changed, err := s.Ensure(c)
	if err != nil {
		s.t.Fatal(err)
	}
	return changed
}

// The host forwards what a later program asks for by its rules, and nothing for rules that had no effect before.
func TestTransitFollowsLaterPrograms(t *testing.T) {
	for _, tt := range []struct{ name, before, after, want string }{
		{name: "an idle rule", before: "iptables -A FORWARD -i eth0 -o eth1 -j ACCEPT; iptables -t nat -A POSTROUTING -o eth0 -j MASQUERADE"},
		{name: "an idle DNAT", before: "iptables -t nat -A PREROUTING -p tcp --dport 80 -j DNAT --to 192.0.2.2"},
		{name: "a rule for some ports", after: "iptables -A FORWARD -i eth0 -p tcp --dport 80:90 -j ACCEPT"},
		{name: "a rule for a source port", after: "iptables -A FORWARD -i eth0 -p udp --sport 53 --dport 53 -j ACCEPT"},
		{name: "a rule with an exception", after: "iptables -A FORWARD -i eth0 ! -d 10.0.0.0/8 -j ACCEPT"},
		{name: "a rule for one port", after: "iptables -A FORWARD -i eth0 -p tcp --dport 80 -j ACCEPT", want: `iifname "eth0" tcp dport 80`},
		{name: "a port at a new bridge", after: "iptables -A FORWARD -o br9 -p udp --dport 53 -j ACCEPT", want: `oifname "br9" udp dport 53`},
		{name: "a rule for replies", after: "iptables -A FORWARD -i eth0 -o wg0 -m conntrack --ctstate ESTABLISHED -j ACCEPT"},
		{name: "a VPN client", after: "iptables -t nat -A POSTROUTING -o wg0 -j MASQUERADE"},
		{name: "an admin's rule", after: "iptables -A FORWARD -i eth1 -d 192.0.2.0/25 -j ACCEPT", want: `iifname "eth1" ip daddr 192.0.2.0/25`},
		{name: "a rule for a later VPN", before: "iptables -A FORWARD -i wg+ -j ACCEPT", want: `iifname "wg*"`},
		{
			name:  "Docker",
			after: "iptables -N D; iptables -A FORWARD -j D; iptables -A D -i docker0 ! -o docker0 -j ACCEPT",
			want:  `iifname "docker0"`,
		},
		{
			name:  "the CNI plugin bridge",
			after: "iptables -t nat -N C; iptables -t nat -A POSTROUTING -s 10.88.0.0/16 -j C; iptables -t nat -A C ! -d 224.0.0.0/4 -j MASQUERADE",
			want:  "ip saddr 10.88.0.0/16",
		},
		{
			name:   "kube-proxy",
			before: "iptables -t nat -N K; iptables -t nat -A PREROUTING -j K; iptables -t nat -A K -j DNAT --to 192.0.2.2",
			want:   "ct status dnat",
		},
	} {
		for _, tool := range []string{"iptables-nft", "iptables-legacy"} {
			t.Run(tt.name+" by "+tool, func(t *testing.T) {
				s := newSpace(t)
				s.run(strings.ReplaceAll(tt.before, "iptables", tool))
				c := s.closedHost()
				s.ensure(c)
				s.run(strings.ReplaceAll(tt.after, "iptables", tool))
				drift := s.ensure(c)
				if len(drift) > 0 {
					t.Errorf("a new rule counts as drift: %q", drift)
				}
				got := s.run(`nft list chain inet varve transit4 | sed -n 's/^\t*//; /^ct \(direction\|state\)/d; s/ accept$//p'`)
				if strings.TrimSpace(got) != tt.want {
					t.Errorf("the host forwards %q, want %q", got, tt.want)
				}
				got = s.run("nft list chain inet varve transit6")
				if strings.Count(got, "accept") != 2 {
					t.Errorf("IPv6 accepts more than replies and errors:\n%s", got)
				}
			})
		}
	}
}

// Admins save the ruleset and load it at a boot, also during a trial and after a cleanup.
func TestTransitCanBeSaved(t *testing.T) {
	s := newSpace(t)
	c := s.closedHost()
	c.Tunnel, c.Adopted = "varve-vxlan", []string{"cni0"}
	s.run("iptables-nft -A FORWARD -i docker0 -j ACCEPT; iptables-nft -t raw -A PREROUTING -p tcp --dport 30080 -j DROP")
	for _, c.Trial = range []Limits{LimitTransit | LimitOpenings, 0} {
		s.ensure(c)
		s.run("nft list table inet varve | nft -c -f -")
	}
	if err := s.Remove(c); err != nil {
		t.Fatal(err)
	}
	s.run("nft list table inet varve | nft -c -f -")
	found, err := s.Find(c)
	if err != nil || len(found) > 0 {
		t.Errorf("after a cleanup, another one finds %q, %v", found, err)
	}
}

// Only rules that can drop a forwarded packet take clients off the fast path.
func TestRulesThatMayDropClients(t *testing.T) {
	const nft = "nft 'table inet t { set banned { type ipv4_addr; }; chain c { type filter hook "
	banned, other := netip.MustParseAddr("198.51.100.1"), netip.MustParseAddr("198.51.101.1")
	for _, tt := range []struct {
		setup   string
		filters bool
		dropped []netip.Addr
	}{
		{setup: nft + "input priority 0; policy drop; }; }'"},
		{setup: nft + "forward priority 0; counter; iifname br0 accept; }; }'"},
		{setup: nft + "forward priority 0; policy drop; }; }'"}, // our rules come before its end
		{setup: "iptables-legacy -P FORWARD DROP; iptables-legacy -t nat -A POSTROUTING -j MASQUERADE"},
		{nft + "prerouting priority raw; ip saddr 198.51.100.0/24 drop; }; }'", true, []netip.Addr{banned}},
		{nft + "prerouting priority raw; policy drop; }; }'", true, []netip.Addr{banned, other}},
		{nft + "forward priority 0; ip saddr @banned reject; }; }'", true, []netip.Addr{banned, other}},
		{nft + "forward priority 0; ct state invalid drop; oifname docker0 drop; ip6 saddr ::/1 drop; }; }'", true, nil},
		{"iptables-nft -A FORWARD -m conntrack --ctstate INVALID -j DROP", true, nil},
		{"iptables-legacy -A FORWARD -m conntrack --ctstate INVALID -j DROP", true, nil},
		{"iptables-nft -N f2b; iptables-nft -A FORWARD -j f2b; iptables-nft -A f2b -s 198.51.100.1 -j REJECT", true, []netip.Addr{banned}},
		{"iptables-legacy -t raw -A PREROUTING -s 198.51.100.1 -j DROP", true, []netip.Addr{banned}},
	} {
		s := newSpace(t)
		s.ensure(config)
		s.run(tt.setup)
		s.ensure(config)
		filters := s.Applies()&LimitClients != 0
		if filters != tt.filters {
			t.Errorf("%s: clients pass the host's stack: %t, want %t", tt.setup, filters, tt.filters)
		}
		for _, client := range []netip.Addr{banned, other} {
			chain := s.MayDrop()(netip.PrefixFrom(client, client.BitLen()), netip.MustParseAddr("10.244.0.2"))
			if (chain != "") != slices.Contains(tt.dropped, client) {
				t.Errorf("%s: the chain that may drop %s is %q", tt.setup, client, chain)
			}
		}
	}
}
