package limits

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const (
	// dnsWindow is how many messages are on their way at a time. They fit into all buffers, so none is lost.
	dnsWindow = 64
	// longNameBytes is the length of a name from longNames.
	longNameBytes = 250
)

const dnsPolicy = `spec: {endpointSelector: {matchLabels: {app: client}}, egress: [
  {toCIDR: [192.0.2.0/24], toPorts: [{ports: [{port: "53", protocol: ANY}], rules: {dns: [{matchPattern: "*"}]}}]},
  {toFQDNs: [{matchPattern: "*"}], toPorts: [{ports: [{port: "80", protocol: TCP}]}]}]}`

// dnsDrill has DNS servers outside, which its containers ask over one protocol.
type dnsDrill struct {
	trafficDrill
	network string
	servers []netip.Addr
	held    chan func()    // for each query for "held.test.", a function that sends the response
	ttl     *atomic.Uint32 // of the servers' records, in seconds
	other   *resolver      // stays below all limits
	// oneAddress gives all long names the same address, which costs the proxy the most time. Otherwise each has its own.
	oneAddress *atomic.Bool
}

// overUDPAndTCP runs a test for each protocol, each time with a new node.
func overUDPAndTCP(t *testing.T, test func(d dnsDrill), prepare ...func(*testcluster.Machine) error) {
	for _, network := range []string{"udp", "tcp"} {
		t.Run(network, func(t *testing.T) { test(newDNSDrill(t, network, prepare...)) })
	}
}

func newDNSDrill(t *testing.T, network string, prepare ...func(*testcluster.Machine) error) dnsDrill {
	t.Helper()
	d := dnsDrill{
		trafficDrill: newTrafficDrill(t, prepare...), network: network, held: make(chan func(), dnsWindow),
		ttl: new(atomic.Uint32), oneAddress: new(atomic.Bool),
	}
	d.ttl.Store(3600)
	for i := range byte(32) {
		server := netip.AddrFrom4([4]byte{192, 0, 2, 128 + i})
		d.IP(d.outside.NS, "addr add "+server.String()+"/32 dev lo")
		d.ServeDNS(d.outside.NS, server, d.respond)
		d.servers = append(d.servers, server)
	}
	d.Apply(d.m, "policy", cilium(dnsPolicy))
	d.other = d.newResolver("other")
	return d
}

// respond gives a short name the address of the machine outside. "N.chain.test." gets it after N CNAMEs. A name below
// "full.test." gets as many more addresses as fit into 64 KiB.
func (d dnsDrill) respond(w dns.ResponseWriter, query *dns.Msg) {
	r := new(dns.Msg).SetReply(query)
	r.Compress = true
	name := query.Question[0].Name
	header := func(rrtype uint16) dns.RR_Header {
		return dns.RR_Header{Name: name, Rrtype: rrtype, Class: dns.ClassINET, Ttl: d.ttl.Load()}
	}
	aliases, _ := strconv.Atoi(strings.TrimSuffix(name, ".chain.test.")) // 0 for other names
	for i := range aliases {
		target := fmt.Sprintf("c%d.test.", i)
		r.Answer = append(r.Answer, &dns.CNAME{Hdr: header(dns.TypeCNAME), Target: target})
		name = target
	}
	address := d.outside.Addr.AsSlice()
	if len(name) == longNameBytes && !d.oneAddress.Load() {
		number, _ := strconv.Atoi(name[:strings.IndexByte(name, '.')]) // see longNames
		address = []byte{198, 19, byte(number >> 8), byte(number)}
	}
	r.Answer = append(r.Answer, &dns.A{Hdr: header(dns.TypeA), A: address})
	if strings.HasSuffix(name, ".full.test.") {
		for i := range 4000 {
			r.Answer = append(r.Answer, &dns.A{Hdr: header(dns.TypeA), A: []byte{198, 18, byte(i >> 8), byte(i)}})
		}
	}
	send := func() { _ = w.WriteMsg(r) } // the client misses the response
	if name != "held.test." {
		send()
		return
	}
	select {
	case d.held <- send:
	case <-d.Context().Done():
	}
}

// resolver is a container that sends many queries at a time.
type resolver struct {
	*testns.NS
	d         *dnsDrill
	conns     []*dns.Conn
	responses chan *dns.Msg
	names     int // how many names longNames has given
}

// newResolver connects a container.
func (d dnsDrill) newResolver(name string) *resolver {
	d.Helper()
	return &resolver{NS: d.connectClient(name), d: &d, responses: make(chan *dns.Msg, dnsWindow)}
}

