package dataplane

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/projections"
)

const (
	patience = 2 * time.Minute        // for answers that must come
	silence  = 250 * time.Millisecond // for answers that must not come
)

var gateways = NodeSpec{Gateway4: netip.MustParseAddr("10.77.0.1"), Gateway6: netip.MustParseAddr("fd77::1")}

// testNode is a node with pods, each in its own namespace.
type testNode struct {
	t      testing.TB
	node   *testns.NS
	config Config
	*Dataplane
	pods map[string]*pod
	bind map[uint32]int

	outside *testns.NS // another machine, for the tests with IPVLAN
}

type pod struct {
	name     string
	id       uint32
	identity uint32
	ns       *testns.NS
	spec     datapath.InterfaceSpec
}

func newNode(t testing.TB, sizes map[string]uint32) *testNode {
	t.Helper()
	w := &testNode{t: t, node: newNS(t, "node"), pods: make(map[string]*pod), bind: make(map[uint32]int)}
	dir := t.TempDir()
	if _, err := bpf.MountBPFFS(dir); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.check(bpf.UnmountBPFFS(dir)) })
	w.config = Config{
		PinDir: filepath.Join(dir, "varve"), MapSizes: sizes, EnableIPv4: true, EnableIPv6: true, NewFlowEvents: true,
		Netns: w.node.Path(),
	}
	spec := gateways
	if strings.HasPrefix(t.Name(), "TestIPVLAN") {
		w.outside, w.config.Master = newNS(t, "outside"), "uplink"
		w.wire(w.outside, w.config.Master, outsideNet)
		spec.Ranges = []netip.Prefix{netip.MustParsePrefix("10.77.0.0/16"), netip.MustParsePrefix("fd77::/64")}
	}
	w.open()
	t.Cleanup(func() { w.check(w.Close()) })
	w.check(w.SetupNode(context.Background(), spec))
	w.awaitLocal(gateways.Gateway6)
	return w
}

// outsideNet connects the node, which has the first address, and the machine outside, which
// has the second one.
var outsideNet = netip.MustParsePrefix("192.0.2.0/24")

// wire connects the node with a machine that has a route to the pods.
func (w *testNode) wire(to *testns.NS, name string, network netip.Prefix) {
	w.t.Helper()
	f, err := os.Open(to.Path())
	w.check(err)
	defer f.Close()
	w.check(w.node.Do(func() error {
		return netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name}, PeerName: "eth0", PeerNamespace: netlink.NsFd(f.Fd())})
	}))
	node := network.Addr().Next()
	for _, c := range []struct {
		ns   *testns.NS
		args string
	}{
		{w.node, fmt.Sprintf("address add %s/%d dev %s", node, network.Bits(), name)}, {w.node, "link set up dev " + name},
		{to, fmt.Sprintf("address add %s/%d dev eth0", node.Next(), network.Bits())}, {to, "link set up dev eth0"},
		{to, fmt.Sprintf("route add 10.77.0.0/16 via %s", node)},
	} {
		_, err := c.ns.Output(context.Background(), "ip", strings.Fields(c.args)...)
		w.check(err)
	}
}

// awaitLocal waits for the local route to an address of the node. The kernel adds it only
// after it has confirmed the new address.
func (w *testNode) awaitLocal(a netip.Addr) {
	w.t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(time.Millisecond) {
		out, err := w.node.Output(context.Background(), "ip", "-6", "route", "show", "table", "local")
		w.check(err)
		if strings.Contains(out, "local "+a.String()+" ") {
			return
		}
		if time.Now().After(deadline) {
			w.t.Fatalf("no local route to %s:\n%s", a, out)
		}
	}
}

func newNS(t testing.TB, name string) *testns.NS {
	t.Helper()
	n, err := testns.New(name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n
}

func (w *testNode) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *testNode) open() {
	w.t.Helper()
	d, err := open(w.config)
	w.check(err)
	w.Dataplane = d
}

