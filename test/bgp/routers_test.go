package bgp

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/netns"
)

// router is a machine with FRR or BIRD, and a client behind it.
type router struct {
	*testcluster.Machine
	w      *routedCluster
	client *netns.NS
	dir    string
	// show asks the router about its paths to a prefix.
	show func(ctx context.Context, prefix string) (string, error)
	// showBFD asks it about its sessions of BFD.
	showBFD func(context.Context) (string, error)
}

// newRouter makes a router whose client is in the networks 198.51.N.0/24 and 2001:db8:N::/64.
func (w *routedCluster) newRouter(name string, n int) *router {
	r := &router{Machine: w.machine(name), w: w, client: w.NewNS(name + "-client")}
	var err error
	r.dir, err = os.MkdirTemp("", "varve-"+name) // FRR's own user must get there
	w.Must(err)
	w.Cleanup(func() { os.RemoveAll(r.dir) })
	w.Must(os.Chmod(r.dir, 0o777))
	w.Must(r.Forward())
	w.Wire(r.NS, "inside", r.client, "eth0")
	// It hashes addresses and ports. With policy 1 it would take the hash of the client's socket, which changes at each timeout.
	w.sh(r.NS, `ip link set inside up
		ip addr add 198.51.%d.1/24 dev inside; ip addr add 2001:db8:%[1]d::1/64 dev inside nodad
		cd /proc/sys/net; echo 1 >ipv6/conf/all/forwarding
		for v in 4 6; do echo 3 >ipv$v/fib_multipath_hash_policy; echo 0x37 >ipv$v/fib_multipath_hash_fields; done`, n)
	w.sh(r.client, `ip link set eth0 up; ip addr add 198.51.%d.2/24 dev eth0; ip addr add 2001:db8:%[1]d::2/64 dev eth0 nodad
		ip route add default via 198.51.%[1]d.1; ip route add default via 2001:db8:%[1]d::1`, n)
	for _, m := range w.nodes {
		w.sh(m.NS, "ip route add 198.51.%d.0/24 via %s; ip route add 2001:db8:%[1]d::/64 via %[3]s", n, r.Addr, addr6(r.Machine))
	}
	return r
}

// daemon starts a program that sees none of this machine's files in /run and /var/tmp, where FRR would leave some.
func (r *router) daemon(args ...string) {
	const script = `mount -t tmpfs none /run; mount -t tmpfs none /var/tmp; exec "$@"`
	p, err := netns.Start(r.NS, "unshare", append([]string{"--mount", "sh", "-ec", script, "sh"}, args...)...)
	r.w.Must(err)
	r.w.Cleanup(func() {
		if p.Kill(); r.w.Failed() {
			r.w.Logf("%s:\n%s", args[0], p.Log())
		}
	})
}

func (r *router) file(name string) string { return filepath.Join(r.dir, name) }

// frrRange is what FRR announces itself.
const frrRange = "100.64.0.0/24"

// startFRR starts FRR in AS 65000, with IPv4 sessions that have both families and a password.
func (r *router) startFRR() {
	config := "log stdout informational\nip prefix-list own permit " + frrRange + "\nrouter bgp 65000\n" +
		" bgp log-neighbor-changes\n no bgp ebgp-requires-policy\n no bgp network import-check\n"
	families := " address-family ipv4 unicast\n  network " + frrRange + "\n address-family ipv6 unicast\n"
	for _, m := range r.w.nodes {
		for _, line := range []string{
			"remote-as 65001", "passive", "password " + password, "timers 600 1800", "bfd 20 300 300", "prefix-list own out",
		} {
			config += fmt.Sprintf(" neighbor %s %s\n", m.Addr, line)
		}
		families += fmt.Sprintf("  neighbor %s activate\n", m.Addr)
	}
	for _, daemon := range []string{"zebra", "bfdd", "bgpd"} {
		text, more := "log stdout informational\n", []string{}
		switch daemon {
		case "bfdd":
			more = []string{"--bfdctl", r.file("bfdd.sock")}
		case "bgpd":
			text = config + families
		}
		r.w.Must(os.WriteFile(r.file(daemon+".conf"), []byte(text), 0o644))
		r.daemon(append([]string{
			"/usr/lib/frr/" + daemon, "-f", r.file(daemon + ".conf"), "-i",
			r.file(daemon + ".pid"), "-z", r.file("zserv"), "--vty_socket", r.dir, "-P", "0",
		}, more...)...)
		r.w.Eventually(daemon+" runs", func(context.Context) error { _, err := os.Stat(r.file(daemon + ".vty")); return err })
	}
	ask := func(ctx context.Context, daemon, command string) (string, error) {
		return r.NS.Output(ctx, "vtysh", "--config_dir", r.dir, "--vty_socket", r.dir, "-d", daemon, "-c", command)
	}
	r.show = func(ctx context.Context, prefix string) (string, error) {
		family := map[bool]string{false: "ipv4", true: "ipv6"}[strings.Contains(prefix, ":")]
		return ask(ctx, "bgpd", "show bgp "+family+" unicast "+prefix)
	}
	r.showBFD = func(ctx context.Context) (string, error) { return ask(ctx, "bfdd", "show bfd peers brief") }
	r.w.Must(os.WriteFile(r.file("vtysh.conf"), nil, 0o644))
}

