package bpf

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

func (w *testbed) recordsOf(k record.Key) *ebpf.Map { return []*ebpf.Map{w.o.CT4, w.o.CT6}[k.Family()] }

// recordOf returns the record of the flow of f.
func (w *testbed) recordOf(f frame) (r record.Record) {
	w.t.Helper()
	k, _ := record.KeyOf(netip.AddrPortFrom(f.src, f.srcPort), netip.AddrPortFrom(f.dst, f.dstPort), f.proto)
	if err := w.recordsOf(k).Lookup(k.Bytes(), &r); err != nil {
		w.t.Fatalf("record of %s:%d to %s:%d: %v", f.src, f.srcPort, f.dst, f.dstPort, err)
	}
	return r
}

// inNode runs fn on a thread in the node's namespace, for many packets.
func (w *testbed) inNode(fn func() error) {
	w.t.Helper()
	if err := w.ns.Do(fn); err != nil {
		w.t.Fatal(err)
	}
}

// through runs a program on f, and returns f with the addresses and ports that it has afterwards.
func through(program *ebpf.Program, at pod, f frame) (frame, error) {
	run := ebpf.RunOptions{Data: f.bytes(), DataOut: make([]byte, 2048), Context: skbContext{Ifindex: at.ifindex}}
	verdict, err := program.Run(&run)
	if err != nil || verdict == dropped {
		return f, errors.Join(err, fmt.Errorf("%s:%d to %s:%d with flags %#x is dropped", f.src, f.srcPort, f.dst, f.dstPort, f.flags))
	}
	size, rest := 4, run.DataOut[14+12:]
	if f.src.Is6() {
		size, rest = 16, run.DataOut[14+8:]
	}
	f.src, _ = netip.AddrFromSlice(rest[:size])
	f.dst, _ = netip.AddrFromSlice(rest[size : 2*size])
	f.srcPort, f.dstPort = binary.BigEndian.Uint16(rest[2*size:]), binary.BigEndian.Uint16(rest[2*size+2:])
	return f, nil
}

func reversed(f frame) frame {
	f.src, f.dst, f.srcPort, f.dstPort = f.dst, f.src, f.dstPort, f.srcPort
	return f
}

// entryNode forwards the clients of a node port to backends on another node. No agent removes its records.
type entryNode struct {
	*testbed
	v       family
	at      pod
	in, out *ebpf.Program
}

func newEntryNode(t testing.TB, v family, sizes map[string]uint32) *entryNode {
	const backends = 16
	n := &entryNode{testbed: newTestbed(t, sizes), v: v}
	n.at, n.in, n.out = n.uplink()
	n.serve(v, v.cidr)
	for i := range uint16(backends) {
		slot := abi.SlotValue{Addr: abi.AddrFrom(v.remote), PortBE: portBE(80 + i)}
		n.put(n.o.Maps()["backends"], abi.BackendKey{Set: 80, Addr: slot.Addr, PortBE: slot.PortBE, Protocol: tcp}, abi.BackendValue{})
		n.put(n.o.Maps()["slots"], abi.SlotKey{Set: 80, Index: uint32(i)}, slot)
	}
	n.put(n.o.Maps()["sets"], uint64(80), abi.SetValue{Count: backends})
	return n
}

// forwarded is a connection through an entry node. Nobody sends data, so the only numbers are those of SYN and FIN.
type forwarded struct {
	*entryNode
	request, inner, reply frame // of the client, between the translations, and of the backend
}

func (c *forwarded) pass(f frame, flags uint8, seq, acks uint32) (inner, left frame, err error) {
	f.flags, f.seq, f.acks = flags, seq, acks
	inner, err = through(c.in, c.at, f)
	if err == nil {
		left, err = through(c.out, c.at, inner)
	}
	return inner, left, err
}

func (c *forwarded) fromClient(flags uint8, seq, acks uint32) error {
	inner, left, err := c.pass(c.request, flags, seq, acks)
	sameTranslation := left.src == c.reply.dst && left.srcPort == c.reply.dstPort && left.dstPort == c.reply.srcPort
	if err == nil && flags != syn && !sameTranslation {
		return fmt.Errorf("client %s:%d has lost its translation", c.request.src, c.request.srcPort)
	}
	if flags == syn {
		c.inner, c.reply = inner, reversed(left)
	}
	return err
}

