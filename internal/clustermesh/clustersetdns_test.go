package clustermesh

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/varve-net/varve/fsm"
)

// Clients that hold all connections open cannot block new ones.
func TestClustersetClients(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	d := &clustersetDNS{address: "127.0.0.1:0", view: fsm.New("test").View}
	err := errors.New("no try")
	for try := 0; err != nil; try++ { // the port chosen for UDP may be in use for TCP
		if err = d.Start(ctx); err != nil && try == 100 {
			t.Fatal(err)
		}
	}
	ended := make(chan struct{})
	go func() { _ = d.Run(ctx); close(ended) }()
	t.Cleanup(func() { cancel(); <-ended })
	query, err := (&dnsmessage.Message{Questions: []dnsmessage.Question{{
		Name: dnsmessage.MustNewName("web.default.svc.clusterset.local."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET,
	}}}).Pack()
	if err != nil {
		t.Fatal(err)
	}
	connect := func(from byte) net.Conn {
		t.Helper()
		c, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, from)}}).DialContext(ctx, "tcp", d.tcp.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	for i := range clustersetStreams {
		connect(byte(1 + i%16))
	}
	c := connect(100)
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	if _, err := c.Write(append([]byte{0, byte(len(query))}, query...)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, make([]byte, 2+len(query))); err != nil {
		t.Errorf("a client is not answered while others hold all connections: %v", err)
	}
}