// startBIRD starts BIRD in the nodes' own AS, with IPv6 sessions that have both families.
func (r *router) startBIRD() {
	config := fmt.Sprintf(`log stderr all; router id %s;
		protocol device {}
		protocol bfd { interface "*" { interval 300 ms; multiplier 20; }; }
		protocol kernel { merge paths; ipv4 { export all; }; }
		protocol kernel { merge paths; ipv6 { export all; }; }
		template bgp node {
			local as 65001; direct; passive; bfd; graceful restart; hold time 1800; error wait time 1, 2; debug { states };
			ipv4 { import all; export none; }; ipv6 { import all; export none; };
		}
		`, r.Addr)
	for _, m := range r.w.nodes {
		config += fmt.Sprintf("protocol bgp %s from node { neighbor %s as 65001; }\n", m.Name, addr6(m))
	}
	r.w.Must(os.WriteFile(r.file("bird.conf"), []byte(config), 0o644))
	r.daemon("bird", "-f", "-c", r.file("bird.conf"), "-s", r.file("bird.sock"))
	r.w.Eventually("BIRD runs", func(context.Context) error { _, err := os.Stat(r.file("bird.sock")); return err })
	r.show = func(ctx context.Context, prefix string) (string, error) {
		return r.NS.Output(ctx, "birdc", "-s", r.file("bird.sock"), "show route "+prefix+" all")
	}
	r.showBFD = func(ctx context.Context) (string, error) {
		return r.NS.Output(ctx, "birdc", "-s", r.file("bird.sock"), "show bfd sessions")
	}
}

// nextHops returns the names of the nodes through which the router's kernel sends packets to a prefix.
func (r *router) nextHops(prefix string) (names []string, err error) {
	var routes []netlink.Route
	err = r.NS.Do(func() (err error) { routes, err = netlink.RouteList(nil, netlink.FAMILY_ALL); return err })
	for _, route := range routes {
		for _, hop := range append(route.MultiPath, &netlink.NexthopInfo{Gw: route.Gw}) {
			if gateway, ok := netip.AddrFromSlice(hop.Gw); ok && route.Dst.String() == prefix {
				names = append(names, r.w.nameOf(gateway.Unmap()))
			}
		}
	}
	slices.Sort(names)
	return names, err
}

// wantRoute waits until a prefix has exactly these next hops.
func (r *router) wantRoute(prefix string, nodes ...string) {
	r.w.Helper()
	r.w.Eventually(fmt.Sprintf("%s sends %s through %v", r.Name, prefix, nodes), func(context.Context) error {
		got, err := r.nextHops(prefix)
		if err == nil && !slices.Equal(got, nodes) {
			err = fmt.Errorf("the next hops are %v", got)
		}
		return err
	})
}

// wantPaths waits until the router says some things about a prefix.
func (r *router) wantPaths(prefix string, texts ...string) {
	r.w.Helper()
	r.w.wantOutput(func(ctx context.Context) (string, error) { return r.show(ctx, prefix) }, texts...)
}

// wantAnswers makes connections from the client, so many that they use all next hops.
func (r *router) wantAnswers(to string) {
	r.w.Helper()
	for range 12 {
		if err := r.client.ExchangeTCP(netip.MustParseAddrPort(to), limit); err != nil {
			r.w.Fatalf("from behind %s to %s: %v", r.Name, to, err)
		}
	}
}

// watchDeletions returns a function that returns the routes that the router's kernel has lost since.
func (r *router) watchDeletions() func() []string {
	updates, done := make(chan netlink.RouteUpdate, 1024), make(chan struct{})
	r.w.Must(r.NS.Do(func() error { return netlink.RouteSubscribe(updates, done) }))
	r.w.Cleanup(func() { close(done) })
	var mu sync.Mutex
	var lost []string
	go func() {
		for u := range updates {
			if mu.Lock(); u.Type == unix.RTM_DELROUTE {
				lost = append(lost, u.Dst.String())
			}
			mu.Unlock()
		}
	}()
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(lost)
	}
}