func (c *forwarded) fromBackend(flags uint8, seq, acks uint32) error {
	_, left, err := c.pass(c.reply, flags, seq, acks)
	fromService := left.src == c.request.dst && left.srcPort == c.request.dstPort
	toClient := left.dst == c.request.src && left.dstPort == c.request.srcPort
	if err == nil && (!fromService || !toClient) {
		return fmt.Errorf("a reply for client %s:%d goes to %s:%d", c.request.src, c.request.srcPort, left.dst, left.dstPort)
	}
	return err
}

// knock sends the SYN of the client with a number.
func (n *entryNode) knock(number int) (*forwarded, error) {
	client := n.v.outside.AsSlice()
	client[len(client)-1] = byte(number >> 15)
	src, _ := netip.AddrFromSlice(client)
	c := &forwarded{entryNode: n, request: frame{
		srcMAC: askerMAC, dstMAC: n.at.mac, src: src, dst: n.v.host, proto: tcp, srcPort: uint16(1<<15 | number), dstPort: 30080,
	}}
	return c, c.fromClient(syn, 100, 0)
}

func (n *entryNode) connect(number int) (*forwarded, error) {
	c, err := n.knock(number)
	if err != nil {
		return nil, err
	}
	return c, errors.Join(c.fromBackend(syn|ack, 500, 101), c.fromClient(ack, 101, 501))
}

func (c *forwarded) close() error {
	return errors.Join(c.fromClient(fin|ack, 101, 501), c.fromBackend(fin|ack, 501, 102), c.fromClient(ack, 102, 502))
}

// Far more flows than the maps can hold evict no connection that is established, and new ones still open.
func TestFloodsLeaveConnectionsAlone(t *testing.T) {
	families(t, func(t *testing.T, v family) {
		n := newEntryNode(t, v, smallSizes())
		var quiet []*forwarded
		n.inNode(func() error {
			for i := range 8000 {
				c, err := n.knock(i)
				if err == nil && i%2 == 0 { // the others stay half-open
					c, err = n.connect(i)
				}
				if err == nil && i%80 == 0 {
					quiet = append(quiet, c)
				} else if err == nil && i%2 == 0 {
					err = c.close()
				}
				if err != nil {
					return fmt.Errorf("flow %d: %w", i, err)
				}
			}
			for _, c := range quiet {
				if err := errors.Join(c.fromBackend(ack, 501, 101), c.fromClient(ack, 101, 501)); err != nil {
					return err
				}
			}
			return nil
		})
		links, counted := len(keys[abi.NATKey](n.testbed, n.o.Maps()["nat"])), n.o.OverflowUse().Links.Load()
		if links != 2*n.flows() || int(counted) != links {
			t.Errorf("%d records have %d links, and %d are counted", n.flows(), links, counted)
		}
	})
}

// Established connections beyond all room are refused, and leave room for a container.
func TestEstablishedConnectionsHaveAShareToo(t *testing.T) {
	families(t, func(t *testing.T, v family) {
		n := newEntryNode(t, v, smallSizes())
		var open []*forwarded
		n.inNode(func() (err error) {
			for i := range 2000 {
				if c, err := n.connect(i); err == nil {
					open = append(open, c)
				}
			}
			for _, c := range open {
				err = errors.Join(err, c.fromBackend(ack, 501, 101))
			}
			return err
		})
		if len(open) < 512 || len(open) > 800 {
			t.Errorf("%d connections have opened, want two thirds of the room and the ring", len(open))
		}
		n.events()
		n.from(n.a, v.out(n.a, v.outside, udp, 1000, 80, 0)).accepted(t, passed, abi.Egress)
	})
}

