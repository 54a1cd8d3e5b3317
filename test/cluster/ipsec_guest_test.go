//go:build guest

package cluster

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/timing"
)

func init() { settings = "" }

// secret is what containers and nodes send each other.
const secret = "what nobody in the network may read"

// lost is when an answer that has not come counts as lost. Nothing is sent twice, so it does not come
// later either; a busy machine only seems to lose some if that is too short.
const lost = time.Minute

// Keys of IPsec, by their ids.
var fileKeys = []string{1: strings.Repeat("5ec4e7a1", 5), 2: strings.Repeat("d0c5ab1e", 5)}

// keyFile gives a node a key file with a line for each of some ids.
func (w *testCluster) keyFile(m *testcluster.Machine, ids ...int) (flags []string) {
	w.Helper()
	text := ""
	for _, id := range ids {
		text += fmt.Sprintf("%d rfc4106(gcm(aes)) %s 128\n", id, fileKeys[id])
	}
	return w.keyText(m, text)
}

// keyText changes the key file as Kubernetes does where a Secret is mounted: by moving a link on the way
// to it.
func (w *testCluster) keyText(m *testcluster.Machine, text string) (flags []string) {
	w.Helper()
	version, err := os.MkdirTemp(m.Dir, "secret-")
	w.Must(err)
	data := filepath.Join(m.Dir, "secret")
	w.Must(os.WriteFile(filepath.Join(version, "keys"), []byte(text), 0o400), os.Symlink(version, data+".new"), os.Rename(data+".new", data))
	return []string{"--enable-ipsec", "--ipsec-key-file", filepath.Join(data, "keys"), "--dns-proxy=off", "--flow-store-max-bytes=0"} // emulated machines are slow
}

// loadEvery is how often an exchange of each kind begins. Without a pause, an emulated machine has hardly
// time for its agents.
const loadEvery = 50 * time.Millisecond

// load has a container or node exchange packets of each kind with some addresses until stop, which
// tells how many came back. Each must.
func (w *testCluster) load(from *testns.NS, addrs ...netip.Addr) (stop func() int64) {
	w.Helper()
	ctx, cancel := context.WithCancel(w.Context())
	var back atomic.Int64
	var all sync.WaitGroup
	w.Cleanup(func() { cancel(); all.Wait() })
	for _, a := range addrs {
		at := netip.AddrPortFrom(a, 80)
		tcp, err := from.DialTCP(ctx, at)
		w.Must(err)
		udp, err := from.DialUDP(ctx, at)
		w.Must(err)
		w.Cleanup(func() { _, _ = tcp.Close(), udp.Close() })
		for kind, exchange := range map[string]func() error{
			"TCP":  func() error { return testns.RoundTrip(tcp, strings.Repeat(secret, 200), lost) }, // of several packets
			"UDP":  func() error { return burst(udp) },
			"ping": func() error { return from.Ping(a, lost) },
		} {
			all.Go(func() {
				for pace := time.NewTicker(loadEvery); ctx.Err() == nil; <-pace.C {
					if err := exchange(); errors.Is(err, net.ErrClosed) {
						return // the test has failed
					} else if err != nil {
						w.Errorf("%s from %s to %s, after %d exchanges of all kinds: %v", kind, from.Name(), a, back.Load(), err)
						return
					}
					back.Add(1)
				}
			})
		}
	}
	return func() int64 {
		cancel()
		all.Wait()
		return back.Load()
	}
}

// burst sends some datagrams at once, and waits until each has come back.
func burst(c net.Conn) error {
	missing := map[string]bool{}
	for i := range 8 {
		text := fmt.Sprint(secret, i)
		missing[text] = true
		if _, err := io.WriteString(c, text); err != nil {
			return err
		}
	}
	if err := c.SetReadDeadline(time.Now().Add(lost)); err != nil {
		return err
	}
	for got := make([]byte, 2*len(secret)); len(missing) > 0; {
		n, err := c.Read(got)
		if err != nil {
			return fmt.Errorf("%d datagrams of a burst: %w", len(missing), err)
		}
		delete(missing, string(got[:n]))
	}
	return nil
}

