package port_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
)

// site is a cluster whose nodes are ports on loopback.
type site struct {
	*testing.T
	authority *trust.Authority
}

func newSite(t *testing.T) *site {
	t.Helper()
	a, err := trust.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	return &site{t, a}
}

func (s *site) credentials(id string, hosts ...string) *trust.Credentials {
	s.Helper()
	key, err := trust.NewKey()
	if err != nil {
		s.Fatal(err)
	}
	certificate, err := s.authority.Issue(key.Public(), id, hosts, time.Hour)
	if err != nil {
		s.Fatal(err)
	}
	bundle, err := key.Bundle(certificate, s.authority.Certificate())
	if err != nil {
		s.Fatal(err)
	}
	c, err := trust.Parse(bundle)
	if err != nil {
		s.Fatal(err)
	}
	return c
}

func (s *site) node(id string) *port.Port {
	s.Helper()
	credentials := s.credentials(id, "127.0.0.1")
	p, err := port.Listen(s.Context(), port.Config{Address: "127.0.0.1:0", Credentials: credentials, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(func() { p.Close() })
	return p
}

// echo sends back what it receives.
func echo(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			_, _ = io.Copy(c, c)
		}()
	}
}

func says(c net.Conn, word string) error {
	if _, err := io.WriteString(c, word); err != nil {
		return err
	}
	answer := make([]byte, len(word))
	if _, err := io.ReadFull(c, answer); err != nil {
		return err
	}
	if string(answer) != word {
		return errors.New("got " + string(answer))
	}
	return nil
}

func TestEachProtocolHasItsListener(t *testing.T) {
	s := newSite(t)
	a, b := s.node("a"), s.node("b")
	for _, protocol := range []string{port.Raft, port.Log} {
		go func() {
			c, err := b.Listener(protocol).Accept()
			if err == nil {
				_, _ = io.WriteString(c, protocol)
				c.Close()
			}
		}()
	}
	for _, protocol := range []string{port.Log, port.Raft} {
		c, err := a.Dial(t.Context(), b.Addr().String(), protocol, "b")
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(c); err != nil || string(got) != protocol {
			t.Errorf("%s: %q, %v", protocol, got, err)
		}
		c.Close()
	}
	if _, err := a.Dial(t.Context(), b.Addr().String(), port.Raft, "c"); err == nil || !strings.Contains(err.Error(), "node b answers there, not c") {
		t.Errorf("dialled c and got b: %v", err)
	}
}

func TestHTTP(t *testing.T) {
	s := newSite(t)
	p := s.node("a")
	api := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, err := trust.IDOf(r.TLS.PeerCertificates[0])
		if err != nil {
			t.Error(err)
		}
		_, _ = io.WriteString(w, id+" by "+r.Proto)
	})}
	go func() { _ = api.Serve(p.Listener(port.API)) }()
	t.Cleanup(func() { api.Close() })

	me := s.credentials("me")
	for _, tt := range []struct {
		want      string
		protocols []string
	}{{"me by HTTP/2.0", []string{"h2"}}, {"me by HTTP/1.1", []string{"http/1.1"}}, {"me by HTTP/1.1", nil}} {
		config := me.Client("")
		config.NextProtos = tt.protocols
		speaks := new(http.Protocols)
		speaks.SetHTTP2(len(tt.protocols) > 0 && tt.protocols[0] == "h2")
		speaks.SetHTTP1(!speaks.HTTP2())
		transport := &http.Transport{TLSClientConfig: config, Protocols: speaks}
		resp, err := (&http.Client{Transport: transport}).Get("https://" + p.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(resp.Body); err != nil || string(got) != tt.want {
			t.Errorf("got %q, %v; want %q", got, err, tt.want)
		}
		resp.Body.Close()
		transport.CloseIdleConnections()
	}
}

func TestStrangerCanOnlyJoin(t *testing.T) {
	s := newSite(t)
	p := s.node("a")
	for _, protocol := range []string{port.API, port.Raft, port.Log, port.Join} {
		go echo(p.Listener(protocol))
	}
	for _, offer := range [][]string{nil, {"h2"}, {"http/1.1"}, {port.Raft}, {port.Log}, {port.Join, "h2"}, {"h2", port.Join}} {
		c, err := tls.Dial("tcp", p.Addr().String(), &tls.Config{InsecureSkipVerify: true, NextProtos: offer})
		if err == nil {
			err = says(c, "hello")
			c.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "certificate required") {
			t.Errorf("a stranger who offers %q: %v", offer, err)
		}
	}
	c, err := port.DialToJoin(t.Context(), p.Addr().String(), s.authority.NewToken())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := says(c, "hello"); err != nil {
		t.Error(err)
	}
}