// spec returns a pod with its own identity, without an interface.
func (w *testNode) spec(name string) *pod {
	id := uint32(len(w.pods) + 1)
	p := &pod{name: name, id: id, identity: 1000 + id, ns: newNS(w.t, name)}
	p.spec = datapath.InterfaceSpec{
		HostName: "vv" + testns.Suffix(), ContainerName: "eth0", NetnsPath: p.ns.Path(), MAC: [6]byte{2, 0, 0, 0, 7, byte(id)},
		IPv4: netip.AddrFrom4([4]byte{10, 77, 1, byte(id)}), IPv6: netip.MustParseAddr(fmt.Sprintf("fd77::1:%d", id)),
		Gateway4: gateways.Gateway4, Gateway6: gateways.Gateway6,
	}
	w.pods[name] = p
	return p
}

// add creates pods with interfaces that are not active yet.
func (w *testNode) add(names ...string) {
	w.t.Helper()
	for _, name := range names {
		p := w.spec(name)
		ifindex, err := w.EnsureInterface(context.Background(), p.spec)
		w.check(err)
		w.bind[p.id] = ifindex
	}
}

// start creates pods, applies rules and activates the pods.
func (w *testNode) start(rules []rule, names ...string) {
	w.t.Helper()
	w.add(names...)
	w.apply(rules...)
	for _, name := range names {
		w.check(w.ActivateInterface(context.Background(), w.pods[name].spec))
	}
}

// sync makes the maps match desired, and removes the old rows.
func (w *testNode) sync(ctx context.Context, desired *projections.Tables, bind map[uint32]int) (Stats, error) {
	stats, err := w.Enforce(ctx, desired, projections.Delta{}, bind)
	if err != nil {
		return stats, err
	}
	return stats, w.Clean()
}

func (w *testNode) apply(rules ...rule) Stats {
	w.t.Helper()
	stats, err := w.sync(context.Background(), w.tables(rules...), w.bind)
	w.check(err)
	return stats
}

// rule allows a peer ("any", "host" or the name of a pod) in one direction of a pod.
// Without a peer, it only isolates that direction.
type rule struct {
	pod       string
	direction abi.Direction
	peer      string
	protocol  uint8 // 0: all protocols
	port      uint16
	deny      bool
}

// everything returns rules that allow all traffic between pods and from the host.
func everything(names ...string) []rule {
	var out []rule
	for _, n := range names {
		out = append(out, rule{pod: n, direction: abi.Ingress, peer: "any"}, rule{pod: n, direction: abi.Egress, peer: "any"})
	}
	return out
}

// tables returns the desired tables for rules. A direction without a rule allows
// everything.
func (w *testNode) tables(rules ...rule) *projections.Tables {
	out := modelTables{
		endpoints: make(map[projections.EndpointKey]abi.EndpointValue), prefixes: make(map[prefix]abi.IPCacheValue),
		classes: make(map[abi.ClassKey]abi.ClassValue), policy: make(map[abi.PolicyKey]abi.PolicyValue),
	}
	for _, g := range hostnet.Gateways(gateways) {
		out.prefixes[fullPrefix(g)] = abi.IPCacheValue{Peer: uint64(abi.IdentityHost)}
	}
	for _, p := range w.pods {
		for _, a := range []netip.Addr{p.spec.IPv4, p.spec.IPv6} {
			out.prefixes[fullPrefix(a)] = abi.IPCacheValue{Peer: uint64(p.identity)}
		}
		v := abi.EndpointValue{
			ID: p.id, Identity: p.identity, MAC: p.spec.MAC, IPv4: p.spec.IPv4.As4(), IPv6: p.spec.IPv6.As16(),
			Egress: w.ref(&out, p, abi.Egress, rules), Ingress: w.ref(&out, p, abi.Ingress, rules),
		}
		out.endpoints[projections.EndpointKey{ID: p.id}] = v
	}
	t := &projections.Tables{Node: "node"}
	var errs [4]error
	t.Endpoints, errs[0] = projections.EndpointMap.Table(tableRows(out.endpoints))
	t.IPCache, errs[1] = projections.IPCacheMap.Table(tableRows(out.prefixes))
	t.Classes, errs[2] = projections.ClassMap.Table(tableRows(out.classes))
	t.Policy, errs[3] = projections.PolicyMap.Table(tableRows(out.policy))
	for _, err := range errs {
		w.check(err)
	}
	return t
}