// onTwoCPUs runs two functions for each number below n, as nearly as possible at the same moment.
func (w *testbed) onTwoCPUs(n int, sides ...func(i int) error) {
	w.t.Helper()
	var reached [2]atomic.Int64
	var errs [2]error
	var both sync.WaitGroup
	for side, fn := range sides {
		both.Go(func() {
			defer reached[side].Store(int64(n))
			errs[side] = w.ns.Do(func() error {
				var cpu unix.CPUSet
				cpu.Set(side % runtime.NumCPU())
				err := unix.SchedSetaffinity(0, &cpu)
				for i := 0; i < n && err == nil; i++ {
					reached[side].Store(int64(i + 1))
					for spins := 1_000_000; spins > 0 && reached[1-side].Load() <= int64(i); spins-- { // a busy machine may not run the other one
					}
					for pause := rand.N(400); pause > 0; pause-- {
						reached[side].Load()
					}
					err = fn(i)
				}
				return err
			})
		})
	}
	both.Wait()
	if err := errors.Join(errs[:]...); err != nil {
		w.t.Fatal(err)
	}
}

// runner returns a function that runs a program on a frame, and does nothing else.
func runner(program *ebpf.Program, at pod, f frame) func() error {
	run := ebpf.RunOptions{Data: f.bytes(), Context: skbContext{Ifindex: at.ifindex}}
	return func() error {
		_, err := program.Run(&run)
		return err
	}
}

func TestBothEndsCloseAtOnce(t *testing.T) {
	const connections, timeWait = 5000, 120
	v := family{outside: outside4, host: host4, remote: remote4, cidr: cidr4}
	n := newEntryNode(t, v, map[string]uint32{"ct4": 1 << 15, "ct6": 16, "nat": 1 << 16})
	var all []*forwarded
	var fins [2][]func() error
	n.inNode(func() error {
		for i := range connections {
			c, err := n.connect(i)
			if err != nil {
				return err
			}
			c.request.flags, c.request.seq, c.request.acks = fin|ack, 101, 501
			c.reply.flags, c.reply.seq, c.reply.acks = fin|ack, 501, 101
			all, fins[0], fins[1] = append(all, c), append(fins[0], runner(n.in, n.at, c.request)), append(fins[1], runner(n.in, n.at, c.reply))
		}
		return nil
	})
	n.onTwoCPUs(connections, func(i int) error { return fins[0][i]() }, func(i int) error { return fins[1][i]() })
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		t.Fatal(err)
	}
	for _, c := range all {
		if r := n.recordOf(c.inner); !r.Ended() || int64(r.ExpiresSeconds) > now.Sec+timeWait {
			t.Fatalf("at %d, a closed connection has the record %+v", now.Sec, r)
		}
	}
}

// If the first fragment and another one come at the same moment, neither stays held.
func TestFragmentsOnTwoCPUs(t *testing.T) {
	const datagrams = 100 // fewer than a holder may have held
	w := newTestbed(t, smallSizes())
	for round := range uint16(30) {
		var runs [2][]func() error
		for id := range uint16(datagrams) {
			f := frame{src: outside4, dst: w.a.v4, proto: udp, srcPort: 1, dstPort: 2, payload: make([]byte, 400)}
			for i, part := range f.split(round*datagrams+id, 0, 128) {
				runs[i] = append(runs[i], runner(w.o.ToContainer, w.a, part))
			}
		}
		w.onTwoCPUs(datagrams, func(i int) error { return runs[0][i]() }, func(i int) error { return runs[1][i]() })
		for slot := range uint32(abi.HeldSlots) {
			var held abi.HeldValue
			if err := w.o.Maps()["held"].Lookup(slot, &held); err != nil || held.State != 0 {
				t.Fatalf("round %d: slot %d has the state %d; %v", round, slot, held.State, err)
			}
		}
	}
}

