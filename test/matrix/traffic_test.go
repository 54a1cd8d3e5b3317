package matrix

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/miekg/dns"
)

// errRefused is returned if a proxy has answered in place of the server.
var errRefused = errors.New("refused by the proxy")

// resendEvery is how long a client waits before it sends a datagram again. The first long one is lost on a
// link with a small MTU.
const resendEvery = 250 * time.Millisecond

// sizes returns the lengths of the messages that a client sends, in bytes.
func (x *trial) sizes() []int {
	switch {
	case x.has(short):
		return []int{40}
	case x.has(megabyte) && x.has(tcp):
		return []int{1_000_000}
	case x.has(megabyte) && x.has(icmpFiltered): // longer datagrams need ICMP in the tunnel (docs/networking/routing.md)
		return slices.Repeat([]int{1200, 1300}, 400)
	case x.has(megabyte): // some nearly fill a link, or the tunnel on it
		return slices.Repeat([]int{1180, 1230, 1350, 1400, 1450, 4000, 8880, 8950, 20_000}, 21)
	case x.has(udp) && x.joinsFragments():
		return []int{4000}
	case x.has(udp):
		return []int{smallMTU + 20, 4000} // one that the sender does not fragment at first, and one that it does
	}
	return []int{100_000}
}

// joinsFragments reports whether IPv6 fragments pass a bridge on their way to the link with the small MTU. With
// br_netfilter, Linux joins them and forwards the datagram whole if it fits the node's own link. So such a
// datagram never arrives, also without varve. A longer one keeps its fragments.
func (x *trial) joinsFragments() bool {
	toOutside := x.has(containerHere, containerThere) && x.has(outsideAddress, dnsRule)
	overSmallLink := toOutside || (x.has(outside) && !x.has(nodeAddress))
	return x.has(adopted) && x.has(ipv6) && overSmallLink
}

// serve starts a server that sends back what it gets, until the trial ends. Over TCP it speaks HTTP.
func (x *trial) serve(at place, port uint16) {
	if x.protocolAt(port) == udp {
		conn, err := at.listenUDP(port)
		x.Must(err)
		x.Cleanup(func() { _ = conn.Close() })
		go func() {
			for message := make([]byte, 1<<16); ; {
				size, from, err := conn.ReadFrom(message)
				if err != nil {
					return
				}
				x.arrived.Store(arrival{port: port}, from.String())
				_, _ = conn.WriteTo(message[:size], from) // the client sees a loss
			}
		}()
		return
	}
	listener, err := at.listenTCP(port)
	x.Must(err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{
		ErrorLog: log.New(io.Discard, "", 0), // the client sees the errors
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			x.arrived.Store(arrival{port, strings.TrimPrefix(r.URL.Path, "/")}, r.RemoteAddr)
			x.noteSource(port, r.RemoteAddr)
			body, _ := io.ReadAll(r.Body)
			_, _ = w.Write(body)
		}),
	}}
	if x.has(tlsRule) {
		server.StartTLS()
	} else {
		server.Start()
	}
	x.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
}

// arrival is what a server has got: a datagram, or a request or question with a name.
type arrival struct {
	port uint16
	name string
}

// source is a port from which a port of the server has got something.
type source struct{ server, client uint16 }

func (x *trial) noteSource(port uint16, from string) {
	x.sources.Store(source{port, netip.MustParseAddrPort(from).Port()}, true)
}

// exchange sends messages to a server over one connection, and compares the answers. name is the path of the
// request, and the server's name in TLS.
func (x *trial) exchange(ctx context.Context, to netip.AddrPort, name string) error {
	conn, err := x.client.dial(ctx, x.protocol(), to)
	if err != nil {
		return err
	}
	if x.has(tlsRule) {
		conn = tls.Client(conn, &tls.Config{ServerName: name, InsecureSkipVerify: true})
	}
	for _, size := range x.sizes() {
		message := bytes.Repeat([]byte(payload), size/len(payload))
		var answer []byte
		if x.has(udp) {
			answer, err = askUDP(conn, message, func(answer []byte) bool { return len(answer) == size })
		} else {
			answer, err = post(conn, name, message)
		}
		if err != nil {
			return fmt.Errorf("%d bytes: %w", size, err)
		}
		if !bytes.Equal(answer, message) {
			return fmt.Errorf("%d bytes were sent, and %d other bytes came back", size, len(answer))
		}
	}
	return nil
}

