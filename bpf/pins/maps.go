package pins

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/pin"
)

// renamed has the pins of the maps whose layout differs from that of a release (ADR 124). Settings and metrics keep
// the name of the map.
var renamed = map[string]string{"ct4": "ct4_2", "ct6": "ct6_2", "nat": "nat_2"}

// pinNumber matches the number that a map's pin gets with each new layout.
var pinNumber = regexp.MustCompile(`_\d+$`)

// OldMark is between a map's name and a number in the pin of a map that one of another size has replaced.
const OldMark = "-old-"

// OfMap returns the name of a map's pin.
func OfMap(name string) string {
	if pin, ok := renamed[name]; ok {
		return pin
	}
	return name
}

// Superseded returns the sorted pins in which the running programs keep their connections, if this version keeps them
// under other names. Then this version must restart the datapath (ADR 124). It changes nothing.
func Superseded(pinDir string) ([]string, error) {
	entries, err := os.ReadDir(MapPath(pinDir, ""))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("pins: %w", err)
	}
	var others []string
	for _, e := range entries {
		current, ok := renamed[pinNumber.ReplaceAllString(e.Name(), "")]
		if ok && e.Name() != current {
			others = append(others, e.Name())
		}
	}
	if len(others) == 0 {
		return nil, nil
	}
	used, err := MapsInUse(pinDir, others...)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(others, func(name string) bool { return !used[name] }), nil
}

// MapsInUse reports which of some pins have a map that a program at an interface uses.
func MapsInUse(pinDir string, names ...string) (map[string]bool, error) {
	used, err := usedMaps(filepath.Join(layout(pinDir), folders[1]))
	if err != nil {
		return nil, fmt.Errorf("pinned programs: %w", err)
	}
	found := map[string]bool{}
	for _, name := range names {
		m, err := ebpf.LoadPinnedMap(MapPath(pinDir, name), nil)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		var id uint32
		if err == nil {
			id, err = idOf(m)
			m.Close()
		}
		if err != nil {
			return nil, fmt.Errorf("pinned map %s: %w", name, err)
		}
		found[name] = slices.Contains(used, ebpf.MapID(id))
	}
	return found, nil
}

func usedMaps(links string) (all []ebpf.MapID, err error) {
	entries, err := os.ReadDir(links)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		ids, failed := mapsOf(filepath.Join(links, e.Name()))
		all, err = append(all, ids...), errors.Join(err, failed)
	}
	return all, err
}

// mapsOf returns the maps of a pinned program, or of the program of an attached link.
func mapsOf(path string) ([]ebpf.MapID, error) {
	object, err := pin.Load(path, nil)
	if err != nil {
		return nil, err
	}
	defer object.Close()
	program, _ := object.(*ebpf.Program)
	if l, ok := object.(link.Link); ok && attached(l) {
		info, err := l.Info()
		if err == nil {
			program, err = ebpf.NewProgramFromID(info.Program)
		}
		if err != nil {
			return nil, err
		}
		defer program.Close()
	}
	if program == nil {
		return nil, nil
	}
	info, err := program.Info()
	if err != nil {
		return nil, err
	}
	ids, _ := info.MapIDs() // known since Linux 4.15
	return ids, nil
}
