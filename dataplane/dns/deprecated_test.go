//nolint:staticcheck // the tests are about deprecated packages
package dns_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	miekg "github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/dns"
	"github.com/varve-net/varve/dataplane/dns/match"
	"github.com/varve-net/varve/dataplane/dns/relay"
	"github.com/varve-net/varve/dataplane/dns/sock"
	"github.com/varve-net/varve/dataplane/dns/wire"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/policy"
)

// These tests use only names of release 0b9c3835, and also pass with its source.

const patience = 2 * time.Minute

func TestMain(m *testing.M) { os.Exit(testns.Main(m, "olddns")) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func pack(t *testing.T, m *miekg.Msg) []byte {
	t.Helper()
	b, err := m.Pack()
	check(t, err)
	return b
}

// reply answers a question with the address 192.0.2.1.
func reply(t *testing.T, question []byte) []byte {
	t.Helper()
	var q miekg.Msg
	check(t, q.Unpack(question))
	rr, err := miekg.NewRR(q.Question[0].Name + " 60 A 192.0.2.1")
	check(t, err)
	r := new(miekg.Msg).SetReply(&q)
	r.Answer = []miekg.RR{rr}
	return pack(t, r)
}

func TestWire(t *testing.T) {
	msg := pack(t, new(miekg.Msg).SetQuestion("Example.org.", miekg.TypeA))
	wire.SetID(msg, 7)
	var q wire.Query
	check(t, q.Parse(msg))
	sameQuestion := string(q.Name) == "example.org." && q.Type == wire.TypeA && q.Class == wire.ClassIN
	if !sameQuestion || q.ID != 7 {
		t.Errorf("query %+v", q)
	}
	answer := wire.Fit(reply(t, msg), wire.MinUDP, true)
	wire.Restore(answer, 8, q.Question(msg))
	var a wire.Answer
	check(t, a.Parse(answer, q.Question(msg)))
	want := []wire.Address{{Addr: netip.MustParseAddr("192.0.2.1"), TTLSeconds: 60}}
	if id, _ := wire.ID(answer); id != 8 || a.RCode != wire.Success || !slices.Equal(a.Addresses, want) {
		t.Errorf("answer %d: %+v", id, a)
	}
	if err := q.Parse(answer); !errors.Is(err, wire.ErrIgnore) {
		t.Errorf("an answer as a question: %v", err)
	}
}

// The listeners get what is sent to them, without BPF programs.
func TestListeners(t *testing.T) {
	for _, addr := range []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()} {
		fd, err := sock.ListenUDP(addr.Is6(), 0, 0)
		check(t, err)
		defer unix.Close(fd)
		port, err := sock.Port(fd)
		check(t, err)
		to := netip.AddrPortFrom(addr, port)
		client, err := sock.DialUDP(addr, to, 0)
		check(t, err)
		defer unix.Close(client)
		_, err = unix.Write(client, []byte("hello"))
		check(t, err)
		for err = unix.EINTR; errors.Is(err, unix.EINTR); {
			_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(patience.Milliseconds()))
		}
		batch := sock.NewBatch()
		_, err = batch.Receive(fd)
		check(t, err)
		if d := batch.At(0); string(d.Data) != "hello" || d.To != to {
			t.Errorf("datagram %+v, want hello to %s", d, to)
		}

		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		l, err := sock.ListenTCP(ctx, addr.Is6(), port, 0)
		check(t, err)
		defer l.Close()
		c, err := sock.DialTCP(ctx, addr, to, 0)
		check(t, err)
		defer c.Close()
		accepted, err := l.Accept()
		check(t, err)
		defer accepted.Close()
		if got := accepted.LocalAddr().String(); got != to.String() {
			t.Errorf("connection to %s, want %s", got, to)
		}
	}
}

// oneQuestion is the Policy and the Learner of a relay. It lets only the first question in.
type oneQuestion struct {
	first   sync.Once
	ruling  *relay.Ruling
	err     error
	learned chan relay.Observation
}

func (p *oneQuestion) Rule(netip.Addr, netip.AddrPort, uint8) (r *relay.Ruling) {
	p.first.Do(func() { r = p.ruling })
	return r
}

func (p *oneQuestion) Known(*relay.Observation) bool { return false }

func (p *oneQuestion) Learn(o *relay.Observation, w relay.Waiter) {
	w.Learned(p.err)
	p.learned <- relay.Observation{Endpoint: o.Endpoint, Name: slices.Clone(o.Name), Addresses: slices.Clone(o.Addresses)}
}

func receive[T any](t *testing.T, from <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-from:
	case <-time.After(patience):
		t.Fatalf("no %T", v)
	}
	return v
}

