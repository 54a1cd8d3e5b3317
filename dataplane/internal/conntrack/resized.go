package conntrack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/bpf/record"
)

// While programs are replaced after a change of size (ADR 57), some write the old maps of conntrack, and some the new
// ones. This file copies the connections of the old programs.

// resized has the old maps while their programs may still run.
type resized struct {
	mu     sync.Mutex
	maps   []*ebpf.Map          // nil: there are none
	copied map[record.Key]state // what the last copy has seen
}

// state is what old programs may change in a connection after it was copied.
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
		t.resized.maps = append(t.resized.maps, m)
	}
	return nil
}

// CloseResized closes these maps. Call it when no program uses them any more.
func (t *Table) CloseResized() (err error) {
	t.resized.mu.Lock()
	defer t.resized.mu.Unlock()
	for _, m := range t.resized.maps {
		err = errors.Join(err, m.Close())
	}
	t.resized.maps, t.resized.copied = nil, nil
	return err
}

// CopyResized gives each connection in these maps a record. The old programs go on until they are replaced. So
// call it before and after each replacement.
func (t *Table) CopyResized(ctx context.Context) error {
	t.resized.mu.Lock()
	defer t.resized.mu.Unlock()
	if t.resized.maps == nil {
		return nil
	}
	all, err := t.readOld(ctx)
	if err != nil {
		return fmt.Errorf("connections of the last programs: %w", err)
	}
	if t.resized.copied == nil {
		t.resized.copied = map[record.Key]state{}
	}
	for k, r := range all {
		was, seen := t.resized.copied[k]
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
		t.resized.copied[k] = stateOf(r)
	}
	return nil
}

// readOld returns the records of the old programs that have not expired.
func (t *Table) readOld(ctx context.Context) (map[record.Key]*record.Record, error) {
	all := map[record.Key]*record.Record{}
	now, err := BootSeconds()
	if err != nil {
		return nil, err
	}
	return all, eachRecord(ctx, t.resized.maps, func(k record.Key, r *record.Record) error {
		if r.ExpiresSeconds > now {
			all[k] = new(*r)
		}
		return nil
	})
}

// copyRecord writes a record with its links. changed says that the old programs have changed it since the last copy.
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
		old.Row, old.Generation, old.SrcIdentity = has.Row, has.Generation, has.SrcIdentity
		old.ExpiresSeconds, old.Side = has.ExpiresSeconds, has.Side
		old.Pending, old.Last, old.Acked = has.Pending, has.Last, has.Acked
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
