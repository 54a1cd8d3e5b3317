package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// Maps get another size when a setting changes, and grow by themselves when they are full. Open connections must
// go on. Afterwards, new policies must apply everywhere: also in the proxy, which keeps running.
func TestMapsGrow(t *testing.T) {
	t.Parallel()
	w := found(t, "--bpf-map-max", fmt.Sprint("ipcache=", smallRows), "--bpf-ct-max", "4096")
	n1, n2 := w.nodes[0], w.join("n2")
	a, b, far := w.run(n1, "a"), w.run(n1, "b"), w.run(n2, "far")
	w.speaks("to the other node", a.NS, far.addrs...)
	// Now replies reach a only as long as conntrack knows their connection.
	w.policy(n1, "closed", `{"endpointSelector": {"matchLabels": {"app": "a"}}, "ingress": [{}]}`)
	var open []net.Conn
	for _, to := range append(b.addrs, far.addrs...) {
		c, err := a.DialUDP(t.Context(), netip.AddrPortFrom(to, 80))
		w.Must(err)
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
	w.Must(n1.Start("--bpf-map-max", "ipcache=2"))
	<-n1.Agent.Ended
	if want := "map ipcache with 2 entries: the rows in use do not fit"; !strings.Contains(n1.Agent.Log(), want) {
		t.Errorf("the agent ends without saying %q", want)
	}
	w.Start(n1, "--bpf-ct-max", "8192", "--bpf-map-max", "fqdn=1000,events=2097152")
	if got := w.capacity(n1, "ipcache"); got != smallRows {
		t.Fatalf("without a setting, ipcache has %d entries instead of the %d that it had", got, smallRows)
	}
	for i := range smallRows / 3 { // too many for the map, but too few to let it grow again at a random time
		far = w.run(n2, fmt.Sprint("more", i))
	}
	w.equal()
	if got := w.capacity(n1, "ipcache"); got <= smallRows {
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

// The proxy of an older build would keep the old maps, and allow all requests of new containers. So no map may
// change its size while such a proxy runs.
func TestOldProxyHoldsBackGrowth(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2 := w.nodes[0], w.join("n2", smallMap...)
	stopProxy := w.restartWithOldProxy(n2)
	w.overfill(n2, n1)
	if got := w.capacity(n2, "ipcache"); got != smallRows {
		t.Errorf("ipcache has grown to %d entries", got)
	}

	n2.Agent.Stop()
	w.Must(n2.Start("--dns-proxy", "external", "--bpf-map-max", "ipcache=1000"))
	w.Eventually("a new size is refused", func(context.Context) error { return logged(n2, "a map must get another size, but the DNS proxy") })
	<-n2.Agent.Ended

	stopProxy()
	w.Start(n2, "--dns-proxy", "external")
	if got := w.capacity(n2, "ipcache"); got <= smallRows {
		t.Errorf("without the old proxy, ipcache still has %d entries", got)
	}
}

const smallRows = 24

// smallMap has the flags of an agent with a small map of addresses, and without a proxy.
var smallMap = []string{"--dns-proxy", "external", "--bpf-map-max", fmt.Sprint("ipcache=", smallRows)}

// oldProxy answers like the proxy of a build whose maps could not grow.
type oldProxy struct {
	varvev1connect.UnimplementedDNSProxyServiceHandler
}

func (oldProxy) Status(context.Context, *connect.Request[varvev1.DNSProxyStatusRequest]) (*connect.Response[varvev1.DNSProxyStatusResponse], error) {
	return connect.NewResponse(&varvev1.DNSProxyStatusResponse{Pid: 42}), nil
}

// restartWithOldProxy starts an oldProxy on a machine, and then its agent without sizes of maps, so that they may grow.
func (w *testCluster) restartWithOldProxy(m *testcluster.Machine) (stopProxy func()) {
	w.Helper()
	m.Agent.Stop()
	l, err := net.Listen("unix", filepath.Join(m.Dir, "dns.sock"))
	w.Must(err)
	_, handler := varvev1connect.NewDNSProxyServiceHandler(oldProxy{})
	proxy := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler, ReadHeaderTimeout: patience}}
	proxy.Start()
	w.Cleanup(proxy.Close)
	w.Start(m, "--dns-proxy", "external")
	return proxy.Close
}

// overfill runs containers on another machine until their addresses do not fit into the small map of m. It returns
// when the status of m says that the old proxy keeps the map from growing.
func (w *testCluster) overfill(m, other *testcluster.Machine) {
	w.Helper()
	for i := range smallRows / 2 {
		w.run(other, fmt.Sprint("more", i))
	}
	w.Eventually("the status names the proxy", func(ctx context.Context) error {
		out, _ := m.Varve(ctx, "status", "-o", "json") // fails, because checks fail
		if !strings.Contains(out, "ipcache must grow, but the DNS proxy (process 42) is too old") {
			return errors.New(out)
		}
		return nil
	})
}

// logged returns an error unless the agent of a machine has written a text to its log.
func logged(m *testcluster.Machine, want string) error {
	if !strings.Contains(m.Agent.Log(), want) {
		return fmt.Errorf("%s does not say %q", m.Name, want)
	}
	return nil
}

// capacity returns how many rows a map of a node can have.
func (w *testCluster) capacity(m *testcluster.Machine, name string) uint64 {
	w.Helper()
	s, err := m.Status(w.Context())
	w.Must(err)
	for _, table := range s.Tables {
		if table.Name == name {
			return table.Capacity
		}
	}
	w.Fatalf("the status has no map %s", name)
	return 0
}
