package cluster

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// A server sends on an idle connection that conntrack has forgotten. The client's policy drops the packets, but it is
// not the cause: it allows the connection.
func TestUntrackedReplies(t *testing.T) {
	t.Parallel()
	const lifetime, remark = 2 * time.Second, "no conntrack entry"
	args := []string{fmt.Sprint("--bpf-ct-timeout-regular-tcp=", lifetime)}
	w := found(t, args...)
	n1 := w.nodes[0]
	client, db := w.run(n1, "client"), w.run(n1, "db")
	w.policy(n1, "client", `{"endpointSelector": {"matchLabels": {"app": "client"}}, "ingress": [{}]}`)
	w.isolated(db, client)

	var conns []net.Conn
	for _, addr := range db.addrs {
		conns = append(conns, acceptedFrom(t, client, db, addr))
	}
	time.Sleep(lifetime + 2*time.Second) // the programs' clock has whole seconds
	for _, conn := range conns {
		if _, err := conn.Write([]byte("late")); err != nil {
			t.Fatal(err)
		}
		port := netip.MustParseAddrPort(conn.RemoteAddr().String()).Port()
		w.Prints(n1, fmt.Sprint("observe --verdict DROPPED --port ", port), "policy default deny")
		if got := w.explanation(db, client, port); got.Why != nil || !strings.Contains(got.Problem, remark) {
			t.Errorf("the web UI says %q, and blames %v", got.Problem, got.Why.GetFlip().GetEvent())
		}
	}
	if got := w.explanation(db, client, 80); got.Problem != "" || got.Why.GetOutcome() != "denied" {
		t.Errorf("about a denied SYN, the web UI says %v", got)
	}

	n1.Agent.Stop()
	w.Start(n1, args...)
	out, _ := w.exitOf(n1, "observe", "--verdict", "DROPPED", "--protocol", "tcp", "--since", "1h")
	for line := range strings.Lines(out) {
		if strings.Contains(line, "DROPPED") && strings.Contains(line, remark) == strings.Contains(line, ":80 TCP") {
			t.Errorf("the stored record has %s", line)
		}
	}
	if strings.Count(out, remark) < len(conns) {
		t.Errorf("the stored record lacks the replies: %s", out)
	}
}

// acceptedFrom opens a connection without keepalives, and returns the server's end.
func acceptedFrom(t *testing.T, client, server *container, addr netip.Addr) (accepted net.Conn) {
	t.Helper()
	var l net.Listener
	var dialled net.Conn
	err := server.NS.Do(func() (err error) {
		l, err = (&net.ListenConfig{KeepAlive: -1}).Listen(t.Context(), "tcp", netip.AddrPortFrom(addr, 0).String())
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	err = client.NS.Do(func() (err error) {
		dialled, err = (&net.Dialer{KeepAlive: -1, Timeout: patience}).DialContext(t.Context(), "tcp", l.Addr().String())
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dialled.Close() })
	accepted, err = l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = accepted.Close() })
	return accepted
}

// explanation waits until a TCP flow is recorded, and returns what the web UI says about it.
func (w *testCluster) explanation(from, to *container, port uint16) *varvev1.ExplainTrafficResponse {
	w.Helper()
	var got *connect.Response[varvev1.ExplainTrafficResponse]
	w.Eventually("the flow is recorded", func(ctx context.Context) (err error) {
		got, err = from.node.Client.Traffic.Explain(ctx, connect.NewRequest(&varvev1.ExplainTrafficRequest{
			From: "default/" + from.name, To: "default/" + to.name, Port: fmt.Sprint(port, "/tcp"), Seconds: 3600,
		}))
		return err
	})
	return got.Msg
}
