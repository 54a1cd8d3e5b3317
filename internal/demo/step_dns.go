//go:build linux

package demo

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/miekg/dns"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/netns"
	"github.com/varve-net/varve/internal/x/timing"
)

// knownNames are the names that the demo's DNS server knows, with the addresses of two hosts outside.
var knownNames = map[string]netip.Addr{"www.carriers.example.": supplier[v4], "new.carriers.example.": stranger[v4], "www.example.org.": stranger[v4]}

const (
	dnsServer = "resolver"
	dnsClient = "shipping"
	// dnsLimit is how long a lookup may take. Normally it takes milliseconds.
	dnsLimit = 20 * time.Second
	// dropLimit is how long to wait before a connection counts as dropped.
	dropLimit = time.Second
)

// stepNames shows a policy for DNS names: which names a container may look up, and that it may connect to the
// addresses in the answers, even while no agent runs.
func (s *run) stepNames(ctx context.Context) error {
	s.out.section("Policy for DNS names")
	if err := s.addNames(ctx); err != nil {
		return err
	}
	if err := s.apply(ctx, "carriers"); err != nil {
		return err
	}
	s.dropped(supplier[v4], "%s never looked it up", dnsClient)
	if err := s.lookUp(ctx, "www.carriers.example.", dns.RcodeSuccess); err != nil {
		return err
	}
	err := s.reaches(supplier[v4])
	s.check(err == nil, "after the answer, the first packet to %s arrives%s", supplier[v4], errSuffix(err))
	if err := s.lookUp(ctx, "www.example.org.", dns.RcodeRefused); err != nil {
		return err
	}
	s.dropped(stranger[v4], "it was never looked up")

	if err := s.agent.kill(); err != nil {
		return err
	}
	s.check(true, "agent killed; the DNS proxy still runs, since it is another process")
	if err := s.lookUp(ctx, "new.carriers.example.", dns.RcodeSuccess); err != nil {
		return err
	}
	err = s.reaches(stranger[v4])
	s.check(err == nil, "without an agent: a connection to the new address %s works%s", stranger[v4], errSuffix(err))
	return s.namesAfterRestart(ctx)
}

// namesAfterRestart restarts the agent, and checks that the log has the addresses that were opened meanwhile.
func (s *run) namesAfterRestart(ctx context.Context) error {
	if _, err := s.startAgent(ctx); err != nil {
		return err
	}
	opened, err := s.openedByNames(ctx, 2)
	if err != nil {
		return err
	}
	s.check(opened == 2, "agent restarted: %d names were answered, and the log has their %d addresses, each once", 2, opened)
	verified, err := s.status(ctx, true)
	if err != nil {
		return err
	}
	s.check(verified.BootstrapRowsWritten == 0 && len(verified.Differences) == 0, "rows that it had to write into the kernel's maps: %d%s", verified.BootstrapRowsWritten, differences(verified))
	for _, a := range []netip.Addr{supplier[v4], stranger[v4]} {
		err := s.reaches(a)
		s.check(err == nil, "connections to %s still work%s", a, errSuffix(err))
	}
	return nil
}

// addNames starts two more containers: a DNS server and a client.
func (s *run) addNames(ctx context.Context) error {
	s.atEnd("DNS proxy", func() error { return endProxies(s.dir) })
	if _, err := s.client.Namespaces.Apply(ctx, connect.NewRequest(&varvev1.ApplyNamespaceRequest{Name: "infra"})); err != nil {
		return fmt.Errorf("namespace apply: %w", err)
	}
	for _, w := range []struct{ namespace, name, key, value string }{
		{"infra", dnsServer, "app", "resolver"}, {"shop", dnsClient, "app", "shipping"},
	} {
		ns, err := s.makeNamespace(w.name)
		if err != nil {
			return err
		}
		resp, err := s.client.Endpoints.Add(ctx, connect.NewRequest(&varvev1.AddEndpointRequest{
			Namespace: w.namespace, Name: w.name, Labels: map[string]string{w.key: w.value}, Netns: ns.Path(),
		}))
		if err != nil {
			return fmt.Errorf("endpoint add %s: %w", w.name, err)
		}
		bare, _, _ := strings.Cut(resp.Msg.Endpoint.GetIpv4(), "/")
		addr, err := netip.ParseAddr(bare)
		if err != nil {
			return fmt.Errorf("endpoint %s: %w", w.name, err)
		}
		s.actors[w.name] = &actor{name: w.name, ref: w.namespace + "/" + w.name, ns: ns, addr: [2]netip.Addr{v4: addr}}
	}
	return s.serveNames(s.actors[dnsServer].ns)
}

