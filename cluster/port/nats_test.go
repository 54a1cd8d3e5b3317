package port_test

import (
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/internal/x/greeting"
)

// delayed returns the address of a proxy that passes a client's bytes on only after the port has sent its greeting.
func delayed(t *testing.T, address string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		client, err := l.Accept()
		if err != nil {
			return
		}
		defer client.Close()
		server, err := net.Dial("tcp", address)
		if err != nil {
			return
		}
		io.CopyN(client, server, int64(len(greeting.Line)))
		go func() {
			defer server.Close()
			io.Copy(server, client)
		}()
		io.Copy(client, server)
	}()
	return l.Addr().String()
}

func TestLateHandshakeOfANodeSucceeds(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	a, b := s.node("a"), s.node("b")
	go echo(b.Listener(port.Log))
	c, err := a.Dial(t.Context(), delayed(t, b.Addr().String()), port.Log, "b")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := says(c, "hello"); err != nil {
		t.Error(err)
	}
}

// A worker has closed the listener for the protocol of nodes.
func TestReaderIsGreetedAtAWorker(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	worker := s.node("worker")
	worker.Listener(port.Log).Close()
	go echo(worker.Listener(port.NATS))
	tcp, err := net.Dial("tcp", worker.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	config := s.credentials("reader").Client("worker")
	config.NextProtos = []string{port.Log}
	c := tls.Client(greeting.Skip(tcp), config)
	defer c.Close()
	var got strings.Builder
	if _, err := io.CopyN(&got, c, int64(len(greeting.Line))); err != nil || got.String() != greeting.Line {
		t.Fatalf("got %q, %v", got.String(), err)
	}
	if err := says(c, "hello"); err != nil {
		t.Error(err)
	}
}

// An HTTP client may name no protocol, and may connect long before its first request.
func TestSilentClientWithoutALPNReachesTheAPI(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	node := s.node("node")
	go echo(node.Listener(port.API))
	config := s.credentials("reader").Client("node")
	config.NextProtos = nil
	c, err := tls.Dial("tcp", node.Addr().String(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	time.Sleep(2 * greeting.Delay)
	if err := says(c, "hello"); err != nil {
		t.Error(err)
	}
}
