package bpf

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/bpf/record"
)

// The kernel cannot change the size of a map. So a copy replaces it, in three steps (ADR 57):
//
//  1. Load gives the new programs empty maps that are not pinned.
//  2. ReplaceMaps fills them, and pins them in the place of the old ones. Then the caller replaces
//     the programs. Those that still run have the old maps, which no longer change.
//  3. RetireMaps frees the old maps. After that, old programs allow nothing.

// isTable reports whether only the agent writes a map. A verdict depends on several of these
// maps, so they are replaced together: no program sees new rows in one and old rows in another.
func isTable(name string, m *ebpf.MapSpec) bool {
	return (m.Type == ebpf.Hash || m.Type == ebpf.LPMTrie) && name != "fqdn" && name != "fqdn_flows" && !isConnections(name)
}

// toReplace returns the pinned maps that must be replaced, and keeps spec from using their pins.
// pinned has the sizes of the pins. Records and links are replaced together, too.
func toReplace(spec *ebpf.CollectionSpec, pinned map[string]uint32) (names []string) {
	resized, connections := false, false
	for name, size := range pinned {
		if spec.Maps[name].MaxEntries != size {
			resized, connections = true, connections || isConnections(name)
		}
	}
	for name, size := range pinned {
		if m := spec.Maps[name]; m.MaxEntries != size || resized && isTable(name, m) || connections && isConnections(name) {
			m.Pinning = ebpf.PinNone
			names = append(names, name)
		}
	}
	slices.Sort(names) // records before their links
	return names
}

// Resizes reports whether Load has given a map another size, so that ReplaceMaps has work to do.
func (o *Objects) Resizes() bool { return len(o.unpinned) > 0 }

// ReplaceMaps pins the maps that got another size in Load, with the rows of the old ones. Call it
// before Attach. If rows do not fit, the error is ErrTooSmall, and nothing has changed.
func (o *Objects) ReplaceMaps(ctx context.Context) error {
	if !o.Resizes() {
		return nil
	}
	all := o.Maps()
	for _, name := range o.unpinned {
		m, err := ebpf.LoadPinnedMap(o.mapPin(name), nil)
		if err != nil {
			return fmt.Errorf("map %s: %w", name, err)
		}
		rows, err := o.addMissing(ctx, m, name)
		if rows > int(all[name].MaxEntries()) || errors.Is(err, unix.E2BIG) {
			err = ErrTooSmall // an LRU map reports no error, but forgets connections
		}
		if err := errors.Join(err, m.Close()); err != nil {
			return fmt.Errorf("map %s with %d entries: %w", name, all[name].MaxEntries(), err)
		}
	}
	for _, name := range o.unpinned {
		// The exchange leaves no moment without a pin, and keeps the old map for RetireMaps, even
		// if this process dies.
		aside := o.mapPin(fmt.Sprint(name, pins.OldMark, time.Now().UnixNano()))
		err := all[name].Pin(aside)
		if err == nil {
			err = unix.Renameat2(unix.AT_FDCWD, aside, unix.AT_FDCWD, o.mapPin(name), unix.RENAME_EXCHANGE)
		}
		if err != nil {
			return fmt.Errorf("pin map %s: %w", name, err)
		}
	}
	o.unpinned = nil
	o.BumpAllGenerations() // so the proxies call Reopen
	return nil
}

// RetireMaps frees the maps that ReplaceMaps has replaced, also in an earlier process. It also removes
// the maps and links that only other releases have. Call it when all programs are replaced.
func (o *Objects) RetireMaps(ctx context.Context) error {
	entries, err := os.ReadDir(o.mapPin(""))
	if err != nil {
		return fmt.Errorf("pins: %w", err)
	}
	for _, pin := range entries {
		if name, _, old := strings.Cut(pin.Name(), pins.OldMark); old {
			if err := o.retire(ctx, name, o.mapPin(pin.Name())); err != nil {
				return fmt.Errorf("old map %s: %w", name, err)
			}
		}
	}
	return o.removeUnknownPins()
}