// askUDP sends a datagram until its answer comes, or conn is closed.
func askUDP(conn net.Conn, message []byte, answers func([]byte) bool) ([]byte, error) {
	// The socket reports an ICMP error about the MTU, or a drop by a program, at its next call.
	lost := func(err error) bool {
		notSent := errors.Is(err, syscall.EMSGSIZE) || errors.Is(err, syscall.ENOBUFS)
		return err == nil || errors.Is(err, os.ErrDeadlineExceeded) || notSent
	}
	for answer := make([]byte, 1<<16); ; {
		if _, err := conn.Write(message); !lost(err) {
			return nil, err
		}
		_ = conn.SetReadDeadline(time.Now().Add(resendEvery)) // Read reports a closed connection
		size, err := conn.Read(answer)
		for err == nil && !answers(answer[:size]) {
			size, err = conn.Read(answer)
		}
		if err == nil || !lost(err) {
			return answer[:size], err
		}
	}
}

func post(conn net.Conn, name string, body []byte) ([]byte, error) {
	request, err := http.NewRequest(http.MethodPost, "http://server/"+name, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	return roundTrip(conn, request)
}

// roundTrip sends a request, and returns the body of its response.
func roundTrip(conn net.Conn, request *http.Request) ([]byte, error) {
	go func() { _ = request.Write(conn) }() // a proxy may refuse before it has read the body
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	if err != nil {
		if strings.Contains(err.Error(), "tls: access denied") { // crypto/tls has no type for alerts that it gets
			err = errRefused
		}
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusForbidden {
		return nil, errRefused
	}
	answer, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", response.Status, answer)
	}
	return answer, err
}

// serveDNS starts a DNS server that answers each question with this address.
func (x *trial) serveDNS(at place, port uint16, addr netip.Addr) {
	started := make(chan struct{})
	server := &dns.Server{NotifyStartedFunc: func() { close(started) }, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		header := dns.RR_Header{Name: q.Question[0].Name, Rrtype: q.Question[0].Qtype, Class: dns.ClassINET, Ttl: 3600}
		x.arrived.Store(arrival{port, strings.TrimSuffix(header.Name, ".")}, true)
		x.noteSource(port, w.RemoteAddr().String())
		r := new(dns.Msg).SetReply(q)
		r.Answer = []dns.RR{&dns.AAAA{Hdr: header, AAAA: addr.AsSlice()}}
		if addr.Is4() {
			r.Answer = []dns.RR{&dns.A{Hdr: header, A: addr.AsSlice()}}
		}
		for header.Rrtype = dns.TypeTXT; x.has(long) && len(r.Extra) < 10; {
			r.Extra = append(r.Extra, &dns.TXT{Hdr: header, Txt: []string{strings.Repeat("x", 250)}})
		}
		_ = w.WriteMsg(r) // the client sees a loss
	})}
	var err error
	if x.has(udp) {
		server.PacketConn, err = at.listenUDP(port)
	} else {
		server.Listener, err = at.listenTCP(port)
	}
	x.Must(err)
	go func() { _ = server.ActivateAndServe() }()
	<-started
	x.Cleanup(func() { _ = server.Shutdown() })
}

// lookUp asks a DNS server for the address of a name.
func (x *trial) lookUp(ctx context.Context, server netip.AddrPort, name string) error {
	conn, err := x.client.dial(ctx, x.protocol(), server)
	if err != nil {
		return err
	}
	question := x.queryFor(name)
	answer := new(dns.Msg)
	if x.has(udp) {
		var packed []byte
		packed, err = question.Pack()
		if err == nil {
			_, err = askUDP(conn, packed, func(got []byte) bool { return answer.Unpack(got) == nil })
		}
	} else if err = (&dns.Conn{Conn: conn}).WriteMsg(question); err == nil {
		answer, err = (&dns.Conn{Conn: conn}).ReadMsg()
	}
	if err != nil {
		return err
	}
	return checkResponse(answer)
}

func (x *trial) queryFor(name string) *dns.Msg {
	return new(dns.Msg).SetQuestion(name+".", [...]uint16{dns.TypeA, dns.TypeAAAA}[x.family]).SetEdns0(4096, false)
}

// checkResponse returns nil if a response has one address.
func checkResponse(answer *dns.Msg) error {
	switch {
	case answer.Rcode == dns.RcodeRefused:
		return errRefused
	case len(answer.Answer) != 1 || answer.Truncated:
		return fmt.Errorf("the answer is %s", &answer.MsgHdr)
	}
	return nil
}
