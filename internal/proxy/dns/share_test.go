package dns

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/internal/proxy/dns/relay"
)

// An endpoint that uses less than an equal share keeps all its addresses. The others share the rest.
func TestLimit(t *testing.T) {
	for _, c := range []struct {
		sizes      []int
		most, room int
		want       int
	}{
		{nil, 100, 50, 100},
		{[]int{10, 20}, 100, 50, 100},
		{[]int{10, 90}, 100, 50, 40},
		{[]int{60, 60, 5}, 100, 65, 30},
		{[]int{60, 60, 5}, 20, 65, 20},
		{[]int{7, 7, 7}, 100, 2, 1},
	} {
		f := newMemory()
		for i, size := range c.sizes {
			f.endpoints[endpointKey{name: fmt.Sprint(i)}] = &endpointMemory{size: size}
			f.size += size
		}
		if got := f.limit(c.most, c.room, nil); got != c.want {
			t.Errorf("sizes %v, most %d, room %d: limit %d, want %d", c.sizes, c.most, c.room, got, c.want)
		}
	}
}

// ask gives the proxy an address for an endpoint, and returns the reason if the proxy refuses it.
func (n *node) ask(endpoint uint32, name string, ttl uint32, a netip.Addr) error {
	n.t.Helper()
	o := answer(endpoint, name, ttl, a)
	if n.keeper.Known(o) {
		return nil
	}
	var w waiter
	n.keeper.Learn(o, &w)
	n.keeper.batch(false)
	return w.err
}

// greedyAddr returns the i-th of many addresses.
func greedyAddr(i int) netip.Addr { return netip.AddrFrom4([4]byte{198, 18, byte(i >> 8), byte(i)}) }

// Only the endpoint that has used up its share gets no new addresses. Then its addresses that expire first
// are removed, but none with an open connection.
func TestShare(t *testing.T) {
	const limit = 400
	n := newNode(t, func(c *Config) { c.MaxEndpointAddresses = limit })
	refused := 0
	for i := range 2 * limit {
		err := n.ask(podID, fmt.Sprintf("g%d.domain.com.", i), uint32(1000+i), greedyAddr(i))
		if (err != nil) != errors.Is(err, relay.ErrShare) {
			t.Fatal(err)
		}
		if err != nil {
			refused++
		}
	}
	if want := 2*limit - ceiling(limit); refused != want {
		t.Errorf("%d answers refused, want %d", refused, want)
	}
	if err := n.ask(otherID, "www.domain.com.", 60, far); err != nil {
		t.Errorf("the other endpoint: %v", err)
	}
	s, err := n.Status(context.Background())
	if err != nil || len(s.Overuses) != 1 || s.Overuses[0].Name != "pod" || s.Overuses[0].Refused != uint64(refused) {
		t.Errorf("status %+v, %v", s, err)
	}
	used := greedyAddr(0) // expires first, but has an open connection
	n.flow(used)
	n.put(n.keeper.collect(context.Background()))
	n.put(n.keeper.collect(context.Background()))
	if got := n.row(podID, used)[classA]; got < 900 {
		t.Errorf("the address of a live connection is open for %d s", got)
	}
	if n.row(podID, greedyAddr(1)) != nil {
		t.Error("what expires first is still there")
	}
	if n.row(podID, greedyAddr(ceiling(limit)-1)) == nil {
		t.Error("what expires last is gone")
	}
	if err := n.ask(podID, "more.domain.com.", 60, far); err != nil {
		t.Errorf("with room again: %v", err)
	}
}

// A proxy starts with a map that is too small for its addresses. It keeps those that expire last.
func TestSmallerMap(t *testing.T) {
	n := newNode(t, nil)
	const known = 3000
	for i := range known {
		n.put(n.ask(podID, fmt.Sprintf("g%d.domain.com.", i), uint32(1000+i), greedyAddr(i)))
	}
	n.put(n.ask(otherID, "www.domain.com.", 60, far))
	n.close()
	dir := t.TempDir()
	if _, err := bpf.MountBPFFS(dir); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.put(bpf.UnmountBPFFS(dir)) })
	const size = 1024
	maps, err := bpf.Load(bpf.Options{PinDir: filepath.Join(dir, "varve"), MapSizes: map[string]uint32{
		"ipcache": 64, "ipcache_lpm": 64, "endpoints": 16, "classes": 64, "policy": 64, "ct4": 4096, "ct6": 4096, "events": 4096, "fqdn": size,
	}})
	n.put(err)
	t.Cleanup(func() { maps.Close() })
	n.maps, n.cfg.PinDir = maps, filepath.Join(dir, "varve")
	n.open()
	rows, last := 0, 0
	for i := range known {
		if n.row(podID, greedyAddr(i)) != nil {
			rows++
			last = i
		}
	}
	if rows < size/2 || rows > size || last != known-1 {
		t.Errorf("%d rows, the last of %d", rows, last)
	}
	if n.row(otherID, far) == nil {
		t.Error("who held little lost it")
	}
}

// A proxy must start with damaged files, and use everything that it can still read.
func TestDamagedFiles(t *testing.T) {
	n := newNode(t, nil)
	for i := range 100 {
		n.put(n.ask(podID, fmt.Sprintf("g%d.domain.com.", i), 600, greedyAddr(i)))
		n.put(n.keeper.backlog.Flush())
	}
	n.close()
	file := filepath.Join(n.cfg.StateDir, "journal", fmt.Sprintf("%020d.journal", 1))
	b, err := os.ReadFile(file)
	n.put(err)
	b[len(b)/2] ^= 0xff
	n.put(os.WriteFile(file, b, 0o600))
	n.put(os.WriteFile(filepath.Join(n.cfg.StateDir, "seed"), []byte("no seed"), 0o600))
	n.open()
	if got := n.keeper.memory.addresses; got != 99 {
		t.Errorf("%d addresses are known, want 99", got)
	}
	n.close()
	n.put(os.WriteFile(filepath.Join(n.cfg.StateDir, "rules"), []byte("no rules"), 0o600))
	n.open()
	if n.row(podID, greedyAddr(1)) == nil {
		t.Error("without rules what was open closed")
	}
	n.rules(nodeRules())
	n.put(n.Load(context.Background()))
	if err := n.ask(podID, "more.domain.com.", 60, far); err != nil || n.row(podID, far) == nil {
		t.Errorf("with rules again: %v", err)
	}
}