func (o *Objects) retire(ctx context.Context, name, pin string) error {
	old, err := ebpf.LoadPinnedMap(pin, nil)
	if err != nil {
		return err
	}
	defer old.Close()
	switch now := o.Maps()[name]; {
	case now == o.Endpoints:
		err = denyAll(ctx, old)
	case now != nil && old.Type() == ebpf.LRUHash && !isConnections(name):
		_, err = o.addMissing(ctx, old, name) // flows that old programs have opened meanwhile
	case now != nil && isConnections(name) && old.Type() == now.Type():
		if _, err = o.addMissing(ctx, old, name); errors.Is(err, unix.E2BIG) {
			err = nil // the map is full, and the status warns
		}
	}
	if err != nil {
		return err
	}
	o.BumpAllGenerations()
	return os.Remove(pin)
}

// denyAll gives each container in an old map of endpoints a policy that allows nothing. Two kinds of readers may
// still use that map. The program of an accelerated socket then leaves the verdict to the programs for packets. A
// proxy that has not opened the new maps yet denies requests; without a row it would allow them.
func denyAll(ctx context.Context, endpoints *ebpf.Map) error {
	const node = 1 // the number of the loopback
	return each(ctx, endpoints, func(key, _ []byte) error {
		if binary.NativeEndian.Uint32(key) == node {
			return endpoints.Delete(key) // an old program must not lock out the operator
		}
		var row abi.EndpointValue
		if err := endpoints.Lookup(key, &row); err != nil {
			return err
		}
		row.Ingress = abi.PolicyRef{Flags: abi.PolicyEnforced}
		row.Egress = row.Ingress
		return endpoints.Put(key, &row)
	})
}

// isInUse returns a function that reports whether a value of a map is worth a copy. While no agent runs, nobody removes
// expired records and their links.
func (o *Objects) isInUse(name string) (func(value []byte) bool, error) {
	var now unix.Timespec
	err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)
	switch {
	case name == "nat":
		return func(value []byte) bool {
			var link record.Link
			_, _ = binary.Decode(value, binary.NativeEndian, &link) // addMissing has checked the size
			k := link.Key()
			return !errors.Is([]*ebpf.Map{o.CT4, o.CT6}[k.Family()].Lookup(k.Bytes(), new(record.Record)), ebpf.ErrKeyNotExist)
		}, nil
	case isConnections(name):
		return func(value []byte) bool {
			return int64(binary.NativeEndian.Uint32(value[unsafe.Offsetof(record.Record{}.ExpiresSeconds):])) > now.Sec
		}, err
	}
	return func([]byte) bool { return true }, nil
}

// addMissing copies the rows in use into a map, but overwrites none. It returns how many there are.
func (o *Objects) addMissing(ctx context.Context, from *ebpf.Map, name string) (rows int, err error) {
	to := o.Maps()[name]
	if from.Type() != to.Type() || from.KeySize() != to.KeySize() || from.ValueSize() != to.ValueSize() {
		return 0, ErrIncompatiblePin
	}
	if from.Type() == ebpf.RingBuf || from.Type() == ebpf.Array { // the ring of flows starts again
		return 0, nil
	}
	inUse, err := o.isInUse(name)
	if err != nil {
		return 0, err
	}
	err = each(ctx, from, func(key, value []byte) error {
		if !inUse(value) {
			return nil
		}
		rows++
		if err := to.Update(key, value, ebpf.UpdateNoExist); !errors.Is(err, ebpf.ErrKeyExist) {
			return err
		}
		return nil
	})
	return rows, err
}

// each calls fn once for each row. If rows are removed meanwhile, an iteration can jump back to its start and end too
// early. In that case the function iterates again.
func each(ctx context.Context, m *ebpf.Map, fn func(key, value []byte) error) error {
	key, value, done := make([]byte, m.KeySize()), make([]byte, m.ValueSize()), map[string]bool{}
	for {
		it := m.Iterate()
		for it.Next(&key, &value) {
			if err := ctx.Err(); err != nil {
				return err
			}
			if done[string(key)] {
				continue
			}
			if err := fn(key, value); err != nil {
				return err
			}
			done[string(key)] = true
		}
		if err := it.Err(); !errors.Is(err, ebpf.ErrIterationAborted) {
			return err
		}
	}
}

func (o *Objects) mapPin(name string) string { return filepath.Join(o.dir, "maps", pins.OfMap(name)) }
