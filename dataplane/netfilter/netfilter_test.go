package netfilter

import (
	"context"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
)

var config = Config{
	Table: "varve", Interfaces: "vv",
	Ranges: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/24"), netip.MustParsePrefix("fd00:10:244::/64")},
	Masquerade: []Masquerade{
		{From: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/24")}, Except: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}},
		{From: []netip.Prefix{netip.MustParsePrefix("fd00:10:244::/64")}},
	},
}

type space struct {
	*testns.NS
	t *testing.T
	*Rules
}

func newSpace(t *testing.T) *space {
	t.Helper()
	ns, err := testns.New("rules")
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(ns.Path())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = f.Close(), ns.Close() })
	return &space{NS: ns, t: t, Rules: New(f)}
}

func (s *space) run(command string) string {
	s.t.Helper()
	out, err := s.Output(context.Background(), "sh", "-ec", command)
	if err != nil {
		s.t.Fatal(err)
	}
	return out
}

// ensures checks that Ensure makes these changes, and that the next call makes none.
func (s *space) ensures(want ...string) {
	s.t.Helper()
	s.legacyDue = time.Time{}
	got, err := s.Ensure(config)
	if err != nil {
		s.t.Fatal(err)
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("added %q, want %q", got, want)
	}
	s.legacyDue = time.Time{}
	if got, err = s.Ensure(config); err != nil || len(got) > 0 {
		s.t.Errorf("the next call added %q (%v), want nothing", got, err)
	}
}

// TestOwnTable: the table is written once, and again after somebody has changed it.
func TestOwnTable(t *testing.T) {
	s := newSpace(t)
	s.ensures("table inet varve")
	text := s.run("nft list table inet varve")
	t.Log(text)
	for _, want := range []string{
		"ip saddr 10.244.0.0/24 ip daddr != 10.244.0.0/24", "ip daddr != 10.0.0.0/8 masquerade", "ip6 saddr fd00:10:244::/64", "fib saddr type local drop",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in:\n%s", want, text)
		}
	}
	s.run("nft list ruleset | nft -c -f -") // administrators save their rules in this way, and load them at a boot
	for _, harm := range []string{
		"nft flush chain inet varve leaving", "nft delete table inet varve", "nft flush ruleset", "nft insert rule inet varve leaving accept",
	} {
		s.run(harm)
		s.ensures("table inet varve")
		if now := s.run("nft list table inet varve"); now != text {
			t.Errorf("after %q:\n%s", harm, now)
		}
	}
	if err := s.Remove(config); err != nil {
		t.Fatal(err)
	}
	if left := s.run("nft list ruleset"); left != "" {
		t.Errorf("left behind:\n%s", left)
	}
}

// openingsText returns our rules as iptables lists them.
func openingsText() (text string) {
	for _, match := range []string{
		"-i vv+", "-o vv+ -m conntrack --ctstate RELATED,ESTABLISHED,DNAT", "-m mark --mark 0xc00/0xf00",
		"-o vv+ -m mark --mark 0x500/0xd00", "-o vv+ -m mark --mark 0x900/0xf00",
	} {
		text += "-A FORWARD " + match + " -m comment --comment \"" + comment + "\" -j ACCEPT\n"
	}
	return text
}

