// Package meters reads and frees the meters in which the programs count the packets of connections (ADR 169).
//
// A meter itself says what has been read of it. So a new agent goes on where the last one has stopped.
package meters

import (
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// Reading is what a meter has counted since its last Reading.
type Reading struct {
	Opening        *abi.Report // valid only during the call that gets it
	Sent, Received abi.Amount
	// At is the time of the reading, and StalledAt that of a stall which no earlier Reading had, or 0. Both are on the boot clock.
	At, StalledAt time.Duration
	// Resumed says that a connection works again after its stall.
	Resumed bool
}

const (
	// readEvery is how often the meter of a busy connection is read.
	readEvery = time.Second
	// hurriedPause is the pause between two passes while many meters wait to be freed.
	hurriedPause = 100 * time.Millisecond
	// retirement is how long a retired meter stays. A program that has just found it may still count a packet.
	retirement = 50 * time.Millisecond
)

// Reader reads the meters. There must be only one, and it is not safe for concurrent use.
type Reader struct {
	meters []abi.Meter
	use    *abi.MeterUse
	report func(Reading)

	seen    []uint32 // the packets of each meter at the last pass
	used    int      // at the last pass
	passed  time.Duration
	readAll time.Duration // when the meters of busy connections were last read
}

// NewReader returns a Reader that calls report for each Reading.
func NewReader(meters []abi.Meter, use *abi.MeterUse, report func(Reading)) *Reader {
	return &Reader{meters: meters, use: use, report: report, seen: make([]uint32, len(meters))}
}

// pass is one look at all meters.
type pass struct {
	*Reader
	now      time.Duration
	withBusy bool // the meters of busy connections are read too
	mayFree  bool

	held           [abi.HolderSlots]int32
	inUse, retired int
	awake          int // those that a later pass must look at, even without another packet
}

// Pass reads the meters, and frees those that are no longer needed. now is on the boot clock. It returns the pause until
// the next pass; 0: no pass is needed until the programs wake the agent. They also do that if they take many meters.
func (r *Reader) Pass(now time.Duration) time.Duration {
	p := r.visitAll(now)
	if p.awake == 0 {
		// A packet may have come after the look at its meter. From here on, it wakes the agent.
		r.use.WakeAt.Store(0)
		p = r.visitAll(now)
	}
	if p.awake == 0 {
		return 0
	}
	many := len(r.meters) / 16
	r.use.WakeAt.Store(int32(p.inUse + many + 1))
	if p.retired > many {
		return hurriedPause
	}
	return readEvery
}

// visitAll visits each meter that is in use, and corrects the counts of the programs.
func (r *Reader) visitAll(now time.Duration) *pass {
	p := &pass{Reader: r, now: now, withBusy: now-r.readAll >= readEvery, mayFree: now-r.passed >= retirement}
	if p.withBusy {
		r.readAll = now
	}
	for i := range r.meters {
		if r.meters[i].Owner.Load() != abi.MeterFree {
			p.visit(i)
		}
	}
	r.used, r.passed = p.inUse, now
	r.use.Used.Store(int32(p.inUse))
	for i := range p.held {
		if r.use.Held[i].Load() != p.held[i] {
			r.use.Held[i].Store(p.held[i])
		}
	}
	return p
}

func (p *pass) visit(i int) {
	m := &p.meters[i]
	owner := m.Owner.Load()
	switch {
	case owner == abi.MeterRetired && p.mayFree:
		p.read(m)
		free(m)
		p.seen[i] = 0
		return
	case owner&abi.MeterOwned != 0:
		owner = p.follow(i, owner)
	}
	p.inUse++
	p.held[m.Holder%abi.HolderSlots]++
	if owner == abi.MeterRetired {
		p.retired++
	}
	if owner&abi.MeterAsleep == 0 {
		p.awake++
	}
}

// follow reads the meter of a connection, and lets it sleep or retires it if it is idle. It returns the owner as far as
// the next pass is concerned: a meter that has just fallen asleep may still get a packet that a CPU handles now.
func (p *pass) follow(i int, owner uint64) uint64 {
	m := &p.meters[i]
	packets := uint32(atomic.LoadUint64(&m.Sent[0].Packets) + atomic.LoadUint64(&m.Sent[1].Packets))
	idle := packets == p.seen[i]
	p.seen[i] = packets
	if idle || p.withBusy {
		p.read(m)
	}
	switch {
	case !idle || awaitsVerdict(m):
		return owner &^ abi.MeterAsleep
	case p.mayRetire(m):
		m.Owner.CompareAndSwap(owner, abi.MeterRetired) // otherwise a packet has woken it, and the next pass sees that
		return abi.MeterRetired
	}
	m.Owner.CompareAndSwap(owner, owner|abi.MeterAsleep)
	return owner
}

// mayRetire reports whether an idle connection loses its meter. The next one would describe it less well, so it keeps
// the meter while there is room. One holder can have half of the meters, so room ends before that.
func (p *pass) mayRetire(m *abi.Meter) bool {
	isOpen := m.Opening.Event.Protocol == unix.IPPROTO_TCP && m.Sent[0].Packets > 0 && m.Sent[1].Packets > 0
	switch {
	case m.Closed[0] && m.Closed[1]:
		return true
	case isOpen:
		return p.used > len(p.meters)*3/8
	}
	return p.used > len(p.meters)/4
}

// read reports what is new in a meter.
func (p *pass) read(m *abi.Meter) {
	client := m.Client & 1
	r := Reading{Opening: &m.Opening, At: p.now, Sent: take(m, client), Received: take(m, 1-client)}
	if isUDP(m) {
		watchDatagrams(m, &r)
	}
	if !m.StallTaken {
		r.StalledAt = stalledAt(m, p.now)
		m.StallTaken = r.StalledAt != 0
	}
	if m.StallTaken && hasResumed(m, &r) {
		r.Resumed, m.StallTaken = true, false
		atomic.StoreUint64(&m.StalledNS, 0)
	}
	if r.Sent != (abi.Amount{}) || r.Received != (abi.Amount{}) || r.StalledAt != 0 {
		p.report(r)
	}
}

// take returns what a side has sent since the last call. Two CPUs that count at once can set a counter back.
func take(m *abi.Meter, side uint8) abi.Amount {
	was := m.Taken[side]
	now := abi.Amount{
		Packets: max(was.Packets, atomic.LoadUint64(&m.Sent[side].Packets)),
		Bytes:   max(was.Bytes, atomic.LoadUint64(&m.Sent[side].Bytes)),
	}
	if now != was {
		m.Taken[side] = now
	}
	return abi.Amount{Packets: now.Packets - was.Packets, Bytes: now.Bytes - was.Bytes}
}

// free empties a retired meter. A program may take it as soon as it has no owner, so that field comes last.
func free(m *abi.Meter) {
	const ownerSize = unsafe.Sizeof(m.Owner)
	clear(unsafe.Slice((*byte)(unsafe.Pointer(m)), unsafe.Sizeof(*m))[ownerSize:])
	m.Owner.Store(abi.MeterFree)
}
