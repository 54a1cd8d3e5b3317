package meters

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// bench is a Reader whose meters the test fills.
type bench struct {
	*Reader
	now     time.Duration
	packets uint64
}

func newBench() *bench {
	b := &bench{now: time.Hour}
	b.Reader = NewReader(make([]abi.Meter, 64), new(abi.MeterUse), func(r Reading) { b.packets += r.Sent.Packets + r.Received.Packets })
	return b
}

// open gives the meters from first on to connections with one packet in each direction.
func (b *bench) open(first, count int, protocol uint8, closed bool) {
	for i := range count {
		m := &b.meters[first+i]
		m.Owner.Store(abi.MeterOwned)
		m.Opening.Event.Protocol = protocol
		m.Sent = [2]abi.Amount{{Packets: 1}, {Packets: 1}}
		m.Closed = [2]bool{closed, closed}
	}
}

// settle runs passes until the Reader sleeps.
func (b *bench) settle(t *testing.T) {
	t.Helper()
	for range 10 {
		pause := b.Pass(b.now)
		b.now += max(pause, time.Second)
		if pause == 0 {
			return
		}
	}
	t.Fatal("the reader does not sleep")
}

func TestIdleConnectionsKeepTheirMetersWhileThereIsRoom(t *testing.T) {
	b := newBench()
	for _, step := range []struct {
		name         string
		first, count int
		protocol     uint8
		closed       bool
		wantUsed     int32
	}{
		{"ended connections are freed", 1, 4, unix.IPPROTO_TCP, true, 0},
		{"open ones stay", 1, 10, unix.IPPROTO_TCP, false, 10},
		{"so do some datagrams", 20, 4, unix.IPPROTO_UDP, false, 14},
		{"datagrams go first", 30, 4, unix.IPPROTO_UDP, false, 10},
		{"at last all go", 20, 20, unix.IPPROTO_TCP, false, 0},
	} {
		before := b.packets
		b.open(step.first, step.count, step.protocol, step.closed)
		b.settle(t)
		if used, held := b.use.Used.Load(), b.use.Held[0].Load(); used != step.wantUsed || held != used {
			t.Errorf("%s: %d are used and %d held, want %d", step.name, used, held, step.wantUsed)
		}
		if got := b.packets - before; got != 2*uint64(step.count) {
			t.Errorf("%s: %d packets of %d connections", step.name, got, step.count)
		}
	}
}

func TestAPacketThatRacesWithTheRetirementIsRead(t *testing.T) {
	b := newBench()
	b.open(1, 1, unix.IPPROTO_TCP, true)
	b.Pass(b.now)
	b.Pass(b.now + time.Second)
	if b.meters[1].Owner.Load() != abi.MeterRetired {
		t.Fatal("the meter is not retired")
	}
	b.meters[1].Sent[0].Packets++
	b.Pass(b.now + 2*time.Second)
	if b.packets != 3 || b.meters[1].Owner.Load() != abi.MeterFree {
		t.Errorf("%d packets were read, and the owner is %d", b.packets, b.meters[1].Owner.Load())
	}
}
