package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testcluster"
	"github.com/varve-net/varve/internal/testns"
)

// Maps get another size when a setting changes, and grow by themselves when they are full. Open connections must
// go on. Afterwards, new policies must apply everywhere: also in the proxy, which keeps running.
func TestMapsGrow(t *testing.T) {
	const small = 24
	w := found(t, "--bpf-map-max", fmt.Sprint("ipcache=", small), "--bpf-ct-max", "4096")
	n1, n2 := w.nodes[0], w.join("n2")
	a, b, far := w.run(n1, "a"), w.run(n1, "b"), w.run(n2, "far")
	w.speaks("to the other node", a.NS, far.addrs...)
	// Now replies reach a only as long as conntrack knows their connection.
	w.policy(n1, "closed", `{"endpointSelector": {"matchLabels": {"app": "a"}}, "ingress": [{}]}`)
	var open []net.Conn
	for _, to := range append(b.addrs, far.addrs...) {
		c, err := a.DialUDP(t.Context(), netip.AddrPortFrom(to, 80))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		open = append(open, c)
	}
	exchange := func() (err error) {
		for _, c := range open {
			err = errors.Join(err, testns.RoundTrip(c, "x", patience))
		}
		return err
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	lost := make(chan error, 1)
	go func() {
		err := exchange()
		for err == nil && ctx.Err() == nil {
			err = exchange()
		}
		lost <- err
	}()

	n1.Agent.Stop()
	if err := n1.Start("--bpf-map-max", "ipcache=2"); err != nil {
		t.Fatal(err)
	}
	<-n1.Agent.Ended
	if want := "map ipcache with 2 entries: the rows in use do not fit"; !strings.Contains(n1.Agent.Log(), want) {
		t.Errorf("the agent ends without saying %q", want)
	}
	w.start(n1, "--bpf-ct-max", "8192", "--bpf-map-max", "fqdn=1000,events=2097152")
	if got := w.capacity(n1, "ipcache"); got != small {
		t.Fatalf("without a setting, ipcache has %d entries instead of the %d that it had", got, small)
	}
	for i := range small / 3 { // too many for the map, but too few to let it grow again at a random time
		far = w.run(n2, fmt.Sprint("more", i))
	}
	w.equal()
	if got := w.capacity(n1, "ipcache"); got <= small {
		t.Errorf("ipcache still has %d entries", got)
	}
	stop()
	if err := <-lost; err != nil {
		t.Errorf("a datagram was lost: %v", err)
	}

	api := w.run(n1, "api")
	w.serveHTTP(api)
	w.policy(n1, "requests", `{"endpointSelector": {"matchLabels": {"app": "api"}}, "ingress": `+onlyPublic+`}`)
	w.reachesOnlyPublic("a new container of this node", b, api)
	w.reachesOnlyPublic("the same from another node", far, api)
	if err := refused(far.NS, a.addrs...); err != nil {
		t.Error(err)
	}
	w.verified()
}

// capacity returns how many rows a map of a node can have.
func (w *testCluster) capacity(m *testcluster.Machine, name string) uint64 {
	w.Helper()
	s, err := m.Client.Agent.Status(w.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		w.Fatal(err)
	}
	for _, table := range s.Msg.Tables {
		if table.Name == name {
			return table.Capacity
		}
	}
	w.Fatalf("the status has no map %s", name)
	return 0
}