// dial opens a connection. The queries use all connections in turn.
func (r *resolver) dial(server netip.Addr) {
	r.d.Helper()
	ctx := r.d.Context()
	plain, err := dialUntilDone(ctx, r.NS, r.d.network, netip.AddrPortFrom(server, 53))
	r.d.Must(err)
	if udp, ok := plain.(*net.UDPConn); ok { // thousands of held queries may time out at once
		raw, err := udp.SyscallConn()
		r.d.Must(err)
		r.d.Must(raw.Control(func(fd uintptr) { r.d.Must(unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16<<20)) }))
	}
	c := &dns.Conn{Conn: plain, UDPSize: dns.DefaultMsgSize}
	r.conns = append(r.conns, c)
	go func() {
		for {
			response, err := c.ReadMsg()
			if err != nil {
				return // a query that waits for this connection lets its step fail
			}
			select {
			case r.responses <- response:
			case <-ctx.Done():
				return
			}
		}
	}()
}

// fates says what has happened to queries.
type fates struct {
	answered int
	refused  int
	held     []func()
}

func queryFor(name string) *dns.Msg {
	return new(dns.Msg).SetQuestion(name, dns.TypeA).SetEdns0(dns.DefaultMsgSize, false)
}

// problemOf returns the text of a response's extended DNS error.
func problemOf(response *dns.Msg) relay.Problem {
	if opt := response.IsEdns0(); opt != nil {
		for _, option := range opt.Option {
			if e, ok := option.(*dns.EDNS0_EDE); ok {
				return relay.Problem(e.ExtraText)
			}
		}
	}
	return relay.NoProblem
}

// ask sends a query for each name, and waits until it has a response or a server holds it. refusal is the only reason
// that the proxy may give for SERVFAIL.
func (r *resolver) ask(ctx context.Context, names []string, refusal relay.Problem) (f fates, err error) {
	if len(r.conns) == 0 { // not earlier, since the proxy closes an idle connection
		r.dial(r.d.servers[0])
	}
	for i, name := range names {
		if err := r.conns[i%len(r.conns)].WriteMsg(queryFor(name)); err != nil {
			return f, err
		}
		if err := r.await(ctx, &f, i+1-dnsWindow, refusal); err != nil {
			return f, err
		}
	}
	err = r.await(ctx, &f, len(names), refusal)
	return f, err
}

// await waits until f has the fates of n queries.
func (r *resolver) await(ctx context.Context, f *fates, n int, refusal relay.Problem) error {
	for f.answered+f.refused+len(f.held) < n {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d of %d queries are answered, %d refused, and %d held", f.answered, n, f.refused, len(f.held))
		case send := <-r.d.held:
			f.held = append(f.held, send)
		case response := <-r.responses:
			switch problem := problemOf(response); {
			case response.Rcode == dns.RcodeSuccess && len(response.Answer) > 0:
				f.answered++
			case response.Rcode == dns.RcodeServerFailure && problem == refusal:
				f.refused++
			case problem != relay.ServerSilent: // that one is for a held query, which f has already
				return fmt.Errorf("unexpected response: %v", response)
			}
		}
	}
	return nil
}

// resolve wants an address for each name.
func (r *resolver) resolve(ctx context.Context, names ...string) error {
	f, err := r.ask(ctx, names, relay.NoProblem)
	return errors.Join(err, wantBetween("answered", f.answered, len(names), len(names)))
}

// longNames returns n names that this resolver has not used yet.
func (r *resolver) longNames(n int) []string {
	suffix := strings.Repeat("."+strings.Repeat("x", 59), 4) + "."
	names := make([]string, n)
	for i := range names {
		r.names++
		names[i] = fmt.Sprintf("%0*d%s", longNameBytes-len(suffix), r.names, suffix)
	}
	return names
}

// otherIsServed lets the other container look up a new name. It uses a new connection, since the proxy closes idle ones.
func (d dnsDrill) otherIsServed(ctx context.Context) error {
	return d.other.resolveAlone(ctx, d.other.longNames(1)[0])
}

// resolveAlone is resolve for one name, on a connection of its own.
func (r *resolver) resolveAlone(ctx context.Context, name string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err := dialUntilDone(ctx, r.NS, r.d.network, netip.AddrPortFrom(r.d.servers[0], 53))
	if err != nil {
		return err
	}
	response, _, err := (&dns.Client{Timeout: maxStepTime}).ExchangeWithConn(queryFor(name), &dns.Conn{Conn: c})
	if err == nil && len(response.Answer) == 0 {
		err = fmt.Errorf("no address: %v", response)
	}
	return err
}
