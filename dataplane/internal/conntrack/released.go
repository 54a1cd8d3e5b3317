package conntrack

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/internal/model/pins"
	"github.com/varve-net/varve/internal/model/record"
)

// Release 560ccace and older ones keep a connection in several maps. This file takes them over (ADR 124), and
// likewise the records of programs whose maps have got another size.

// released has the maps of such a release while its programs may still run.
type released struct {
	mu      sync.Mutex
	maps    map[string]*ebpf.Map // nil: there are none; a release may lack some
	resized []*ebpf.Map          // the maps of conntrack that larger or smaller ones have replaced
	copied  map[record.Key]state // what the last copy has seen
}

// state is what a release's programs may change in a connection after it was copied.
type state struct {
	flags            uint32
	tcp              [2]uint8
	service          abi.Addr
	first, node, dst [2]byte
}

func stateOf(r *record.Record) state {
	return state{
		r.Flags & (partFlags | abi.CTSeenReply), [2]uint8{r.Side[0].TCP, r.Side[1].TCP}, r.Service, r.FirstPortBE, r.NodePortBE, r.BackendPortBE,
	}
}

// partFlags say which parts a record has besides its verdict.
const partFlags = record.Requested | record.Client | record.SNAT | record.Forwarded | record.Introduced

// OpenReleased opens the maps of a release whose programs still run. It must come before the programs are loaded,
// because it removes the records that are stale after a rollback.
func (t *Table) OpenReleased() error {
	dir := t.node.PinDir
	if _, err := os.Stat(pins.MapPath(dir, "ct4")); err != nil {
		return unlessGone(err)
	}
	used, err := pins.MapsInUse(dir, "ct4", pins.OfMap("ct4"))
	if err != nil {
		return err
	}
	if !used[pins.OfMap("ct4")] {
		if err := t.unpin(pins.OfMap("ct4"), pins.OfMap("ct6"), pins.OfMap("nat"), "overflow", "overflow_use"); err != nil {
			return err
		}
	}
	if !used["ct4"] {
		return nil
	}
	t.released.maps = map[string]*ebpf.Map{}
	for _, name := range []string{"ct4", "ct6", "ct4_overflow", "ct6_overflow", "nat", "nat_assured", "origins"} {
		t.released.maps[name], err = ebpf.LoadPinnedMap(pins.MapPath(dir, name), nil)
		if unlessGone(err) != nil {
			return fmt.Errorf("map %s of the last release: %w", name, err)
		}
	}
	return nil
}

// OpenResized opens the maps that [bpf.Objects.ReplaceMaps] has set aside, also in an earlier process.
func (t *Table) OpenResized() error {
	all, err := os.ReadDir(pins.MapPath(t.node.PinDir, ""))
	if err != nil {
		return err
	}
	for _, pin := range all {
		if name, _, old := strings.Cut(pin.Name(), pins.OldMark); !old || (name != "ct4" && name != "ct6") {
			continue
		}
		m, err := ebpf.LoadPinnedMap(pins.MapPath(t.node.PinDir, pin.Name()), nil)
		if err != nil {
			return fmt.Errorf("map %s: %w", pin.Name(), err)
		}
		t.released.resized = append(t.released.resized, m)
	}
	return nil
}

// CloseReleased closes these maps. Call it when no program uses them any more.
func (t *Table) CloseReleased() (err error) {
	t.released.mu.Lock()
	defer t.released.mu.Unlock()
	for _, m := range slices.AppendSeq(t.released.resized, maps.Values(t.released.maps)) {
		err = errors.Join(err, m.Close())
	}
	t.released.maps, t.released.resized, t.released.copied = nil, nil, nil
	return err
}

// CopyReleased gives each connection in these maps a record. The release's programs go on until they are replaced. So
// call it before and after each replacement.
func (t *Table) CopyReleased(ctx context.Context) error {
	t.released.mu.Lock()
	defer t.released.mu.Unlock()
	if t.released.maps == nil && t.released.resized == nil {
		return nil
	}
	all, err := t.readOld(ctx)
	if err != nil {
		return fmt.Errorf("connections of the last programs: %w", err)
	}
	if t.released.copied == nil {
		t.released.copied = map[record.Key]state{}
	}
	for k, r := range all {
		was, seen := t.released.copied[k]
		if seen && was == stateOf(r) {
			continue
		}
		err := t.copyRecord(k, r, seen)
		if errors.Is(err, unix.E2BIG) {
			return fmt.Errorf("%d connections of the last programs do not fit; raise --%s and --%s: %w",
				len(all), datapath.SizeFlag("ct4"), datapath.SizeFlag("nat"), err)
		}
		if err != nil {
			return fmt.Errorf("connection of the last programs from %s to %s: %w", k.End(r.Opener()), k.End(1-r.Opener()), err)
		}
		t.released.copied[k] = stateOf(r)
	}
	return nil
}

