package beside

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const byName = `{"endpointSelector": {"matchLabels": {"app": "client"}}, "egress": [{"toFQDNs": [{"matchName": "www.example"}]},
	{"toEntities": ["all"], "toPorts": [{"ports": [{"port": "53", "protocol": "ANY"}], "rules": {"dns": [{"matchPattern": "*.example"}]}}]}]}`

// Rules for DNS names must work for containers on another network's bridge. The DNS server may be outside,
// another container on the bridge, or the host.
func TestNamesBehindBridge(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	client, server := h.container("client", "172.17.0.3"), h.container("server", "172.17.0.4")
	h.Echo(h.world.NS, 80, h.world.Addr)
	for ns, addr := range map[*testns.NS]netip.Addr{h.world.NS: h.world.Addr, server.NS: server.addr, h.node.NS: netip.MustParseAddr("172.17.0.1")} {
		h.ServeDNS(ns, addr, testdns.HasAddress(h.world.Addr))
	}
	h.start()
	h.adopt(client)
	h.policy("client", byName)
	h.reaches("an address that nobody has asked for", client.NS, h.world.Addr, false)
	for where, at := range map[string]netip.Addr{"outside": h.world.Addr, "a container of the bridge": server.addr, "the host": netip.MustParseAddr("172.17.0.1")} {
		for _, network := range []string{"udp", "tcp"} {
			h.Eventually("a server "+where+", over "+network, func(context.Context) error {
				answer, err := testdns.Ask(client.NS, network, at, "www.example.")
				if err == nil && (answer.Rcode != dns.RcodeSuccess || len(answer.Answer) != 1) {
					err = fmt.Errorf("answer %s", answer)
				}
				return err
			})
			if answer, err := testdns.Ask(client.NS, network, at, "www.other."); err != nil || answer.Rcode != dns.RcodeRefused {
				t.Errorf("a name that is not allowed, %s over %s: %v, %v", where, network, answer, err)
			}
		}
	}
	h.reaches("an address of a name that is allowed", client.NS, h.world.Addr, true)

	// The proxy sends its questions from the container's address, which the host must translate. The kernel
	// would not do that if it took the question for a reply in a connection that an answer had opened.
	err := h.node.NS.Do(func() error {
		tracked, err := netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
		for _, c := range tracked {
			if c.Forward.DstIP.Equal(client.addr.AsSlice()) && c.Forward.SrcPort == 53 {
				err = errors.Join(err, fmt.Errorf("an answer counts as a connection: %s", c))
			}
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// HTTP rules must also work on another network's bridge, for clients and for servers. No request may fail
// when a container is released, or when varve is removed.
func TestRequestsBehindBridge(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	web, client := h.container("web", "172.17.0.2"), h.container("client", "172.17.0.3")
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(20 * time.Millisecond) // so that at any moment a request is still without its response
		fmt.Fprint(w, r.RemoteAddr)
	})}
	l := h.Listen(web.NS, "tcp", "172.17.0.2:8080")
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	h.start()
	h.adopt(web)
	h.adopt(client)
	const rule = `"toPorts": [{"ports": [{"port": "8080", "protocol": "TCP"}], "rules": {"http": [{"path": "/allowed"}]}}]`
	for _, name := range []string{"web", "client"} {
		h.policy("http", map[string]string{
			"web":    `{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "client"}}], ` + rule + `}]}`,
			"client": `{"endpointSelector": {"matchLabels": {"app": "client"}}, "egress": [{"toEndpoints": [{"matchLabels": {"app": "web"}}], ` + rule + `}]}`,
		}[name])
		for path, want := range map[string]int{"/allowed": http.StatusOK, "/other": http.StatusForbidden} {
			h.Eventually("rules at "+name+": "+path, func(context.Context) error {
				got, from, err := get(client.NS, "http://172.17.0.2:8080"+path)
				if err == nil && got != want {
					err = fmt.Errorf("status %d, want %d", got, want)
				}
				if err == nil && got == http.StatusOK && !strings.HasPrefix(from, "172.17.0.3:") {
					err = fmt.Errorf("the server sees %q", from)
				}
				return err
			})
		}
		stop := h.ask(client.NS, "http://172.17.0.2:8080/allowed")
		if name == "web" {
			h.Varve(h.node, "endpoint", "release", name)
			stop()
			h.adopt(web)
			continue
		}
		h.cleanup()
		stop()
	}
}

// ask makes clients send requests over open connections until stop is called.
func (h *host) ask(from *testns.NS, url string) (stop func()) {
	transport := &http.Transport{MaxIdleConnsPerHost: 4, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		return from.DialTCP(ctx, netip.MustParseAddrPort(addr))
	}}
	var wg sync.WaitGroup
	var answered atomic.Int64
	ended := make(chan struct{})
	for range 4 {
		wg.Go(func() {
			for client := (http.Client{Transport: transport, Timeout: patience}); ; answered.Add(1) {
				select {
				case <-ended:
					return
				default:
				}
				r, err := client.Get(url)
				if err == nil {
					_, err = io.Copy(io.Discard, r.Body)
					err = errors.Join(err, r.Body.Close())
				}
				if err != nil || r.StatusCode != http.StatusOK {
					h.Errorf("after %d requests: %v, %v", answered.Load(), r, err)
					return
				}
			}
		})
	}
	more := func() {
		seen := answered.Load()
		h.Eventually("more answers", func(context.Context) error {
			if answered.Load() < seen+20 && !h.Failed() {
				return errors.New("there are none")
			}
			return nil
		})
	}
	more()
	return func() {
		more()
		close(ended)
		wg.Wait()
		transport.CloseIdleConnections()
	}
}

func get(from *testns.NS, url string) (status int, body string, err error) {
	c := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		return from.DialTCP(ctx, netip.MustParseAddrPort(addr))
	}}}
	r, err := c.Get(url)
	if err != nil {
		return 0, "", err
	}
	b, err := io.ReadAll(r.Body)
	return r.StatusCode, string(b), errors.Join(err, r.Body.Close())
}