// dropped is what the kernel counts as dropped by IPsec. If a test fails, the log has the counters
// that tell a full buffer from a lost packet.
func (w *testCluster) droppedByIPsec() (out string) {
	w.Helper()
	for _, m := range w.nodes {
		text := w.Exec(m.NS, "cat", "/proc/net/xfrm_stat")
		for line := range strings.Lines(text) {
			if words := strings.Fields(line); len(words) == 2 && words[1] != "0" {
				out += fmt.Sprintf("%s: %s %s\n", m.Name, words[0], words[1])
			}
		}
	}
	return out
}

func (w *testCluster) explainLosses(spaces ...*testns.NS) {
	w.Cleanup(func() {
		if !w.Failed() {
			return
		}
		for _, ns := range spaces {
			text, _ := ns.Output(context.Background(), "cat", "/proc/net/snmp", "/proc/net/snmp6", "/proc/net/xfrm_stat", "/proc/net/softnet_stat")
			w.Logf("%s:\n%s", ns.Name(), regexp.MustCompile(`(?m)^\S+\s+0\n`).ReplaceAllString(text, ""))
		}
	})
}

// eavesdrop listens at the cable of a machine.
func (w *testCluster) eavesdrop(m *testcluster.Machine) *testcluster.Eavesdropper {
	w.Helper()
	e, stop, err := m.Eavesdrop(secret)
	w.Must(err)
	w.Cleanup(func() {
		if err := stop(); err != nil {
			w.Error(err)
		}
	})
	return e
}

// open tells whether nodes may send a packet as it is though they encrypt all: TLS, and what finds
// neighbours.
func open(protocol byte, data []byte) bool {
	switch protocol {
	case unix.IPPROTO_TCP:
		ports := []string{fmt.Sprint(int(data[0])<<8 + int(data[1])), fmt.Sprint(int(data[2])<<8 + int(data[3]))}
		return slices.Contains(ports, trust.Port)
	case unix.IPPROTO_ICMPV6:
		return data[0] >= 133 && data[0] <= 137
	}
	return protocol == unix.IPPROTO_HOPOPTS // says who listens to neighbours' multicast
}

func anything(byte, []byte) bool { return true }

// newKeys does something after which both of two nodes are to send with other keys.
func (w *testCluster) newKeys(e *testcluster.Eavesdropper, what string, do func()) {
	w.Helper()
	before, began := e.Associations(), time.Now()
	do()
	w.Eventually(what, func(context.Context) error { return e.NewKeys(before) })
	w.Logf("%s: both nodes send with new keys after %s", what, time.Since(began).Round(time.Millisecond))
}

// aeads are the keys that the kernel of a node has, by SPI.
func (w *testCluster) aeads(m *testcluster.Machine) map[string]string {
	w.Helper()
	text := w.Exec(m.NS, "ip", "xfrm", "state")
	out := map[string]string{}
	for _, x := range regexp.MustCompile(`(?s)spi (0x\w+) .*?aead \S+ (0x\w+) `).FindAllStringSubmatch(text, -1) {
		out[x[1]] = x[2]
	}
	return out
}

// Two agents encrypt what their containers send each other, also after a change of keys, and policy holds. This
// test is short enough to run before every merge.
func TestIPsecBriefly(t *testing.T) {
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	e := w.eavesdrop(n1)
	w.Start(n1, w.keyFile(n1, 1)...)
	w.Start(n2, append(w.invitation(), w.keyFile(n2, 1)...)...)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.explainLosses(a.NS, b.NS, n1.NS, n2.NS)
	w.speaks("a to b", a.NS, b.addrs...)
	w.Eventually("encryption", func(context.Context) error { return e.NewKeys(nil) })
	e.Forbid(anything)

	stop := w.load(a.NS, b.addrs...)
	w.newKeys(e, "a rotation", func() { w.Varve(n1, "encrypt", "rotate") })
	if stop() == 0 {
		t.Error("no packet came back during the rotation")
	}
	w.policy(n1, "nobody", `{"endpointSelector": {"matchLabels": {"app": "b"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "c"}}]}]}`)
	w.Eventually("a, which may not", func(context.Context) error { return refused(a.NS, b.addrs...) })
	if err := e.Learned(); err != nil {
		t.Error(err)
	}
}

