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
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/internal/x/version"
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
	t.Run(version.LastRelease(), func(t *testing.T) {
		takeOverChangedPins(t, testbin.Release(t, version.LastRelease()))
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
	stopAllowed := r.sendDatagrams(friend, web)
	stopDenied := r.sendDatagrams(stranger, web)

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
func (w *mixedCluster) sendDatagrams(from, to *testcluster.Container) (stop func() (sent, received int)) {
	w.Helper()
	var sender, receiver *net.UDPConn
	w.Must(from.Do(func() (err error) {
		sender, err = net.ListenUDP("udp", nil)
		return err
	}))
	w.Cleanup(func() { sender.Close() })
	w.Must(to.Do(func() (err error) {
		receiver, err = net.ListenUDP("udp", nil)
		return err
	}))
	w.Cleanup(func() { receiver.Close() })

	port := uint16(receiver.LocalAddr().(*net.UDPAddr).Port)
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

// restartWarning is in the log of an agent that restarts the datapath.
const restartWarning = "so the datapath restarts: open connections may be reset"

// shop is a node with a server, a client that policy allows, and one that it denies.
type shop struct {
	*mixedCluster
	node                  *testcluster.Machine
	web, friend, stranger *testcluster.Container
}

func newShop(t *testing.T, release string) *shop {
	s := &shop{mixedCluster: newMixedCluster(t)}
	s.node = s.AddMachine("n1")
	s.start(s.node, testbin.Release(t, release))
	s.web = s.run(s.node, "web")
	s.friend = s.run(s.node, "friend")
	s.stranger = s.run(s.node, "stranger")
	s.apply(s.node, "policy", webPolicy)
	s.reaches(s.friend, port80(s.web.IPv4))
	s.blocked(s.stranger, port80(s.web.IPv4))
	return s
}

// upgrade starts today's agent while the stranger sends. No denied datagram may arrive, and all must work afterwards.
// Doctor and agent must announce a restart of the datapath if, and only if, one is wanted.
func (s *shop) upgrade(wantRestart bool) {
	s.Helper()
	s.wantDoctorWarning(wantRestart)
	stopDenied := s.sendDatagrams(s.stranger, s.web)
	s.start(s.node, today)
	said := s.node.Agent.Log()
	beforeTakeOver, _, _ := strings.Cut(said, "datapath loaded")
	if strings.Contains(beforeTakeOver, restartWarning) != wantRestart || beforeTakeOver == said {
		s.Errorf("want a warning before the programs are replaced: %t; the agent says:\n%s", wantRestart, said)
	}
	s.reaches(s.friend, port80(s.web.IPv4))
	s.reaches(s.friend, port80(s.web.IPv6))
	s.Eventually("a good status", func(ctx context.Context) error {
		_, err := s.node.Varve(ctx, "status", "--verify")
		return err
	})
	sent, received := stopDenied()
	if received > 0 || sent == 0 {
		s.Errorf("%d of %d denied datagrams have arrived", received, sent)
	}
	s.wantDoctorWarning(false)
	for _, name := range []string{"ct4", "ct6", "ct4_overflow", "nat", "nat_assured"} {
		if _, err := os.Stat(pins.MapPath(s.pinDir(), name)); !errors.Is(err, fs.ErrNotExist) {
			s.Errorf("the old map %s is still pinned: %v", name, err)
		}
	}
}

func (s *shop) pinDir() string { return filepath.Join(s.node.Dir, "bpf") }

// wantDoctorWarning runs today's `varve doctor`, whichever agent runs.
func (s *shop) wantDoctorWarning(want bool) {
	s.Helper()
	command := s.node.NS.Command(s.Context(), today, "doctor", "-o", "json",
		"--socket", s.node.Socket(), "--state-dir", s.node.State(), "--bpf-root", s.pinDir())
	out, exit := command.Output() // it fails if another check finds a fault on this machine
	var report doctor.Report
	if err := json.Unmarshal(out, &report); err != nil {
		s.Fatalf("doctor: %v, %v: %s", exit, err, out)
	}
	warns := slices.ContainsFunc(report.Findings, func(f doctor.Finding) bool {
		return f.Check == "upgrade" && strings.Contains(f.Remedy, version.LastRelease())
	})
	if warns != want {
		s.Errorf("want a warning of the doctor: %t; it says %s", want, out)
	}
}

// conntrackID returns the kernel's id of today's map ct4.
func (s *shop) conntrackID() uint32 {
	s.Helper()
	id, err := pins.MapID(s.pinDir(), pins.OfMap("ct4"))
	s.Must(err)
	return id
}

// Today's agent and the last release take over from each other without a gap.
func TestPinsOfTheLastRelease(t *testing.T) {
	t.Parallel()
	s := newShop(t, version.LastRelease())
	conntrack := s.conntrackID()
	stopAllowed := s.sendDatagrams(s.friend, s.web)
	s.upgrade(false)
	s.start(s.node, testbin.Release(t, version.LastRelease()))
	s.upgrade(false)
	sent, received := stopAllowed()
	if received != sent || sent == 0 {
		t.Errorf("%d of %d allowed datagrams have arrived", received, sent)
	}
	if s.conntrackID() != conntrack {
		t.Error("conntrack was replaced")
	}
}

// A larger step restarts the datapath, unless the release has today's maps.
func TestPinsOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	for _, release := range earlierReleases() {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			newShop(t, release).upgrade(release != sixthRelease)
		})
	}
}

func earlierReleases() []string {
	return slices.DeleteFunc(version.Releases(), func(release string) bool { return release == version.LastRelease() })
}

// The last release keeps the maps of an earlier one for its external proxy. No program uses them.
func TestPinsThatTheLastReleaseHasKept(t *testing.T) {
	t.Parallel()
	s := newShop(t, fifthRelease)
	s.start(s.node, testbin.Release(t, version.LastRelease()), "--dns-proxy=external")
	_, err := pins.MapID(s.pinDir(), "ct4")
	s.Must(err)
	conntrack := s.conntrackID()
	s.upgrade(false)
	if s.conntrackID() != conntrack {
		t.Error("conntrack was replaced")
	}
}

// After a rollback from the last release to an earlier one, today's maps are pinned, and have stale connections.
func TestStalePinsOfTheLastRelease(t *testing.T) {
	t.Parallel()
	s := newShop(t, fifthRelease)
	s.start(s.node, testbin.Release(t, version.LastRelease()))
	s.start(s.node, testbin.Release(t, fifthRelease))
	stale := s.conntrackID()
	s.upgrade(true)
	if s.conntrackID() == stale {
		t.Error("the programs use the stale conntrack")
	}
}

// After an interrupted takeover, the programs use both maps of conntrack. The connections in today's map stay.
func TestPinsOfAnInterruptedTakeOver(t *testing.T) {
	t.Parallel()
	s := newShop(t, version.LastRelease())
	s.node.Agent.Stop()
	id, err := pins.MapID(s.pinDir(), "origins") // it stands for the earlier conntrack
	s.Must(err)
	inUse, err := ebpf.NewMapFromID(ebpf.MapID(id))
	s.Must(err)
	defer inUse.Close()
	s.Must(inUse.Pin(pins.MapPath(s.pinDir(), "ct4")))
	conntrack := s.conntrackID()
	s.upgrade(true)
	if s.conntrackID() != conntrack {
		t.Error("conntrack was replaced")
	}
}