// A record says whether its connection was answered, refused or neither.
func TestRecordHasTheAnswer(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		unreachable := func(asked frame) frame {
			f := v.echo(v.in(v.outside, w.a, 0, 0, 0, 0), map[bool]uint8{false: 3, true: 1}[v.outside.Is6()], 0)
			f.payload = asked.packet()
			return f
		}
		answer := func(flags uint8) func(frame) frame {
			return func(asked frame) frame {
				f := v.in(v.outside, w.a, asked.proto, asked.dstPort, asked.srcPort, flags)
				f.acks = asked.seq + 1
				return f
			}
		}
		for i, c := range []struct {
			protocol uint8
			answer   func(frame) frame
			want     uint32
		}{
			{tcp, nil, 0},
			{tcp, answer(syn | ack), abi.CTSeenReply},
			{tcp, answer(rst | ack), abi.CTSeenReply | record.Refused},
			{tcp, unreachable, record.Refused},
			{udp, answer(0), abi.CTSeenReply},
			{udp, unreachable, record.Refused},
		} {
			asked := v.out(w.a, v.outside, c.protocol, uint16(1000+i), 80, syn)
			w.from(w.a, asked).accepted(t, passed, abi.Egress)
			if c.answer != nil {
				w.to(w.a, c.answer(asked)).accepted(t, passed, abi.Ingress)
			}
			if got := w.recordOf(asked).Flags & (abi.CTSeenReply | record.Refused); got != c.want {
				t.Errorf("case %d: flags %#x, want %#x", i, got, c.want)
			}
		}
	})
}

// A container may use all ports from 1024 on for one destination, but another one still finds some.
func TestMasqueradeUsesAllPorts(t *testing.T) {
	const flows = 50_000
	w := newTestbed(t, map[string]uint32{"ct4": 1 << 18, "ct6": 16, "nat": 1 << 22})
	at, _, _ := w.uplink()
	uplinks, err := w.o.LoadUplinks(0, false)
	if err != nil {
		t.Fatalf("%+v", err)
	}
	defer uplinks.Close()
	w.serve(family{remote: remote4, host: host4}, cidr4)
	w.config(func(c *abi.Config) { c.OtherSeconds = 3600 })
	ranges, sources := uplinks.Masquerade()
	w.put(sources, at.ifindex, abi.UplinkSource{IPv4: abi.AddrFrom(host4)})
	taken := map[uint16]bool{}
	for p, count := range map[*pod]int{&w.a: flows, &w.b: 1000} {
		w.put(ranges, abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(p.v4)}, abi.MasqueradeFrom)
		w.inNode(func() error {
			for i := range count {
				if i%abi.OpenedAtOnce == 0 { // the rate has its own test
					empty[abi.Addr](w, uplinks.collection.Maps["opening"])
				}
				left, err := through(uplinks.collection.Programs["uplink_out"], at,
					frame{src: p.v4, dst: outside4, proto: udp, srcPort: uint16(1024 + i), dstPort: 53})
				hasFreePort := left.srcPort >= 1024 && !taken[left.srcPort]
				if err != nil || left.src != host4 || !hasFreePort {
					return fmt.Errorf("flow %d leaves from %s:%d: %w", i, left.src, left.srcPort, err)
				}
				taken[left.srcPort] = true
			}
			return nil
		})
	}

	// Now all have been idle for 31 s. With the default lifetime, they give way when the ports run out.
	for _, lifetime := range []uint32{200, 60} {
		w.config(func(c *abi.Config) { c.OtherSeconds = lifetime })
		w.expireAllIn(lifetime - 31)
		given := 0
		w.inNode(func() error {
			for i := range 15_000 {
				if i%abi.OpenedAtOnce == 0 {
					empty[abi.Addr](w, uplinks.collection.Maps["opening"])
				}
				f := frame{src: w.b.v4, dst: outside4, proto: udp, srcPort: uint16(3000 + i + 100*int(lifetime)), dstPort: 53}
				if left, err := through(uplinks.collection.Programs["uplink_out"], at, f); err == nil && taken[left.srcPort] {
					given++
				}
			}
			return nil
		})
		if given > 0 != (lifetime == 60) {
			t.Errorf("with a lifetime of %d s, %d ports of idle flows went to others", lifetime, given)
		}
	}
}