// While keys change ten times under load, and agents die, no packet is lost and nobody in the network
// reads anything. What goes wrong with keys is told, and mended where that is possible.
func TestIPsec(t *testing.T) {
	w := newTestCluster(t)
	n1 := w.machine("n1")
	e := w.eavesdrop(n1)
	w.Start(n1, w.keyFile(n1, 1)...)
	n2 := w.machine("n2")
	w.Start(n2, append(w.invitation(), w.keyFile(n2, 1)...)...)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.explainLosses(a.NS, b.NS, n1.NS, n2.NS)
	w.speaks("a to b", a.NS, b.addrs...)
	w.Eventually("encryption", func(context.Context) error { return e.NewKeys(nil) })
	e.Forbid(anything)
	w.Varve(n1, "encrypt", "status") // or it fails

	before, used := w.droppedByIPsec(), map[string]string{}
	stop := w.load(a.NS, b.addrs...)
	for i := range 10 {
		w.newKeys(e, fmt.Sprint("rotation ", i+1), func() {
			w.Varve(n1, "encrypt", "rotate")
			if killed := map[int]*testcluster.Machine{3: n2, 6: n1}[i]; killed != nil {
				killed.Agent.Kill()
				w.Restart(killed)
			}
		})
		for spi, key := range w.aeads(n1) {
			if other := used[key]; other != "" && other != spi {
				t.Errorf("states %s and %s have one key", spi, other)
			}
			used[key] = spi
		}
	}
	t.Logf("%d exchanges during ten rotations, %d keys", stop(), len(used))
	if now := w.droppedByIPsec(); now != before {
		t.Errorf("the kernel's IPsec has dropped packets; before:\n%snow:\n%s", before, now)
	}
	w.Eventually("the old keys are gone", func(context.Context) error {
		if have := w.aeads(n1); len(have) != 2 {
			return fmt.Errorf("%d states", len(have))
		}
		return nil
	})

	// Another key in the file, one node after the other.
	stop = w.load(a.NS, b.addrs...)
	w.newKeys(e, "another key file", func() { w.keyFile(n1, 1, 2); w.keyFile(n2, 1, 2) })
	w.newKeys(e, "back to the first key", func() { w.keyFile(n2, 1); w.keyFile(n1, 1) })
	w.keyText(n2, "3 rfc4106(gcm(aes)) "+fileKeys[2][1:]+" 128\n")
	w.says("a wrong key file", n2, []string{"status", "-o", "wide"}, "line 1: the key is not 20, 28 or 36 bytes")
	w.keyFile(n2, 1)
	stop()

	// The kernel lost states: none is made again with the key that it had.
	w.flushed(n2, "state")
	w.speaks("after the kernel has lost its states", a.NS, b.addrs...)
	w.newKeys(e, "an end of all keys", func() {
		w.Varve(n2, "encrypt", "rotate", "--now")
		w.speaks("with new keys", a.NS, b.addrs...)
	})
	w.keyFile(n2, 2)
	w.Varve(n1, "encrypt", "rotate", "--now")
	w.says("another key file", n1, []string{"encrypt", "status"}, "the key file of n2 has key 2, that of n1 has key 1")
	if err := a.Ping(b.addrs[0], silence); err == nil {
		t.Error("packets arrive though the nodes have no key in common")
	}
	w.keyFile(n2, 1)
	w.speaks("with the right file again", a.NS, b.addrs...)
	w.boots(n2, b, a.addrs[0])
	w.speaks("after a boot", a.NS, b.addrs...)
	if err := e.Learned(); err != nil {
		t.Error(err)
	}
	w.flushed(n2, "policy")
	w.speaks("after the kernel has lost its policies", a.NS, b.addrs...)
	w.searchKeys(fileKeys[1:], n1, n2)
}

// What containers of two connected clusters send each other is encrypted if the nodes have the same key file. No
// packet is lost while either cluster changes its keys.
func TestIPsecBetweenClusters(t *testing.T) {
	betweenClusters(t, func(w *testCluster, m *testcluster.Machine) []string { return w.keyFile(m, 1) }, anything)
}

// The same with keys from certificates, and for the nodes' own packets.
func TestIPsecByCertificatesBetweenClusters(t *testing.T) {
	betweenClusters(t, func(*testCluster, *testcluster.Machine) []string {
		return append([]string{"--encrypt-node", "--enable-encryption-strict-mode"}, byCertificates...)
	}, open)
}

