package testcluster

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"github.com/varve-net/varve/internal/demo"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// wire makes the link to the switch behave like a wire. A switch has no GRO.
func (m *Machine) wire() error {
	if !m.cluster.wires {
		return nil
	}
	return errors.Join(testns.LikeNIC(m.NS, demo.LANUplink), testns.NoOffload(m.cluster.Switch(), m.Port()))
}

// Reboot is [demo.LANMachine.Reboot] for a machine at a wire.
func (m *Machine) Reboot() error {
	if err := m.LANMachine.Reboot(); err != nil {
		return err
	}
	return m.wire()
}

// Wire connects two namespaces by a link that behaves like a wire. Both ends are down.
func (t Test) Wire(a *testns.NS, aLink string, b *testns.NS, bLink string) {
	t.Helper()
	t.IP(a, "link add "+aLink+" type veth peer name "+bLink+" netns "+b.Path())
	t.Must(testns.LikeNIC(a, aLink), testns.LikeNIC(b, bLink))
}

// Cable connects two machines by a plain veth pair, for a benchmark. Their agents must not run yet.
func (m *Machine) Cable(ctx context.Context, to *Machine) error {
	ends := []*Machine{m, to}
	for _, end := range ends {
		if _, err := end.NS.Output(ctx, "ip", "link", "delete", demo.LANUplink); err != nil {
			return err
		}
	}
	_, err := m.NS.Output(ctx, "ip", "link", "add", demo.LANUplink, "type", "veth", "peer", "name", demo.LANUplink, "netns", to.NS.Path())
	if err != nil {
		return err
	}
	for _, end := range ends {
		for _, args := range []string{"address add " + end.Addr.String() + "/24 dev " + demo.LANUplink, "link set " + demo.LANUplink + " up"} {
			if _, err := end.NS.Output(ctx, "ip", strings.Fields(args)...); err != nil {
				return err
			}
		}
	}
	return nil
}

// Forward makes a machine without an agent a router. An agent must do that by itself.
func (m *Machine) Forward() error {
	return m.NS.Do(func() error {
		return errors.Join(os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0),
			os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte("1"), 0))
	})
}

// Route puts a router between the machine and the switch. The machine then has an address in another network,
// with this MTU. Its agent must not run yet.
func (m *Machine) Route(ctx context.Context, mtu int) error {
	own := func(last byte) netip.Prefix {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18, byte(m.number), last}), 24)
	}
	const switched, beyond = "192.0.2.254/24", "198.18.0.0/15"
	router, _, _ := strings.Cut(switched, "/")
	before := netip.PrefixFrom(m.Addr, 24)
	m.routed, m.Addr = true, own(2).Addr()
	type step struct {
		ns   *testns.NS
		args string
	}
	steps := []step{
		{m.cluster.Switch(), "address replace " + switched + " dev " + demo.LANBridge},
		{m.cluster.Switch(), "link set " + m.Port() + " nomaster mtu " + strconv.Itoa(mtu)},
		{m.NS, "link set " + demo.LANUplink + " mtu " + strconv.Itoa(mtu)},
		{m.cluster.Switch(), "address add " + own(1).String() + " dev " + m.Port()},
		{m.NS, "address delete " + before.String() + " dev " + demo.LANUplink},
		{m.NS, "address add " + own(2).String() + " dev " + demo.LANUplink},
		{m.NS, "route add default via " + own(1).Addr().String()},
	}
	for _, other := range m.cluster.machines {
		if !other.routed {
			steps = append(steps, step{other.NS, "route replace " + beyond + " via " + router})
		}
	}
	for _, s := range steps {
		if _, err := s.ns.Output(ctx, "ip", strings.Fields(s.args)...); err != nil {
			return err
		}
	}
	return m.cluster.Switch().Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644) })
}

// OnlyIPv6 gives a machine, whose agent has not started yet, an IPv6 address in place of its other one.
func (m *Machine) OnlyIPv6(ctx context.Context) error {
	before := m.Addr
	m.Addr = netip.AddrFrom16([16]byte{0: 0x20, 1: 0x01, 2: 0x0d, 3: 0xb8, 15: byte(m.number)})
	for _, args := range []string{
		"address delete " + before.String() + "/24 dev " + demo.LANUplink,
		"address add " + m.Addr.String() + "/64 dev " + demo.LANUplink + " nodad",
	} {
		if _, err := m.NS.Output(ctx, "ip", strings.Fields(args)...); err != nil {
			return err
		}
	}
	return nil
}