// askRelay sends a question to a relay, with the mark of the BPF programs, and plays the server. The server has the
// relay's port, so it needs raw sockets.
func askRelay(t *testing.T, r *relay.Relay) net.Conn {
	t.Helper()
	server := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.53"), r.Port())
	raw, err := net.ListenPacket("ip4:udp", server.Addr().String())
	check(t, err)
	defer raw.Close()
	check(t, raw.SetDeadline(time.Now().Add(patience)))
	marked := net.Dialer{Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, abi.MarkToProxy) })
		return errors.Join(controlErr, err)
	}}
	client, err := marked.Dial("udp4", server.String())
	check(t, err)
	t.Cleanup(func() { client.Close() })
	check(t, client.SetDeadline(time.Now().Add(patience)))
	_, err = client.Write(pack(t, new(miekg.Msg).SetQuestion("api.example.org.", miekg.TypeA)))
	check(t, err)

	packet, n := make([]byte, sock.QuestionSize), 0
	for range 2 { // the client's datagram, then the relay's
		n, _, err = raw.ReadFrom(packet)
		check(t, err)
	}
	from := netip.AddrPortFrom(netip.MustParseAddrPort(client.LocalAddr().String()).Addr(), uint16(packet[0])<<8|uint16(packet[1]))
	answers, err := sock.NewAnswers(0)
	check(t, err)
	defer answers.Close()
	answers.Add(server, from, reply(t, packet[8:n]))
	answers.Flush()
	return client
}

func TestRelay(t *testing.T) {
	selector, err := policy.ParseFQDN("", "*.example.org")
	check(t, err)
	names := relay.NameSet{Row: 42, Set: match.New([]match.Pattern{{Selector: selector}}), Selectors: []string{"*.example.org"}}
	for _, c := range []struct {
		err     error
		rcode   int
		problem relay.Problem
	}{{nil, wire.Success, relay.NoProblem}, {errors.New("the disk is full"), wire.ServFail, relay.NotKept}} {
		p := &oneQuestion{ruling: &relay.Ruling{Endpoint: 7, Sets: []relay.NameSet{names}}, err: c.err, learned: make(chan relay.Observation, 1)}
		seen, ended := make(chan relay.Exchange, 1), make(chan error)
		r, err := relay.New(t.Context(), relay.Config{
			Mark: abi.MarkFromProxy, Workers: 1, RejectCode: wire.Refused, MaxDelay: patience, Timeout: patience,
			Policy: p, Learner: p, Observe: func(e *relay.Exchange) { seen <- *e },
		})
		check(t, err)
		go func() { ended <- r.Run(t.Context()) }()
		t.Cleanup(func() { check(t, <-ended) })

		client := askRelay(t, r)
		if o := receive(t, p.learned); o.Endpoint != 7 || string(o.Name) != "api.example.org." || len(o.Addresses) != 1 {
			t.Errorf("observation %+v", o)
		}
		r.Flush()
		answer, err := (&miekg.Conn{Conn: client}).ReadMsg()
		check(t, err)
		if answer.Rcode != c.rcode {
			t.Errorf("answer %v, want code %d", answer, c.rcode)
		}
		e := receive(t, seen)
		allowedByRow := e.Verdict == relay.Allowed && e.Row == 42
		if !allowedByRow || e.Protocol != relay.UDP || e.Problem != c.problem {
			t.Errorf("exchange %+v, want problem %q", e, c.problem)
		}
	}
}

func TestProxy(t *testing.T) {
	if _, err := dns.Open(t.Context(), dns.Config{}, prometheus.NewRegistry()); !errors.Is(err, dns.ErrConfig) {
		t.Errorf("no settings: %v", err)
	}
	pins := t.TempDir()
	_, err := bpf.MountBPFFS(pins)
	check(t, err)
	defer bpf.UnmountBPFFS(pins)
	maps, err := bpf.Load(bpf.Options{
		PinDir: pins, MapSizes: map[string]uint32{"ipcache": 64, "classes": 64, "policy": 64, "ct4": 4096, "ct6": 4096},
	})
	check(t, err)
	defer maps.Close()

	cfg := dns.Config{
		Cluster: "test", Node: "n1", Version: "v7", StateDir: t.TempDir(), PinDir: pins, Port: 10053, MaxAddresses: dns.DefaultMaxAddresses,
		RejectCode: wire.Refused, MaxDelay: dns.DefaultMaxDelay, Logger: slog.New(slog.DiscardHandler),
	}
	p, err := dns.Open(t.Context(), cfg, prometheus.NewRegistry())
	check(t, err)
	defer p.Close()
	status, err := p.Status(t.Context())
	check(t, errors.Join(err, p.Health()))
	asConfigured := p.Port() == cfg.Port && status.Node == "n1" && status.Version == "v7"
	if !asConfigured || len(p.Names(dns.Of{})) != 0 {
		t.Errorf("port %d, status %+v", p.Port(), status)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	check(t, p.Run(ctx))
}

func TestLog(t *testing.T) {
	dir := t.TempDir()
	l, err := dns.OpenLog(dir, dns.DefaultLogBytes)
	check(t, err)
	defer l.Close()
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	check(t, err)
	check(t, os.WriteFile(files[0], []byte(`{"time":"2026-11-26T10:00:00Z","name":"example.org."}`+"\n"), 0o600))
	var (
		names []string
		place *dns.Place
	)
	place, err = l.Read(time.Time{}, func(e *dns.Entry) error { names = append(names, e.Name); return nil })
	check(t, err)
	check(t, place.Close())
	if got := strings.Join(names, " "); got != "example.org." {
		t.Errorf("names %q", got)
	}
}
