package faults

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// guard is the test's policy, which allows only one client.
const guard = `{"apiVersion":"cilium.io/v2","kind":"CiliumNetworkPolicy","metadata":{"name":"p"},"spec":{
	"endpointSelector":{"matchLabels":{"app":"server"}},"ingress":[{"fromEndpoints":[{"matchLabels":{"app":"friend"}}]}]}}`

// traffic has a server, an allowed client and a denied one.
type traffic struct {
	t        testing.TB
	server   netip.AddrPort
	friend   *testns.NS
	stranger *testns.NS
	trip     func() error // one message over a connection that was open before the fault
}

// strangerTries is how long the denied client waits for an answer.
const strangerTries = 300 * time.Millisecond

func (n *node) traffic() *traffic {
	n.Helper()
	tr := &traffic{t: n.TB}
	add := func(name string) (*testns.NS, netip.Addr) {
		ns := n.NewNS(name)
		resp, err := n.client.Endpoints.Add(context.Background(), connect.NewRequest(&varvev1.AddEndpointRequest{
			Name: name, Netns: ns.Path(), Labels: map[string]string{"app": name},
		}))
		n.Must(err)
		return ns, netip.MustParseAddr(resp.Msg.Endpoint.Ipv4)
	}
	server, addr := add("server")
	tr.friend, _ = add("friend")
	tr.stranger, _ = add("stranger")
	_, err := n.client.Policies.Apply(context.Background(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: guard}))
	n.Must(err)
	n.EchoTCP(server, 7000, addr)
	tr.server = netip.AddrPortFrom(addr, 7000)
	c, err := tr.friend.DialTCP(context.Background(), tr.server)
	n.Must(err)
	n.Cleanup(func() { c.Close() })
	tr.trip = func() error { return testns.RoundTrip(c, "still here", patience) }
	return tr
}

// goesOn checks that the open connection still works, and that only the allowed client can open new ones.
func (tr *traffic) goesOn(when string) {
	tr.t.Helper()
	if err := tr.trip(); err != nil {
		tr.t.Errorf("%s: the open connection: %v", when, err)
	}
	if err := tr.friend.ExchangeTCP(tr.server, patience); err != nil {
		tr.t.Errorf("%s: an allowed connection: %v", when, err)
	}
	if err := tr.stranger.ExchangeTCP(tr.server, strangerTries); err == nil {
		tr.t.Errorf("%s: a denied connection came up", when)
	}
}

// fill fills the state directory's disk until only left bytes are free.
func (n *node) fill(name string, left uint64) {
	n.Helper()
	f, err := os.Create(filepath.Join(n.state, name))
	n.Must(err)
	defer f.Close()
	var s unix.Statfs_t
	n.Must(unix.Statfs(n.state, &s))
	if free := s.Bavail * uint64(s.Frsize); free > left {
		// The agent may also write meanwhile. Then less is free.
		for size := free - left; ; size -= min(size, uint64(s.Frsize)) {
			err := unix.Fallocate(int(f.Fd()), 0, 0, int64(size))
			if err == nil {
				return
			}
			if err != unix.ENOSPC || size == 0 {
				n.Fatalf("fallocate of %d bytes: %v", size, err)
			}
		}
	}
}

const mib = 1 << 20

func TestFullDisk(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		left uint64
	}{
		{"below the reserve", 60 * mib},
		{"nothing left", 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n := newNode(t)
			n.tmpfs(128 * mib)
			a := n.start()
			tr := n.traffic()
			acked := n.appendMany("before", 20)

			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			n.fill("ballast", tt.left)
			var refusal error
			for i := 0; refusal == nil; i++ {
				id := fmt.Sprintf("during-%d", i)
				var rev uint64
				if rev, refusal = n.append(ctx, id); refusal == nil {
					acked[id] = rev
				}
			}
			if connect.CodeOf(refusal) != connect.CodeResourceExhausted || !strings.Contains(refusal.Error(), "free some space") {
				t.Errorf("the refusal is %v, want resource_exhausted with the remedy", refusal)
			}
			tr.goesOn("disk full")

			n.Must(os.Remove(filepath.Join(n.state, "ballast")))
			for {
				rev, err := n.append(ctx, "after")
				if err == nil {
					acked["after"] = rev
					break
				}
				if ctx.Err() != nil {
					t.Fatalf("appends do not resume: %v\n%s", err, a.Log())
				}
			}
			if err := n.holds(acked); err != nil {
				t.Errorf("with space again: %v", err)
			}
			tr.goesOn("space again")
			a.Kill()
			n.start()
			if err := n.holds(acked); err != nil {
				t.Errorf("after a restart: %v", err)
			}
		})
	}
}

func (n *node) remount(flags uintptr) {
	n.Helper()
	n.Must(unix.Mount("tmpfs", n.state, "tmpfs", unix.MS_REMOUNT|flags, ""))
}

// waits returns when the agent says why it does not start.
func (n *node) waits(words string) {
	n.Helper()
	testwait.True(n.TB, "the status says "+words, func() bool {
		_, err := n.client.Agent.Status(n.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
		return err != nil && strings.Contains(err.Error(), words)
	})
}

func TestReadOnlyDiskAtStart(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.tmpfs(128 * mib)
	a := n.start()
	acked := n.appendMany("before", 5)
	n.stop(a)
	n.remount(unix.MS_RDONLY)
	a = n.launch()
	n.waits(n.state + " is on a read-only file system")
	n.remount(0)
	if !n.up(a) {
		t.Fatalf("the agent has ended:\n%s", a.Log())
	}
	if err := n.holds(acked); err != nil {
		t.Error(err)
	}
}

func TestSecondAgent(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.start()
	acked := n.appendMany("first", 3)
	other := newNode(t)
	other.state = n.state
	other.refused(other.launch(), "in use", "stop it or choose another directory")
	maps.Copy(acked, n.appendMany("second", 3))
	if err := n.holds(acked); err != nil {
		t.Errorf("the first agent, after the second was refused: %v", err)
	}
}