// TestOthersFirewalls: a chain that drops packets by default lets those of containers pass.
// Its specific rules still apply, and Remove removes our rules.
func TestOthersFirewalls(t *testing.T) {
	for _, tt := range []struct {
		name, setup, list, want string
		chain                   []string
	}{
		{
			"Docker by iptables-nft",
			"iptables-nft -N DOCKER-USER; iptables-nft -A FORWARD -j DOCKER-USER; iptables-nft -A FORWARD -i docker0 -j ACCEPT; iptables-nft -P FORWARD DROP",
			"iptables-nft -S FORWARD",
			"-P FORWARD DROP\n-A FORWARD -j DOCKER-USER\n-A FORWARD -i docker0 -j ACCEPT\n" + openingsText(),
			[]string{"chain ip filter FORWARD"},
		},
		{
			"a last rule that rejects, from iptables-nft",
			"iptables-nft -A FORWARD -s 192.0.2.1 -j DROP; iptables-nft -A FORWARD -j REJECT --reject-with icmp-host-prohibited",
			"iptables-nft -S FORWARD",
			"-P FORWARD ACCEPT\n-A FORWARD -s 192.0.2.1/32 -j DROP\n" + openingsText() + "-A FORWARD -j REJECT --reject-with icmp-host-prohibited\n",
			[]string{"chain ip filter FORWARD"},
		},
		{
			"Docker by iptables-legacy",
			"iptables-legacy -A FORWARD -i docker0 -j ACCEPT; iptables-legacy -P FORWARD DROP",
			"iptables-legacy -S FORWARD",
			"-P FORWARD DROP\n-A FORWARD -i docker0 -j ACCEPT\n" + openingsText(),
			[]string{"iptables-legacy chain FORWARD"},
		},
		{
			"firewalld",
			"nft 'table inet firewalld { chain filter_FORWARD { type filter hook forward priority filter + 10; policy accept; ct state established,related accept; reject with icmpx type admin-prohibited; }; }'",
			"nft list table inet firewalld | grep -c 'vv.*accept'", "5\n",
			[]string{"chain inet firewalld filter_FORWARD"},
		},
		{
			"firewalld rejects in the chain of its default zone; other zones stay as they are",
			`nft 'table inet firewalld { chain allow { }; chain public { jump allow; reject; }; chain block { jump allow; reject; }
				chain zones { ip daddr 192.0.2.1 goto block; goto public; }
				chain filter_FORWARD { type filter hook forward priority filter + 10; jump zones; reject; }; }'`,
			"nft list table inet firewalld | grep -c 'vv.*accept'", "10\n",
			[]string{"chain inet firewalld public", "chain inet firewalld filter_FORWARD"},
		},
		{
			"a chain that logs and drops serves specific rules, too",
			"iptables-nft -N deny; iptables-nft -A deny -m limit --limit 5/min; iptables-nft -A deny -j DROP; iptables-nft -A FORWARD -d 192.0.2.1 -j deny; iptables-nft -A FORWARD -j deny",
			"iptables-nft -S | grep -e -A | cut -d' ' -f2,3 | xargs", "FORWARD -d FORWARD -i FORWARD -o FORWARD -m FORWARD -o FORWARD -o FORWARD -j deny -m deny -j\n",
			[]string{"chain ip filter FORWARD"},
		},
		{
			"a rate limit does not drop everything",
			"nft 'table inet admin { chain forward { type filter hook forward priority filter; policy accept; limit rate over 100/second drop; }; }'",
			"nft list table inet admin | grep -c accept", "1\n", nil, // its policy
		},
		{"nothing drops by default", "iptables-nft -A FORWARD -s 192.0.2.1 -j DROP", "iptables-nft -S FORWARD", "-P FORWARD ACCEPT\n-A FORWARD -s 192.0.2.1/32 -j DROP\n", nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSpace(t)
			s.run(tt.setup)
			before := s.run(strings.Replace(tt.list, "grep -c", "grep -c accept; true || grep", 1))
			s.ensures(append([]string{"table inet varve"}, tt.chain...)...)
			if got := s.run(tt.list); got != tt.want {
				t.Errorf("now\n%s\nwant\n%s", got, tt.want)
			}
			if admitted, err := s.Report(); err != nil || !slices.Equal(admitted, tt.chain) {
				t.Errorf("reports %q (%v), want %q", admitted, err, tt.chain)
			}
			found, err := s.Find(config)
			if want := append([]string{"table inet varve"}, tt.chain...); err != nil || !slices.Equal(slices.Sorted(slices.Values(found)), slices.Sorted(slices.Values(want))) {
				t.Errorf("finds %q (%v), want %q", found, err, want)
			}
			if err := s.Remove(config); err != nil {
				t.Fatal(err)
			}
			if after := s.run(strings.Replace(tt.list, "grep -c", "grep -c accept; true || grep", 1)); after != before {
				t.Errorf("left\n%s\nwant as before\n%s", after, before)
			}
		})
	}
}

// TestIdle: chains and tables without rules are named, and no others.
func TestIdle(t *testing.T) {
	s := newSpace(t)
	is := func(others int, want ...string) {
		t.Helper()
		if idle, n, err := s.EmptyChains(); err != nil || !slices.Equal(idle, want) || n != others {
			t.Errorf("idle %q, others %d, %v; want %q and %d", idle, n, err, want, others)
		}
	}
	is(0)
	s.run("nft add table ip x; nft add chain ip x idle '{ type nat hook postrouting priority 100; }'; nft add chain ip x none; iptables-legacy -t mangle -S >/dev/null; ip6tables-legacy -A FORWARD -s ::1 -j DROP")
	is(1, "chain ip x idle", "iptables-legacy table mangle")
	s.run("nft add rule ip x idle masquerade; iptables-legacy -t mangle -A FORWARD -j MARK --set-mark 1")
	is(3)
}

// The table has all nodes of the largest cluster, although they do not fit into one attribute of netlink.
func TestManyEncryptedNodes(t *testing.T) {
	const nodes = 5000
	s, c := newSpace(t), config
	for i := range nodes {
		c.Encrypted.Nodes = append(c.Encrypted.Nodes, netip.AddrFrom4([4]byte{100, 64, byte(i >> 8), byte(i)}), netip.AddrFrom16([16]byte{0xfd, 0x64, 14: byte(i >> 8), byte(i)}))
	}
	if _, err := s.Ensure(c); err != nil {
		t.Fatal(err)
	}
	text := s.run("nft list table inet varve")
	if ipv4, ipv6 := strings.Count(text, "100.64."), strings.Count(text, "fd64::"); ipv4 != nodes || ipv6 != nodes {
		t.Errorf("the table has %d and %d addresses, want %d of each family", ipv4, ipv6, nodes)
	}
}
