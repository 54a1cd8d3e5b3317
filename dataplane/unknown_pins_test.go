package dataplane

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// The pins of a later release go away, and no repair restores them. Those of the proxy and of features that are off stay.
func TestUnknownPinsAreRemoved(t *testing.T) {
	testns.NeedTCX(t)
	w := newNode(t, nil)
	w.add("a")
	dir := filepath.Join(w.config.PinDir, "v1")
	w.check(os.Mkdir(filepath.Join(dir, "sockets"), 0o700))
	pinMap := func(name string) {
		m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 4, MaxEntries: 1})
		w.check(err)
		t.Cleanup(func() { m.Close() })
		w.check(m.Pin(filepath.Join(dir, name)))
	}
	pinLink := func(name string) (l link.Link) {
		options := link.TCXOptions{Interface: 1, Program: foreign(t, -1), Attach: ebpf.AttachTCXIngress}
		w.check(w.node.Do(func() (err error) {
			l, err = link.AttachTCX(options)
			return err
		}))
		t.Cleanup(func() { l.Close() })
		w.check(l.Pin(filepath.Join(dir, name)))
		return l
	}
	list := func() (paths []string) {
		w.check(filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
			paths = append(paths, path)
			return err
		}))
		return paths
	}
	pinMap("dns_backlog")
	pinMap("maps/udp_peers")
	pinMap("maps/accelerated")
	pinLink("sockets/connect4")
	pinLink("sockets/sockops")
	want := list()
	pinMap("maps/later")
	later := []link.Link{pinLink("links/1-later"), pinLink("sockets/later")}

	w.check(w.Close())
	w.open()
	w.check(w.RetireMaps(t.Context()))
	_, err := w.pinDrift()
	w.check(err)
	if diff := cmp.Diff(want, list()); diff != "" {
		t.Errorf("pins (-want +got):\n%s", diff)
	}
	for _, l := range later {
		info, err := l.Info()
		w.check(err)
		if info.TCX().Ifindex != 0 {
			t.Errorf("link %d is still attached", info.ID)
		}
	}
}
