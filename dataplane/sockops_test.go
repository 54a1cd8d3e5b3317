package dataplane

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// TestAccelerate: containers are accelerated while they are selected and after their
// programs were checked.
func TestAccelerate(t *testing.T) {
	w := newNode(t, nil)
	w.start(everything("a", "b"), "a", "b")
	a, b := w.pods["a"], w.pods["b"]
	cgroup, err := testns.NewCgroup()
	w.check(err)
	t.Cleanup(func() { w.check(cgroup.Close()) })
	w.check(w.Accelerate(nil, cgroup.Path())) // like an agent that starts without accelerated containers

	chosen := func(always bool) (all []AcceleratedContainer) {
		for _, p := range []*pod{a, b} {
			all = append(all, AcceleratedContainer{Netns: p.ns.Path(), Ifindex: w.bind[p.id], Always: always})
		}
		return all
	}
	exchange := func() [abi.PathMax]abi.CounterValue {
		t.Helper()
		before, err := w.PathsTaken()
		w.check(err)
		w.check(cgroup.Do(func() error {
			server, err := b.ns.EchoTCP(netip.AddrPortFrom(b.spec.IPv4, 0)) // its server uses splice
			w.check(err)
			defer server.Close()
			return a.ns.ExchangeTCP(server.Addr(), patience)
		}))
		after, err := w.PathsTaken()
		w.check(err)
		for i := range after {
			after[i].Packets -= before[i].Packets
		}
		return after
	}
	w.check(w.Accelerate(chosen(false), cgroup.Path()))
	p := exchange()
	state, err := w.Acceleration()
	w.check(err)
	t.Logf("%+v", state)
	if excluded := state.Splice != nil; excluded != (p[abi.PathSocket].Packets == 0) || excluded != (state.SpliceSockets == 1) {
		t.Errorf("the program can call splice, messages went %v, and the state is %+v", p, state)
	}
	pin := filepath.Join(w.config.PinDir, "v1", "sockets", "sockops")
	if _, err := os.Stat(pin); err != nil {
		t.Error(err)
	}
	for range 2 {
		w.check(w.Accelerate(nil, cgroup.Path()))
	}
	if _, err := os.Stat(pin); !os.IsNotExist(err) {
		t.Errorf("no container is selected, but the program is still attached: %v", err)
	}
}