// expireAllIn lets all records of IPv4 expire in some seconds.
func (w *testbed) expireAllIn(seconds uint32) {
	w.t.Helper()
	var now unix.Timespec
	var k abi.CT4Key
	var r record.Record
	err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)
	all := map[abi.CT4Key]record.Record{}
	for rows := w.o.CT4.Iterate(); rows.Next(&k, &r); {
		r.ExpiresSeconds = uint32(now.Sec) + seconds
		all[k] = r
	}
	for k, r := range all { // a write would disturb the iteration
		err = errors.Join(err, w.o.CT4.Put(&k, &r))
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// nftables masquerades a SYN of a backend, so the client's RST is for another port.
func TestSynOfABackendEndsNothing(t *testing.T) {
	n := newEntryNode(t, family{outside: outside4, host: host4, remote: remote4, cidr: cidr4}, smallSizes())
	n.inNode(func() error {
		c, err := n.connect(1)
		if err != nil {
			return err
		}
		if err := errors.Join(c.fromBackend(syn, 12345, 0), c.fromClient(rst|ack, 0, 12346)); err != nil {
			return err
		}
		if r := n.recordOf(c.inner); r.Ended() {
			return errors.New("the connection has ended")
		}
		return nil
	})
}

func TestSizesFollowTheMachine(t *testing.T) {
	const mib, gib, none = 1 << 20, 1 << 30, 1 << 62
	for _, c := range []struct {
		ram, limit int64
		want       uint32
	}{
		{gib, none, 1 << 19}, {16 * gib, none, 1 << 19}, {32 * gib, none, 1 << 20}, {1024 * gib, none, 1 << 21},
		{62 * gib, 512 * mib, 1 << 18}, {62 * gib, 64 * mib, 1 << 16},
	} {
		if got := flowsFor(c.ram, c.limit); got != c.want {
			t.Errorf("%d MiB with a limit of %d MiB: %d flows, want %d", c.ram/mib, c.limit/mib, got, c.want)
		}
	}
}

// The map of a disabled family is tiny, until the family is enabled. Sizes for the maps of releases count.
func TestSizesFollowTheSettings(t *testing.T) {
	dir := filepath.Dir(load(t, map[string]uint32{"ct4": 1024, "ct6": unusedRows, "nat": 100, "ct4_overflow": 100, "ct6_overflow": 28}).dir)
	for _, unused := range [][]string{{"ct6"}, nil} {
		off := unused != nil
		o, err := Load(Options{PinDir: dir, Unused: unused, MapSizes: map[string]uint32{"nat": 1000, "nat_assured": 24}})
		if err != nil {
			t.Fatal(err)
		}
		defer o.Close()
		got := [...]uint32{o.CT4.MaxEntries(), o.Maps()["nat"].MaxEntries(), o.Maps()["overflow"].MaxEntries()}
		if got != [...]uint32{1024, 1024, 128} || (o.CT6.MaxEntries() == unusedRows) != off {
			t.Errorf("IPv6 is off: %t; ct6 has %d rows, and ct4, nat and overflow have %v", off, o.CT6.MaxEntries(), got)
		}
	}
}

func TestUnknownLayout(t *testing.T) {
	dir := filepath.Dir(load(t, smallSizes()).dir)
	if err := os.MkdirAll(filepath.Join(dir, "v4711", "maps"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(Options{PinDir: dir}); !errors.Is(err, ErrUnknownLayout) {
		t.Errorf("error %v, want %v", err, ErrUnknownLayout)
	}
}

// BenchmarkForwarded opens and closes connections through an entry node with the default maps. It fails if one is
// refused, or if a quiet one loses its translation. With -benchtime 1800000x, that is three minutes at 10,000 a second.
func BenchmarkForwarded(b *testing.B) {
	n := newEntryNode(b, family{outside: outside4, host: host4, remote: remote4, cidr: cidr4}, nil)
	n.inNode(func() error {
		var quiet []*forwarded
		for i := 0; b.Loop(); i++ {
			c, err := n.connect(i)
			if err == nil && i%100 == 0 {
				quiet = append(quiet, c)
			} else if err == nil {
				err = c.close()
			}
			if err != nil {
				return fmt.Errorf("connection %d: %w", i, err)
			}
		}
		var err error
		for _, c := range quiet {
			err = errors.Join(err, c.fromBackend(ack, 501, 101))
		}
		return err
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "connections/s")
}
