// Package testdns runs DNS servers and clients in network namespaces.
package testdns

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// Serve starts a DNS server on port 53 of an address in a namespace, for UDP and TCP. It runs until stop is
// called.
func Serve(ns *testns.NS, at netip.Addr, answer dns.HandlerFunc) (stop func(), err error) {
	where := netip.AddrPortFrom(at, 53)
	udp := &dns.Server{Handler: answer}
	// By default the library closes a connection after 128 queries, or after some seconds without one.
	tcp := &dns.Server{Handler: answer, MaxTCPQueries: -1, ReadTimeout: time.Minute, IdleTimeout: func() time.Duration { return time.Minute }}
	if err := ns.Do(func() (err error) {
		if udp.PacketConn, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(where)); err != nil {
			return err
		}
		if tcp.Listener, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(where)); err != nil {
			udp.PacketConn.Close()
		}
		return err
	}); err != nil {
		return nil, err
	}
	for _, s := range []*dns.Server{udp, tcp} {
		started := make(chan struct{})
		s.NotifyStartedFunc = func() { close(started) }
		go func() { _ = s.ActivateAndServe() }()
		<-started // a server can be stopped only after it has started
	}
	return func() { _, _ = udp.Shutdown(), tcp.Shutdown() }, nil
}

// HasAddress returns a handler that answers all questions with one IPv4 address.
func HasAddress(a netip.Addr) dns.HandlerFunc {
	return func(w dns.ResponseWriter, q *dns.Msg) {
		r := new(dns.Msg).SetReply(q)
		r.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 3600}, A: a.AsSlice()}}
		_ = w.WriteMsg(r)
	}
}

// Ask looks up the IPv4 address of a name at a server, over "udp" or "tcp".
func Ask(from *testns.NS, network string, server netip.Addr, name string) (*dns.Msg, error) {
	const patience = 5 * time.Second
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	dial := from.DialUDP
	if network == "tcp" {
		dial = from.DialTCP
	}
	c, err := dial(ctx, netip.AddrPortFrom(server, 53))
	if err != nil {
		return nil, err
	}
	answer, _, err := (&dns.Client{Net: network, Timeout: patience}).ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), &dns.Conn{Conn: c})
	return answer, errors.Join(err, c.Close())
}