func TestDialSaysWhatIsWrong(t *testing.T) {
	s := newSite(t)
	a, abroad := s.node("a"), newSite(t).node("b")
	if _, err := a.Dial(t.Context(), abroad.Addr().String(), port.Log, ""); !errors.Is(err, trust.ErrOtherAuthority) {
		t.Errorf("another cluster: %v", err)
	}
	plain, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	go func() {
		if c, err := plain.Accept(); err == nil {
			_, _ = io.WriteString(c, "220 mail.example ESMTP\r\n")
			c.Close()
		}
	}()
	if _, err := a.Dial(t.Context(), plain.Addr().String(), port.Log, ""); err == nil || !strings.Contains(err.Error(), "the server there is not varve") {
		t.Errorf("a mail server: %v", err)
	}
}

func TestDropClosesBothWays(t *testing.T) {
	s := newSite(t)
	a, b, c := s.node("a"), s.node("b"), s.node("c")
	go echo(a.Listener(port.Log))
	go echo(b.Listener(port.Log))
	dial := func(from, to *port.Port) *tls.Conn {
		conn, err := from.Dial(t.Context(), to.Addr().String(), port.Log, "")
		if err == nil {
			err = says(conn, "hello")
		}
		if err != nil {
			t.Fatal(err)
		}
		return conn
	}
	in, out, other := dial(b, a), dial(a, b), dial(c, a)
	a.Drop("b")
	for _, conn := range []*tls.Conn{in, out} {
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Error("a connection with b is open")
		}
	}
	if err := says(other, "hello"); err != nil {
		t.Errorf("c was cut off with b: %v", err)
	}
}

// Many unfinished handshakes from one address do not block others.
func TestFlood(t *testing.T) {
	s := newSite(t)
	a, b := s.node("a"), s.node("b")
	go echo(a.Listener(port.Log))
	for range 2 * port.MaxStrangers {
		c, err := net.Dial("tcp", a.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	c, err := b.Dial(t.Context(), a.Addr().String(), port.Log, "a")
	if err != nil {
		t.Fatal(err)
	}
	if err := says(c, "hello"); err != nil {
		t.Error(err)
	}
}

func TestRaft(t *testing.T) {
	s := newSite(t)
	voters := func(id string) error {
		if id == "a" || id == "b" {
			return nil
		}
		return errors.New("is no voter")
	}
	transport := func(id string) (*raft.NetworkTransport, raft.ServerAddress) {
		p := s.node(id)
		address := port.RaftAddress(id, p.Addr().String())
		transport := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: p.Raft(address, voters), MaxPool: 1, Timeout: 10 * time.Second, MaxRPCsInFlight: 1,
		})
		t.Cleanup(func() { transport.Close() })
		return transport, address
	}
	a, _ := transport("a")
	b, atB := transport("b")
	c, _ := transport("c")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		for {
			select {
			case rpc := <-b.Consumer():
				rpc.Respond(&raft.RequestVoteResponse{Term: rpc.Command.(*raft.RequestVoteRequest).Term, Granted: true}, nil)
			case <-ctx.Done():
				return
			}
		}
	}()
	vote := func(from *raft.NetworkTransport, at raft.ServerAddress) error {
		var resp raft.RequestVoteResponse
		err := from.RequestVote("b", at, &raft.RequestVoteRequest{Term: 7}, &resp)
		if err == nil && resp.Term != 7 {
			err = errors.New("got another answer")
		}
		return err
	}
	if err := vote(a, atB); err != nil {
		t.Error(err)
	}
	if err := vote(c, atB); err == nil {
		t.Error("b answered c, which is no voter")
	}
	_, hostPort, err := port.SplitRaftAddress(atB)
	if err != nil {
		t.Fatal(err)
	}
	if err := vote(b, port.RaftAddress("a", hostPort)); err == nil || !strings.Contains(err.Error(), "node b answers there, not a") {
		t.Errorf("b answered in the place of a: %v", err)
	}
	if err := vote(a, raft.ServerAddress(hostPort)); err == nil || !strings.Contains(err.Error(), "is not ID@HOST:PORT") {
		t.Errorf("an address without an id: %v", err)
	}
}