// readOld returns the records of the old programs that have not expired.
func (t *Table) readOld(ctx context.Context) (all map[record.Key]*record.Record, err error) {
	all = map[record.Key]*record.Record{}
	if t.released.maps != nil {
		all, err = t.readReleased(ctx, t.released.maps)
		if err != nil {
			return nil, err
		}
	}
	now, err := BootSeconds()
	if err != nil {
		return nil, err
	}
	return all, eachRecord(ctx, t.released.resized, func(k record.Key, r *record.Record) error {
		if r.ExpiresSeconds > now {
			all[k] = new(*r)
		}
		return nil
	})
}

// copyRecord writes a record with its links. changed says that the release's programs have changed it since the last copy.
func (t *Table) copyRecord(k record.Key, r *record.Record, changed bool) error {
	var has record.Record
	found, err := t.find(k, &has)
	if err != nil {
		return err
	}
	merged := *r
	if found {
		merged = merge(*r, has, k.Protocol, changed)
	}
	if found && merged == has {
		return nil
	}
	if err := t.records()[k.Family()].Put(k.Bytes(), &merged); err != nil {
		return err
	}
	link := record.LinkTo(k)
	for _, key := range merged.Links(k.Protocol) {
		if err := t.links().Put(&key, &link); err != nil {
			return err
		}
		t.node.Objs.OverflowUse().Links.Add(1)
	}
	return nil
}

// merge returns the record of a connection that old programs know as old, and today's as has.
func merge(old, has record.Record, protocol uint8, changed bool) record.Record {
	parts, open := old.Flags&partFlags, !old.Ended() && !has.Ended()
	sameOpener := old.Opener() == has.Opener()
	switch {
	case open && old.HasContainer() && has.HasContainer() && !sameOpener:
		// The first packet that today's program saw was a reply.
		old.Flags |= abi.CTSeenReply
		old.Pending, old.Last, old.Acked = has.Pending, has.Last, has.Acked
		return withProgress(old, has)
	case open && old.Established(protocol) && !has.Established(protocol) && sameOpener:
		has = withProgress(has, old) // the handshake has ended since an earlier copy
	}
	switch {
	case !changed && parts&^has.Flags == 0, has.HasContainer() && parts == 0:
		return has
	case has.HasContainer(): // the program of that container is the first one to be replaced
		old.Head, old.Pending, old.Last, old.Acked = has.Head, has.Pending, has.Last, has.Acked
		old.Flags = has.Flags&^partFlags | parts&^record.Introduced
	}
	return old
}

// withProgress adds to a record the packets that another one of its connection has seen.
func withProgress(r, other record.Record) record.Record {
	r.Flags |= other.Flags & (abi.CTSeenReply | record.Assured)
	r.Side[0].TCP |= other.Side[0].TCP
	r.Side[1].TCP |= other.Side[1].TCP
	r.ExpiresSeconds = max(r.ExpiresSeconds, other.ExpiresSeconds)
	return r
}

// ServeOldProxy keeps the pins ct4 and ct6 as a release's DNS proxy needs them: it does not start without them, and
// reads there which addresses are in use. The caller must hold the node's Pins.
func (t *Table) ServeOldProxy(ctx context.Context, need datapath.OldProxy) error {
	if need == datapath.NoOldProxy {
		return t.unpin("ct4", "ct6")
	}
	return errors.Join(
		mirror[abi.CT4Key](ctx, t, "ct4", t.node.Objs.CT4, releasedCT4Size, need),
		mirror[abi.CT6Key](ctx, t, "ct6", t.node.Objs.CT6, releasedCT4Size/2, need))
}

// releasedCT4Size is the default size of ct4 in the releases. After a rollback, they keep the size of the pin.
const releasedCT4Size = 262144

// mirror gives the map of a release the flows of containers.
func mirror[K comparable](ctx context.Context, t *Table, name string, from *ebpf.Map, size uint32, need datapath.OldProxy) error {
	path := pins.MapPath(t.node.PinDir, name)
	to, err := ebpf.LoadPinnedMap(path, nil)
	if errors.Is(err, fs.ErrNotExist) && need == datapath.OldProxyMayStart {
		to, err = ebpf.NewMap(&ebpf.MapSpec{
			Name: name, Type: ebpf.LRUHash, KeySize: from.KeySize(), ValueSize: uint32(unsafe.Sizeof(record.Head{})), MaxEntries: size,
		})
		if err == nil {
			err = to.Pin(path)
		}
	}
	defer to.Close()
	if err != nil {
		return unlessGone(err)
	}
	want := map[K]record.Head{}
	err = eachRow(ctx, from, func(k *K, r *record.Record) error {
		if r.HasContainer() {
			r.Flags &= (record.Unjudged - 1) &^ abi.CTOverflow
			want[*k] = r.Head
		}
		return nil
	})
	if err == nil {
		_, err = bpfmap.Sync(name, to, want)
	}
	return err
}

// unpin removes the pins of maps, so that no repair restores them.
func (t *Table) unpin(names ...string) error {
	for _, name := range names {
		t.node.Held.Forget(name)
		if err := os.Remove(pins.MapPath(t.node.PinDir, name)); unlessGone(err) != nil {
			return err
		}
	}
	return nil
}

func unlessGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