func betweenClusters(t *testing.T, flags func(*testCluster, *testcluster.Machine) []string, exempt func(byte, []byte) bool) {
	w := newTestCluster(t)
	west, east := w.machine("west"), w.machine("east")
	e := w.eavesdrop(west)
	for i, m := range w.nodes {
		w.Start(m, append(flags(w, m), "--clustermesh-config", filepath.Join(m.Dir, "clustermesh"),
			"--cluster-pool-ipv4-cidr", fmt.Sprintf("10.%d.0.0/16", i+1), "--cluster-pool-ipv6-cidr", fmt.Sprintf("fd00:%d::/48", i+1))...)
	}
	a, b := w.run(west, "a"), w.run(east, "b")
	invitation := strings.Fields(w.Varve(east, "clustermesh", "invite", "--as", "west"))
	w.Varve(west, append(invitation[1:], "--as", "east")...)
	w.speaks("a to b", a.NS, b.addrs...)
	w.Eventually("encryption", func(context.Context) error { return e.NewKeys(nil) })
	e.Forbid(exempt)
	before, stop := w.droppedByIPsec(), w.load(a.NS, b.addrs...)
	for _, m := range w.nodes {
		w.newKeys(e, "a rotation in "+m.Name, func() { w.Varve(m, "encrypt", "rotate") })
		w.Varve(m, "encrypt", "status") // or it fails
	}
	t.Logf("%d exchanges during both rotations", stop())
	if now := w.droppedByIPsec(); now != before {
		t.Errorf("the kernel's IPsec has dropped packets; before:\n%snow:\n%s", before, now)
	}
	if err := e.Learned(); err != nil {
		t.Error(err)
	}
}

// boots starts an agent on a machine whose kernel has nothing of IPsec, as after a boot. Meanwhile a container
// sends all the time.
func (w *testCluster) boots(m *testcluster.Machine, from *container, to netip.Addr) {
	w.Helper()
	m.Agent.Kill()
	for _, gone := range []string{"xfrm state flush", "xfrm policy flush", "link delete varve-vxlan"} {
		w.Exec(m.NS, "ip", strings.Fields(gone)...)
	}
	c, err := from.DialUDP(w.Context(), netip.AddrPortFrom(to, 80))
	w.Must(err)
	ctx, stop := context.WithCancel(w.Context())
	var sending sync.WaitGroup
	sending.Go(func() {
		for pace := time.NewTicker(time.Millisecond); ctx.Err() == nil; <-pace.C {
			_, _ = io.WriteString(c, secret) // it may get an ICMP error
		}
	})
	err = m.Restart()
	if err == nil {
		w.Ready(m)
	}
	stop()
	sending.Wait()
	w.Must(err, c.Close())
}

// flushed removes what the kernel of a node has of IPsec, and waits until its agent tells that.
func (w *testCluster) flushed(m *testcluster.Machine, what string) {
	w.Helper()
	w.Exec(m.NS, "ip", "xfrm", what, "flush")
	w.says("drift", m, []string{"status", "-o", "wide"},
		map[string]string{"state": "the state of key", "policy": "the policy was missing"}[what])
}

// says waits until a command prints something, whether it fails or not.
func (w *testCluster) says(what string, m *testcluster.Machine, args []string, want string) {
	w.Helper()
	w.Eventually(what, func(ctx context.Context) error {
		if out, err := m.Varve(ctx, args...); !strings.Contains(out, want) {
			timing.Sleep(ctx, time.Second) // a command needs much processor time, and waiting none
			return fmt.Errorf("%w: want %q in:\n%s", errors.Join(errors.New("it does not say so"), err), want, out)
		}
		return nil
	})
}

