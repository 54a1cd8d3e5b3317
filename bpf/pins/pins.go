// Package pins finds BPF maps and links again after their pins were lost.
//
// A pin is only a name. The object stays in the kernel while a program or a process uses it: the DNS proxy uses maps,
// and so does each accelerated socket. If the agent made new maps, these users would keep the old policy. So the agent
// notes the kernel's id of each object, and pins the same object again (ADR 98).
package pins

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/pin"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// folders are the folders of a layout. The first one has maps, the others have links.
var folders = []string{"maps", "links", "sockets"}

func layout(pinDir string) string { return filepath.Join(pinDir, "v"+strconv.Itoa(abi.Layout)) }

func isMap(name string) bool { return filepath.Dir(name) == folders[0] }

// IDs has the kernel's id of each pinned object, by the path below the folder of the layout, such as maps/policy.
type IDs map[string]uint32

// Restore pins each object that has lost its pin and is still in use. It returns the sorted names of these pins.
func (ids IDs) Restore(pinDir string) (restored []string, err error) {
	for _, name := range slices.Sorted(maps.Keys(ids)) {
		path := filepath.Join(layout(pinDir), name)
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		switch failed := pinAgain(name, ids[name], path); {
		case failed == nil:
			restored = append(restored, name)
		case !errors.Is(failed, fs.ErrNotExist):
			err = errors.Join(err, fmt.Errorf("pin %s: %w", path, failed))
		}
	}
	return restored, err
}

// pinAgain returns fs.ErrNotExist if the object is gone, or is a detached link.
func pinAgain(name string, id uint32, path string) (err error) {
	var object interface {
		pin.Pinner
		io.Closer
	}
	if isMap(name) {
		object, err = ebpf.NewMapFromID(ebpf.MapID(id))
	} else {
		object, err = link.NewFromID(link.ID(id))
	}
	if err != nil {
		return err
	}
	defer object.Close()
	if l, ok := object.(link.Link); ok && !attached(l) {
		return fs.ErrNotExist
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return object.Pin(path)
}

// attached reports whether a link is on an interface or a cgroup. The agent detaches a link before it removes its pin.
func attached(l link.Link) bool {
	info, err := l.Info()
	if err != nil {
		return false
	}
	onInterface := info.TCX() != nil && info.TCX().Ifindex != 0
	onCgroup := info.Cgroup() != nil && info.Cgroup().CgroupId != 0
	return onInterface || onCgroup
}

// idOf returns the id of a map or link, and 0 for other objects.
func idOf(object any) (uint32, error) {
	switch o := object.(type) {
	case *ebpf.Map:
		info, err := o.Info()
		if err != nil {
			return 0, err
		}
		id, _ := info.ID()
		return uint32(id), nil
	case link.Link:
		info, err := o.Info()
		if err != nil {
			return 0, err
		}
		return uint32(info.ID), nil
	}
	return 0, nil
}

// MapPath returns where a map of the programs is pinned.
func MapPath(pinDir, name string) string { return filepath.Join(layout(pinDir), folders[0], name) }

// MapID returns the id of the map that is pinned under a name.
func MapID(pinDir, name string) (uint32, error) {
	m, err := ebpf.LoadPinnedMap(MapPath(pinDir, name), nil)
	if err != nil {
		return 0, fmt.Errorf("pinned map %s: %w", name, err)
	}
	defer m.Close()
	return idOf(m)
}

// Holder keeps the pinned objects open, so that a program stays attached if its pin is lost. It is not safe for
// concurrent use.
type Holder struct {
	PinDir string
	held   map[string]held
}

type held struct {
	id     uint32
	file   [2]uint64 // device and inode of the pin
	object io.Closer // nil for the links of containers, which bpf.Guard holds and repairs
}

func (h held) close() {
	if h.object != nil {
		h.object.Close()
	}
}

// Restore is [IDs.Restore] for the objects that h holds.
func (h *Holder) Restore() ([]string, error) {
	for _, folder := range folders[:2] { // others expect that these exist
		if err := os.MkdirAll(filepath.Join(layout(h.PinDir), folder), 0o700); err != nil {
			return nil, fmt.Errorf("pins: %w", err)
		}
	}
	ids := IDs{}
	for name, x := range h.held {
		if x.object != nil {
			ids[name] = x.id
		}
	}
	return ids.Restore(h.PinDir)
}

// Update opens the objects that were pinned since the last call, and closes the links that were detached. It returns
// the ids of all.
func (h *Holder) Update() (IDs, error) {
	if h.held == nil {
		h.held = map[string]held{}
	}
	pinned := map[string]bool{}
	for _, folder := range folders {
		entries, err := os.ReadDir(filepath.Join(layout(h.PinDir), folder))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("pins: %w", err)
		}
		for _, e := range entries {
			name := filepath.Join(folder, e.Name())
			if isMap(name) && strings.Contains(name, "-") { // a replaced map, which the agent is about to free
				continue
			}
			pinned[name] = true
			if err := h.hold(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, fmt.Errorf("pin %s: %w", name, err)
			}
		}
	}
	ids := IDs{}
	for name, x := range h.held {
		if !pinned[name] && !isMap(name) && !h.Attached(name) {
			x.close()
			delete(h.held, name)
		} else if x.id != 0 {
			ids[name] = x.id
		}
	}
	return ids, nil
}

func (h *Holder) hold(name string) error {
	path := filepath.Join(layout(h.PinDir), name)
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return err
	}
	x := held{file: [2]uint64{st.Dev, st.Ino}}
	if h.held[name].file == x.file {
		return nil
	}
	object, err := pin.Load(path, nil)
	if err != nil {
		return err
	}
	x.id, err = idOf(object)
	if err != nil {
		return errors.Join(err, object.Close())
	}
	if _, hook, _ := strings.Cut(name, "-"); x.id == 0 || hook == "from" || hook == "to" {
		object.Close()
	} else {
		x.object = object
	}
	h.held[name].close()
	h.held[name] = x
	return nil
}

// Attached reports whether h holds a link of this name that is still attached.
func (h *Holder) Attached(name string) bool {
	l, ok := h.held[name].object.(link.Link)
	return ok && attached(l)
}

// Close closes all objects. Pinned ones stay in the kernel.
func (h *Holder) Close() {
	for _, x := range h.held {
		x.close()
	}
	h.held = nil
}

// Clear removes all rows of the hash map that is pinned under a name, if there is one.
func Clear(pinDir, name string) error {
	m, err := ebpf.LoadPinnedMap(MapPath(pinDir, name), nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("pinned map %s: %w", name, err)
	}
	defer m.Close()
	for {
		key, err := m.NextKeyBytes(nil)
		if err == nil && key == nil {
			return nil
		} else if err == nil {
			err = m.Delete(key)
		}
		if err != nil {
			return fmt.Errorf("pinned map %s: %w", name, err)
		}
	}
}
