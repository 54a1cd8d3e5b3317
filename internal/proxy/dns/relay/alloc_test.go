package relay

import (
	"net"
	"net/netip"
	"testing"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/proxy/dns/wire"
)

// knows is a Learner that already knows all addresses.
type knows struct{}

func (knows) Known(*Exchange) bool    { return true }
func (knows) Learn(*Exchange, Waiter) {}

// onWay has a relay's worker, a question and its answer. No DNS server is needed.
type onWay struct {
	b        *bench
	datagram Datagram
	query    []byte // the question, with the client's id
	reply    []byte
}

func newOnWay(t testing.TB) *onWay {
	t.Helper()
	l, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 53)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	server := l.LocalAddr().(*net.UDPAddr).AddrPort()
	w := &onWay{b: newBench(t, allow(t, "*.domain.com"), func(c *Config) {
		c.Learner, c.Observe = knows{}, func(*Exchange) {}
	})}
	q := ask("www.domain.com.", dns.TypeA).SetEdns0(1232, false)
	w.query = pack(t, q)
	w.reply = reply(q, "www.domain.com. 30 CNAME web.domain.com.", "web.domain.com. 30 A 192.0.2.1")
	w.datagram = Datagram{
		Data: make([]byte, len(w.query)), From: w.b.clientAddr(), To: netip.AddrPortFrom(server.Addr().Unmap(), server.Port()), Whole: true, Usable: true,
	}
	return w
}

// once sends the question and the answer through the relay.
func (w *onWay) once(buf []byte) {
	copy(w.datagram.Data, w.query)
	w.b.w.question(&w.datagram)
	q := w.b.w.waiting.first
	msg := append(buf[:0], w.reply...)
	wire.SetID(msg, q.socket.ids[len(q.socket.ids)-1])
	w.b.w.answerTo(q.socket, msg)
}

// TestNoAllocation checks that a question needs no new memory. Otherwise garbage collections would delay
// other questions.
func TestNoAllocation(t *testing.T) {
	w := newOnWay(t)
	buf := make([]byte, 0, 1024)
	for range 4 * BatchSize * socketUses { // until all buffers are allocated
		w.once(buf)
	}
	// A new socket needs memory, but it is used for many questions.
	if n := testing.AllocsPerRun(16*socketUses, func() { w.once(buf) }); n != 0 {
		t.Errorf("%v allocations a question", n)
	}
}

func BenchmarkQuestion(b *testing.B) {
	w := newOnWay(b)
	buf := make([]byte, 0, 1024)
	b.ReportAllocs()
	for b.Loop() {
		w.once(buf)
	}
}