// searchKeys looks for the keys wherever they must not be.
func (w *testCluster) searchKeys(keys []string, nodes ...*testcluster.Machine) {
	w.Helper()
	places := map[string][]byte{}
	patterns := []string{"/proc/[0-9]*/cmdline"}
	for _, m := range nodes {
		patterns = append(patterns, m.State()+"/*/*")
		archive := filepath.Join(m.Dir, "bugtool.tar.gz")
		w.Varve(m, "bugtool", "-f", archive)
		f, err := os.Open(archive)
		w.Must(err)
		z, err := gzip.NewReader(f)
		w.Must(err)
		places["the archive of "+m.Name], err = io.ReadAll(z)
		w.Must(err)
		_ = f.Close()
		places["the export of "+m.Name] = []byte(w.Varve(m, "log", "export", "--format", "json"))
		places["the output of "+m.Name] = []byte(m.Agent.Log())
	}
	for _, pattern := range patterns {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			w.Fatalf("no files %s: %v", pattern, err)
		}
		for _, file := range files {
			places[file], _ = os.ReadFile(file) // one that has just gone has nothing
		}
	}
	for _, key := range keys {
		raw, err := hex.DecodeString(key)
		w.Must(err)
		for where, text := range places {
			for _, form := range []string{key[:16], strings.ToUpper(key[:16]), string(raw[:8]), base64.StdEncoding.EncodeToString(raw)[:10]} {
				if bytes.Contains(text, []byte(form)) {
					w.Errorf("%s has a key, as %q", where, form)
				}
			}
		}
	}
}

// The same where nodes have IPv6 only, and all that they send each other is encrypted; nothing else is
// taken.
func TestIPsecOfNodes(t *testing.T) {
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	for _, m := range w.nodes {
		w.Must(m.OnlyIPv6(t.Context()))
	}
	e := w.eavesdrop(n1)
	w.Echo(n2.NS, 80, n2.Addr)
	earlier, err := n1.NS.DialTCP(t.Context(), netip.AddrPortFrom(n2.Addr, 80)) // its segments are too long for the tunnel
	w.Must(err)
	strict := []string{native, "--encrypt-node", "--enable-encryption-strict-mode", "--prometheus-serve-addr", metricsAt}
	w.Start(n1, append(strict, w.keyFile(n1, 1)...)...)
	w.Start(n2, append(append(w.invitation(), strict...), w.keyFile(n2, 1)...)...)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.explainLosses(a.NS, b.NS, n1.NS, n2.NS)
	w.speaks("a to b", a.NS, b.addrs...)
	w.speaks("n1 to n2", n1.NS, n2.Addr)
	w.Eventually("encryption", func(context.Context) error { return e.NewKeys(nil) })
	e.Forbid(open)
	before := w.droppedByIPsec()
	w.exchangesOn(earlier)
	w.exchangesLong(n1.NS, netip.AddrPortFrom(n2.Addr, 80))
	w.exchangesLong(a.NS, netip.AddrPortFrom(n2.Addr, 80))
	if w.keepsItsMTU(n1, n2); t.Failed() {
		t.FailNow()
	}
	containers, nodes := w.load(a.NS, b.addrs...), w.load(n1.NS, n2.Addr)
	for i := range 4 {
		w.newKeys(e, fmt.Sprint("rotation ", i+1), func() { w.Varve(n2, "encrypt", "rotate") })
	}
	t.Logf("%d exchanges of containers and %d of nodes during four rotations", containers(), nodes())
	if now := w.droppedByIPsec(); now != before {
		t.Errorf("the kernel's IPsec has dropped packets; before:\n%snow:\n%s", before, now)
	}
	if err := e.Learned(); err != nil {
		t.Error(err)
	}
	if got, err := scrape(n1); err != nil || !strings.Contains(got, `varve_ipsec_peers{state="encrypted"} 1`) {
		t.Errorf("metrics: %v\n%s", err, got)
	}

	w.policy(n1, "nobody", `{"endpointSelector": {"matchLabels": {"app": "b"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "c"}}]}]}`)
	w.Eventually("a, which may not", func(context.Context) error { return refused(a.NS, b.addrs...) })
	w.Varve(n1, "policy", "delete", "nobody")
	w.speaks("a, which may again", a.NS, b.addrs...)

	stranger, err := w.Add("stranger")
	if err == nil {
		err = stranger.OnlyIPv6(t.Context())
	}
	w.Must(err)
	w.Eventually("what comes in clear text is dropped", func(context.Context) error {
		if err := sendForged(stranger.NS, n1.Addr, b.addrs[0], a.addrs[0]); err != nil {
			return err
		}
		if have := w.droppedByIPsec(); !strings.Contains(have, "n1: XfrmInTmplMismatch") {
			return fmt.Errorf("it is not:\n%s", have)
		}
		return nil
	})
}
