package apiroute

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

const (
	podHost = "api.example:443"
	server4 = "192.0.2.1:6443"
	server6 = "[2001:db8::1]:6443"
)

// fakeServer answers probes. It answers other requests with a body that never ends, like a quiet watch.
type fakeServer struct {
	status int
	delay  time.Duration
}

func healthy() *fakeServer { return &fakeServer{status: http.StatusOK} }

// fakeNetwork is in memory. An address without a server is a black hole, and so are the connections to a replaced server.
type fakeNetwork struct {
	t       *testing.T
	servers sync.Map
}

func (n *fakeNetwork) dial(ctx context.Context, _, address string) (net.Conn, error) {
	server, ok := n.servers.Load(address)
	if !ok {
		ctx, cancel := context.WithCancel(ctx)
		defer context.AfterFunc(n.t.Context(), cancel)()
		<-ctx.Done()
		return nil, ctx.Err()
	}
	near, far := net.Pipe()
	context.AfterFunc(n.t.Context(), func() { far.Close() })
	go n.serve(far, address, server.(*fakeServer))
	return near, nil
}

func (n *fakeNetwork) serve(c net.Conn, address string, s *fakeServer) {
	const slice = `{"endpoints": [{"addresses": ["2001:db8::1"]}], "ports": [{"port": 6443}]}`
	//testwait:other the pause is the delay of the server
	for in := bufio.NewReader(c); ; {
		request, err := http.ReadRequest(in)
		now, _ := n.servers.Load(address)
		if err != nil || now != s || !timing.Sleep(n.t.Context(), s.delay) {
			return
		}
		fmt.Fprintf(c, "HTTP/1.1 %d Status\r\nContent-Length: %d\r\n\r\n", s.status, len(slice))
		if request.URL.Path == probePath {
			io.WriteString(c, slice)
		}
	}
}

func (n *fakeNetwork) router() *Router {
	return New(Config{Host: podHost, Dial: n.dial, Transport: func(_ string, dial DialFunc) (http.RoundTripper, error) {
		return &http.Transport{DialTLSContext: dial}, nil
	}})
}

// run starts the probes, and lets some pass.
func run(t *testing.T, r *Router, known ...netip.AddrPort) {
	go r.Run(t.Context(), func() []netip.AddrPort { return known }, slog.New(slog.DiscardHandler))
	time.Sleep(2 * probeEvery)
	synctest.Wait()
}

// inNetwork runs a test with a fake clock, and with a server at podHost.
func inNetwork(t *testing.T, test func(*testing.T, *fakeNetwork, *Router)) {
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNetwork{t: t}
		n.servers.Store(podHost, healthy())
		t.Cleanup(func() { time.Sleep(searchTimeout + time.Second) })
		test(t, n, n.router())
	})
}

// wantWatchAt starts a watch. The channel gets a value when the watch ends.
func wantWatchAt(t *testing.T, r *Router, host string) <-chan error {
	t.Helper()
	ended := make(chan error, 1)
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+podHost+"/watch", nil)
	response, err := r.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	if response.Request.URL.Host != host {
		t.Fatalf("the request went to %s, want %s", response.Request.URL.Host, host)
	}
	go func() {
		_, err := io.Copy(io.Discard, response.Body)
		ended <- err
	}()
	return ended
}

func TestWatchFollowsAMove(t *testing.T) {
	for name, to := range map[string]string{"seen address": server6, "address in the log": server4, "same name": podHost} {
		t.Run(name, func(t *testing.T) {
			inNetwork(t, func(t *testing.T, n *fakeNetwork, r *Router) {
				ended := wantWatchAt(t, r, podHost)
				run(t, r, netip.MustParseAddrPort(server4))
				n.servers.Clear()
				n.servers.Store(to, healthy())
				time.Sleep(16 * time.Second)
				if len(ended) == 0 {
					t.Fatal("the dead watch continues")
				}
				wantWatchAt(t, r, to)
			})
		})
	}
}

func TestSilentAndFailingURLsAreSkipped(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *fakeNetwork, r *Router) {
		n.servers.Store(server4, &fakeServer{status: http.StatusInternalServerError})
		n.servers.Store(server6, healthy())
		r.Prefer([]string{"silent.example:443", server4, server6})
		wantWatchAt(t, r, server6)
	})
}

func TestSlowRequestStartsASearch(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *fakeNetwork, r *Router) {
		wantWatchAt(t, r, podHost)
		n.servers.Clear()
		n.servers.Store(server6, healthy())
		client := http.Client{Transport: r, Timeout: 5 * time.Second} // as for a Lease
		if response, err := client.Get("https://" + podHost); err == nil {
			response.Body.Close()
			t.Fatal("a black hole has answered")
		}
		wantWatchAt(t, r, server6)
	})
}

func TestSlowServerKeepsItsWatches(t *testing.T) {
	for _, delay := range []time.Duration{2 * patience, 2 * searchTimeout} {
		inNetwork(t, func(t *testing.T, n *fakeNetwork, r *Router) {
			n.servers.Store(podHost, &fakeServer{status: http.StatusOK, delay: delay})
			ended := wantWatchAt(t, r, podHost)
			run(t, r)
			if len(ended) > 0 {
				t.Errorf("delay %s: the watch has ended: %v", delay, <-ended)
			}
		})
	}
}

func TestSeenAddressesSurviveARestart(t *testing.T) {
	dir := t.TempDir()
	inNetwork(t, func(t *testing.T, _ *fakeNetwork, r *Router) {
		r.Remember(dir)
		run(t, r)
	})
	inNetwork(t, func(t *testing.T, n *fakeNetwork, r *Router) {
		n.servers.Clear()
		n.servers.Store(server6, healthy())
		r.Remember(dir)
		wantWatchAt(t, r, server6)
	})
}

func TestCheckFailsWhileNoAddressAnswers(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *fakeNetwork, r *Router) {
		run(t, r)
		n.servers.Clear()
		time.Sleep(probeEvery + lostAfter)
		_, err := r.Check(t.Context())
		if !strings.Contains(fmt.Sprint(err), server6+": no answer; "+podHost+": no answer") {
			t.Errorf("got %v, want an error with both addresses", err)
		}
		n.servers.Store(server6, healthy())
		time.Sleep(20 * time.Second)
		text, err := r.Check(t.Context())
		if err != nil || !strings.HasSuffix(text, server6) {
			t.Errorf("got %q, %v; want the new address", text, err)
		}
	})
}

func TestKubeProxyKnowsANewAddress(t *testing.T) {
	const clusterIP = "10.96.0.1:443"
	inNetwork(t, func(t *testing.T, n *fakeNetwork, r *Router) {
		r.config.Host = clusterIP
		r.config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if ctx.Value(untranslatedKey{}) == true && address == clusterIP {
				address = podHost
			}
			return n.dial(ctx, network, address)
		}
		wantWatchAt(t, r, clusterIP)
	})
}
