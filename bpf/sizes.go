package bpf

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/bits"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/internal/x/gctune"
)

// The default sizes follow the machine. A record is allocated when a connection needs it, and takes 256 bytes, or 640
// with two links. But each row that a map could have takes 16 bytes at once.
const (
	ramPerFlow   = 32 << 10
	limitPerFlow = 2 << 10 // of a cgroup, whose limit is only for varve
	leastFlows   = 1 << 16
	usualFlows   = 1 << 19 // unless a cgroup has too little
	mostFlows    = 1 << 21

	ramPerRow = 128 << 10 // of a table; the agent lets it grow when it fills up
	leastRows = 1 << 16

	// unusedRows is the size of a map whose feature is off.
	unusedRows = 64
)

// floorPower returns the largest power of two that is not above n. The kernel's number of buckets is such a number.
func floorPower(n int64) uint32 { return 1 << (bits.Len64(uint64(n)) - 1) }

// flowsFor returns the default size of ct4.
func flowsFor(ram, limit int64) uint32 {
	return floorPower(max(min(max(ram/ramPerFlow, usualFlows), limit/limitPerFlow, mostFlows), leastFlows))
}

// optionalMaps are the maps that only one feature uses.
var optionalMaps = []string{"ct4", "ct6", "nat", "affinity", "searches", "fqdn", "fqdn_flows"}

// sizeForMachine sets the default sizes of the large maps.
func sizeForMachine(spec *ebpf.CollectionSpec, unused []string) error {
	ram, limit := gctune.Memory()
	ram += ram / 4 // the kernel shows less than the machine has
	flows := flowsFor(ram, limit)
	spec.Maps["ct4"].MaxEntries, spec.Maps["ct6"].MaxEntries, spec.Maps["nat"].MaxEntries = flows, flows/2, flows
	for _, name := range []string{"policy", "classes", "backends", "slots"} {
		spec.Maps[name].MaxEntries = min(spec.Maps[name].MaxEntries, floorPower(max(ram/ramPerRow, leastRows)))
	}
	for _, name := range unused {
		if !slices.Contains(optionalMaps, name) {
			return fmt.Errorf("unused map %q: the programs always need it; choose from %s", name, strings.Join(optionalMaps, ", "))
		}
		spec.Maps[name].MaxEntries = unusedRows
	}
	return nil
}

// mergedMaps has further names that --bpf-map-max accepts, and the maps to whose sizes they add.
var mergedMaps = map[string]string{"ct4_overflow": "overflow", "ct6_overflow": "overflow", "nat_assured": "nat"}

// sizesNow returns the requested sizes by the names that the maps have now.
func sizesNow(spec *ebpf.CollectionSpec, requested map[string]uint32) (map[string]uint32, error) {
	sizes := map[string]uint32{}
	for given, size := range requested {
		name := cmp.Or(mergedMaps[given], given)
		if _, ok := spec.Maps[name]; !ok || fixedSizeMaps[name] {
			known := slices.DeleteFunc(slices.Sorted(maps.Keys(spec.Maps)), func(name string) bool { return fixedSizeMaps[name] || name[0] == '.' })
			return nil, fmt.Errorf("map size of %q: %w; known are %s", given, ErrUnknownMap, strings.Join(known, ", "))
		}
		if size == 0 {
			return nil, fmt.Errorf("map size of %q: must be greater than 0", given)
		}
		sizes[name] = max(sizes[name]+size, size)
	}
	return sizes, nil
}

// sizeMaps sets the size of every map in spec: the requested one, or else that of its pin,
// or else the default. The maps will be pinned by name, unless dir is empty. It returns the
// sizes of the existing pins whose size may change.
func sizeMaps(spec *ebpf.CollectionSpec, requested map[string]uint32, dir string) (pinned map[string]uint32, err error) {
	sizes, err := sizesNow(spec, requested)
	if err != nil {
		return nil, err
	}
	pinned = map[string]uint32{}
	for name, m := range spec.Maps {
		if unpinnedMaps[name] || name[0] == '.' {
			continue
		}
		m.Name = pins.OfMap(name)
		if dir != "" {
			m.Pinning = ebpf.PinByName
		}
		if dir != "" && !fixedSizeMaps[name] {
			pin, err := ebpf.LoadPinnedMap(filepath.Join(dir, m.Name), nil)
			if err == nil {
				pinned[name], m.Flags = pin.MaxEntries(), pin.Flags()
				err = pin.Close()
			}
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, fmt.Errorf("pinned map %s: %w", name, err)
			}
		}
		kept := pinned[name]
		if kept == unusedRows && slices.Contains(optionalMaps, name) { // its feature may be on now
			kept = 0
		}
		m.MaxEntries = cmp.Or(sizes[name], kept, m.MaxEntries)
	}
	return pinned, nil
}

// isConnections reports whether a map has the records of connections, or the links to them.
func isConnections(name string) bool { return name == "ct4" || name == "ct6" || name == "nat" }