// serveNames starts a DNS server for knownNames.
func (s *run) serveNames(ns *netns.NS) error {
	var pc net.PacketConn
	err := ns.Do(func() (err error) {
		pc, err = net.ListenPacket("udp4", ":53")
		return err
	})
	if err != nil {
		return fmt.Errorf("DNS server: %w", err)
	}
	server := &dns.Server{PacketConn: pc, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, m *dns.Msg) {
		r := new(dns.Msg).SetReply(m)
		if a, ok := knownNames[strings.ToLower(m.Question[0].Name)]; ok {
			r.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: m.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 3600}, A: a.AsSlice()}}
		}
		_ = w.WriteMsg(r)
	})}
	done := s.spawn(func() { _ = server.ActivateAndServe() })
	s.atEnd("DNS server", func() error {
		err := server.Shutdown()
		<-done
		return err
	})
	return nil
}

// lookUp looks up a name from the client's container, and checks the code of the answer.
func (s *run) lookUp(ctx context.Context, name string, want int) error {
	began := time.Now()
	m, err := s.query(ctx, name)
	if err != nil {
		s.check(false, "look-up of %s: %v", name, err)
		return ctx.Err()
	}
	s.check(m.Rcode == want, "look-up of %s: %s, in %s", name, addressOrCode(m), ms(time.Since(began)))
	return nil
}

// query sends one DNS query from the client's container, and returns the response.
func (s *run) query(ctx context.Context, name string) (*dns.Msg, error) {
	c, err := s.actors[dnsClient].ns.DialUDP(ctx, netip.AddrPortFrom(s.actors[dnsServer].addr[v4], 53))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	conn := &dns.Conn{Conn: c}
	_ = c.SetDeadline(time.Now().Add(dnsLimit))
	if err := conn.WriteMsg(new(dns.Msg).SetQuestion(name, dns.TypeA)); err != nil {
		return nil, err
	}
	return conn.ReadMsg()
}

// addressOrCode returns the first address of a response, or its code if it has none.
func addressOrCode(m *dns.Msg) string {
	if len(m.Answer) > 0 {
		if a, ok := m.Answer[0].(*dns.A); ok {
			return a.A.String()
		}
	}
	return dns.RcodeToString[m.Rcode]
}

// reaches connects from the client's container to port 443 of an address. It returns an error if that fails.
func (s *run) reaches(a netip.Addr) error {
	return s.actors[dnsClient].ns.ExchangeTCP(netip.AddrPortFrom(a, 443), dnsLimit)
}

// dropped checks that such a connection gets no answer.
func (s *run) dropped(a netip.Addr, format string, args ...any) {
	err := s.actors[dnsClient].ns.ExchangeTCP(netip.AddrPortFrom(a, 443), dropLimit)
	text := fmt.Sprintf(format, args...)
	if err == nil || !timedOut(err) {
		text += fmt.Sprintf("; but: %v", err)
	}
	s.check(err != nil && timedOut(err), "%s is dropped: %s", a, text)
}

// openedByNames waits until the log has as many opened addresses as wanted, and returns their number.
func (s *run) openedByNames(ctx context.Context, want int) (n int, err error) {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	for range timing.Every(ctx, 50*time.Millisecond) {
		if n, err = s.countOpened(ctx); err != nil || n >= want {
			return n, err
		}
	}
	return n, nil
}

func (s *run) countOpened(ctx context.Context) (n int, err error) {
	stream, err := s.client.Log.Read(ctx, connect.NewRequest(&varvev1.ReadRequest{}))
	if err != nil {
		return 0, fmt.Errorf("log read: %w", err)
	}
	defer func() { err = errors.Join(err, stream.Close()) }()
	for stream.Receive() {
		for _, endpoint := range stream.Msg().GetEvent().GetDnsChanged().GetEndpoints() {
			for _, name := range endpoint.Names {
				n += len(name.Opened)
			}
		}
	}
	return n, stream.Err()
}

// endProxies ends the DNS proxies that this demo started. They keep running when their agent ends.
func endProxies(dir string) error {
	deadline := time.Now().Add(stopLimit)
	for time.Now().Before(deadline) {
		left := 0
		entries, err := filepath.Glob("/proc/[0-9]*/cmdline")
		if err != nil {
			return err
		}
		for _, e := range entries {
			cmdline, err := os.ReadFile(e)
			if err != nil || !strings.Contains(string(cmdline), "dns-proxy\x00") || !strings.Contains(string(cmdline), dir+"/") {
				continue
			}
			pid, err := strconv.Atoi(filepath.Base(filepath.Dir(e)))
			if err != nil {
				continue
			}
			if p, err := os.FindProcess(pid); err == nil && p.Signal(os.Interrupt) == nil {
				left++
			}
		}
		if left == 0 {
			return nil
		}
		<-time.After(20 * time.Millisecond)
	}
	return errors.New("still running")
}
