package releases

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/model/pins"
	conntrack "github.com/varve-net/varve/internal/model/record"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/timing"
)

// connectionMaps are the maps that the later release of this test has changed.
var connectionMaps = []string{pins.OfMap("ct4"), pins.OfMap("ct6"), pins.OfMap("nat"), "overflow", "origins"}

const webPolicy = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: web, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: web}}
  ingress: [{fromEndpoints: [{matchLabels: {app: friend}}]}, {fromEntities: [world]}]
`

// An agent takes over from a later release that has changed maps as ADR 124 says. That release's proxy still runs.
func TestPinsOfALaterRelease(t *testing.T) {
	t.Parallel()
	t.Run(fifthRelease, func(t *testing.T) {
		takeOverChangedPins(t, testbin.Release(t, fifthRelease))
	})
	t.Run("today", func(t *testing.T) {
		r := takeOverChangedPins(t, today)
		left, err := filepath.Glob(r.pin("maps/*_later"))
		r.Must(err)
		if len(left) > 0 {
			t.Fatalf("maps of the later release are still pinned: %v", left)
		}
		r.Eventually("pins.json without the later maps", func(context.Context) error {
			text, err := os.ReadFile(r.pinRecord())
			if strings.Contains(string(text), "_later") {
				return fmt.Errorf("it has %s", text)
			}
			return err
		})
	})
}

func takeOverChangedPins(t *testing.T, binary string) *resolver {
	r, proxy := newResolver(t, binary, "external")
	r.start(r.node, today, "--dns-proxy=external")
	proxy.Stop()
	r.startProxy(today)
	web := r.run(r.node, "web")
	friend := r.run(r.node, "friend")
	stranger := r.run(r.node, "stranger")
	r.apply(r.node, "service", nodePortService)
	r.apply(r.node, "policy", webPolicy)
	open, err := friend.DialTCP(t.Context(), port80(web.IPv4))
	r.Must(err)
	defer open.Close()
	r.Must(testns.RoundTrip(open, "before", patience))
	stopAllowed := r.sendDatagrams(friend, web, 5000)
	stopDenied := r.sendDatagrams(stranger, web, 5001)

	r.node.Agent.Stop()
	r.renameMaps(connectionMaps)
	r.start(r.node, binary, "--dns-proxy=external")

	r.Must(testns.RoundTrip(open, "after", patience)) // it has no NAT, and the client sends first
	r.reaches(friend, port80(web.IPv6))
	r.reaches(friend, netip.MustParseAddrPort("10.96.0.10:80"))
	r.reaches(&testcluster.Container{NS: r.server.NS}, netip.AddrPortFrom(r.node.Addr, 30080))
	r.blocked(stranger, port80(web.IPv4))
	r.resolve("after.good.test")
	r.logged("after.good.test")
	r.healthy()
	sent, received := stopAllowed()
	if received != sent {
		t.Errorf("%d of %d allowed datagrams have arrived", received, sent)
	}
	sent, received = stopDenied()
	if received > 0 || sent == 0 {
		t.Errorf("%d of %d denied datagrams have arrived", received, sent)
	}

	r.apply(r.node, "policy", strings.Replace(webPolicy, "friend", "stranger", 1))
	r.reaches(stranger, port80(web.IPv4))
	if testns.RoundTrip(open, "revoked", silence) == nil {
		t.Error("a connection continues although a new policy denies it")
	}
	return r
}

func (r *resolver) pin(name string) string { return filepath.Join(r.node.Dir, "bpf", "v1", name) }

func (r *resolver) pinRecord() string { return filepath.Join(r.node.State(), "pins.json") }

// renameMaps leaves what a later release would: the running programs use maps with unknown names, and the old names are gone.
func (r *resolver) renameMaps(names []string) {
	r.Helper()
	text, err := os.ReadFile(r.pinRecord())
	r.Must(err)
	var place pins.Place
	r.Must(json.Unmarshal(text, &place))
	ids, err := pins.Read(r.pinRecord(), place)
	r.Must(err)
	for _, name := range names {
		old := "maps/" + name
		r.Must(os.Rename(r.pin(old), r.pin(old+"_later")))
		ids[old+"_later"] = ids[old]
		delete(ids, old)
	}
	r.Must(pins.Write(r.pinRecord(), place, ids))
}

// sendDatagrams sends over IPv4 and IPv6 each millisecond. It counts at the receiver, so a dropped reply hides nothing.
func (w *mixedCluster) sendDatagrams(from, to *testcluster.Container, port uint16) (stop func() (sent, received int)) {
	w.Helper()
	var sender, receiver *net.UDPConn
	w.Must(from.Do(func() (err error) {
		sender, err = net.ListenUDP("udp", nil)
		return err
	}))
	w.Cleanup(func() { sender.Close() })
	w.Must(to.Do(func() (err error) {
		receiver, err = net.ListenUDP("udp", &net.UDPAddr{Port: int(port)})
		return err
	}))
	w.Cleanup(func() { receiver.Close() })

	var sent, received int
	receive := func(wait time.Duration) {
		for received < sent && receiver.SetReadDeadline(time.Now().Add(wait)) == nil {
			if _, err := receiver.Read(make([]byte, 1)); err != nil {
				return
			}
			received++
		}
	}
	ctx, cancel := context.WithCancel(w.Context())
	var sending sync.WaitGroup
	sending.Go(func() {
		for range timing.Every(ctx, time.Millisecond) {
			for _, addr := range []netip.Addr{to.IPv4, to.IPv6} {
				if _, err := sender.WriteToUDPAddrPort([]byte{0}, netip.AddrPortFrom(addr, port)); err == nil {
					sent++
				}
			}
			receive(time.Millisecond)
		}
	})
	return func() (int, int) {
		cancel()
		sending.Wait()
		receive(silence)
		return sent, received
	}
}

// An external proxy of the last release finds its maps, with today's flows, until it cannot come back any more.
func TestMapsForAnOldProxy(t *testing.T) {
	t.Parallel()
	older := testbin.Release(t, fifthRelease)
	r, proxy := newResolver(t, older, "external")
	r.start(r.node, today, "--dns-proxy=external")
	proxy.Stop()
	r.node.Agent.Stop()
	r.Must(os.Remove(r.pin("maps/ct4"))) // as after a boot
	r.start(r.node, today, "--dns-proxy=external")
	open, err := r.client.DialTCP(t.Context(), port80(site))
	r.Must(err)
	defer open.Close()
	flow, _ := conntrack.KeyOf(netip.MustParseAddrPort(open.LocalAddr().String()), port80(site), unix.IPPROTO_TCP)
	r.Eventually("the flow in the old map", func(context.Context) error {
		old, err := ebpf.LoadPinnedMap(r.pin("maps/ct4"), nil)
		if err != nil {
			return err
		}
		defer old.Close()
		return old.Lookup(flow.Bytes(), new(conntrack.Head))
	})
	proxy = r.startProxy(older)
	r.resolve("again.good.test")

	proxy.Stop()
	r.startProxy(today)
	r.VarveLine(r.node, "cluster upgrade finish")
	r.Eventually("the end of the old map", func(context.Context) error {
		if _, err := os.Stat(r.pin("maps/ct4")); !errors.Is(err, fs.ErrNotExist) {
			return errors.Join(err, errors.New("it is still pinned"))
		}
		return nil
	})
}