func fullPrefix(a netip.Addr) prefix { return prefix{PrefixLen: fullLength, Addr: abi.AddrFrom(a)} }

func (w *testNode) ref(out *modelTables, p *pod, d abi.Direction, rules []rule) abi.PolicyRef {
	const lens = 1<<16 | abi.LensAllProtocols
	var own []rule
	for _, r := range rules {
		if r.pod == p.name && r.direction == d {
			own = append(own, r)
		}
	}
	if len(own) == 0 {
		return abi.PolicyRef{}
	}
	h := fnv.New64a()
	fmt.Fprint(h, own)
	ref := abi.PolicyRef{Table: h.Sum64(), ClassLens: lens, BaseLens: lens, AnyLens: lens, Flags: abi.PolicyEnforced}
	for _, r := range own {
		if r.peer != "" && r.peer != "any" && r.peer != "host" {
			ref.Scope = ref.Table ^ 1
		}
	}
	for i, r := range own {
		class := abi.ClassAny
		switch r.peer {
		case "":
			continue
		case "any":
		case "host":
			class = uint64(abi.IdentityHost)
		default:
			peer := uint64(w.pods[r.peer].identity)
			class = abi.ClassOf(abi.ClassPod, peer)
			out.classes[abi.ClassKey{Scope: ref.Scope, Peer: peer}] = abi.ClassValue{Class: class}
		}
		key := abi.PolicyKey{Table: ref.Table, Class: class, Protocol: r.protocol}
		if r.protocol != 0 {
			key.PortBE, key.PortBits = [2]byte{byte(r.port >> 8), byte(r.port)}, 16
		}
		verdict := abi.VerdictAllow
		if r.deny {
			verdict = abi.VerdictDeny
		}
		out.policy[key] = abi.PolicyValue{Row: uint64(i + 1), Verdict: verdict}
	}
	return ref
}

// ips returns the addresses of a pod.
func (p *pod) ips() []netip.Addr { return []netip.Addr{p.spec.IPv4, p.spec.IPv6} }

// serve starts TCP and UDP echo servers on one port of the given addresses.
func (w *testNode) serve(ns *testns.NS, port uint16, addrs ...netip.Addr) {
	w.t.Helper()
	for _, a := range addrs {
		tcp, err := ns.EchoTCP(netip.AddrPortFrom(a, port))
		w.check(err)
		w.t.Cleanup(func() { w.check(tcp.Close()) })
		udp, err := ns.EchoUDP(netip.AddrPortFrom(a, port))
		w.check(err)
		w.t.Cleanup(func() { w.check(udp.Close()) })
	}
}

// reached says which protocols got an answer.
type reached struct{ TCP, UDP, ICMP bool }

var allBack, noneBack = reached{true, true, true}, reached{}

// reach sends TCP, UDP and ICMP packets, and reports which ones got an answer. It waits
// longer for the answers that the caller expects.
func reach(from *testns.NS, to netip.Addr, port uint16, want reached) (got reached) {
	limit := func(want bool) time.Duration {
		if want {
			return patience
		}
		return silence
	}
	got.TCP = from.ExchangeTCP(netip.AddrPortFrom(to, port), limit(want.TCP)) == nil
	got.UDP = from.ExchangeUDP(netip.AddrPortFrom(to, port), limit(want.UDP)) == nil
	got.ICMP = from.Ping(to, limit(want.ICMP)) == nil
	return got
}

// drops returns the number of dropped packets, except for those that a kernel sends by
// itself.
func (w *testNode) drops() uint64 {
	w.t.Helper()
	counters, _, err := w.Counters()
	w.check(err)
	var n uint64
	for _, c := range counters {
		switch c.Reason {
		case abi.Forwarded, abi.Multicast, abi.NeighbourUnhandled:
		default:
			n += c.Packets
		}
	}
	return n
}

func TestMain(m *testing.M) { os.Exit(testleak.Tests{M: m}.Run()) }

// open does what an agent does when it starts.
func open(c Config) (*Dataplane, error) {
	d, err := Load(c)
	if err == nil {
		if err = d.TakeOver(); err != nil {
			return nil, errors.Join(err, d.Close())
		}
	}
	return d, err
}
