package dataplane

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"
	"time"
	"unsafe"

	"github.com/cilium/ebpf/ringbuf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
)

// eventPause is how long the reader of the ring buffer pauses after it has read everything.
// The programs wake up a waiting reader (bpf_ringbuf_submit without flags does that if all
// earlier records were read), and a wake-up costs more than the packet of the event. With
// the pause, the first event after a quiet time is read at once, and the events shortly
// after it are read together, without a wake-up for each. The ring buffer holds 8,192
// events, which allows 400,000 a second during a pause.
const eventPause = 20 * time.Millisecond

// Events calls fn for each record of the ring buffer until ctx ends, and then returns nil.
// If fn returns an error, Events stops and returns it. A record comes at most 20 ms late.
// Only one reader is allowed: the error is ErrEventsBusy. If fn is too slow, events are
// lost and counted (Counters). At any time, fn is also called for connections that adopted
// containers already had.
func (d *Dataplane) Events(ctx context.Context, fn func(datapath.Event) error) error {
	if !d.eventsBusy.TryLock() {
		return ErrEventsBusy
	}
	defer d.eventsBusy.Unlock()
	d.eventHandler.Store(&fn)
	defer d.eventHandler.Store(nil)
	r, err := ringbuf.NewReader(d.objs.Events)
	if err != nil {
		return fmt.Errorf("map events: %w", err)
	}
	defer r.Close()
	// Close interrupts a blocked read. SetDeadline cannot do that: it would wait for the read.
	defer context.AfterFunc(ctx, func() { _ = r.Close() })()
	challenger, stop := d.startChallenger(ctx)
	defer stop()
	pause := time.NewTimer(eventPause)
	defer pause.Stop()
	var record ringbuf.Record
	for {
		err := r.ReadInto(&record)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return fmt.Errorf("map events: %w", err)
		}
		e, err := decodeEvent(record.RawSample)
		if err != nil {
			return err
		}
		if e.Reason == abi.TunnelSource {
			challenger.Refused(e.Src)
		}
		if !d.interfaces.IsReversedFlow(&e) {
			if err := fn(e); err != nil {
				return err
			}
		}
		if record.Remaining > 0 {
			continue
		}
		pause.Reset(eventPause)
		select {
		case <-ctx.Done():
			return nil
		case <-pause.C:
		}
	}
}

// report gives an event that no program has sent to the current reader of Events.
func (d *Dataplane) report(e datapath.Event) {
	if fn := d.eventHandler.Load(); fn != nil {
		_ = (*fn)(e)
	}
}

// The bits of abi.Event.DSCP, as in abi.h.
const (
	eventOpens     = 1 << 8
	eventContinues = 1 << 9
	eventForwarded = 1 << 10
)

// decodeEvent decodes a record that the programs wrote.
func decodeEvent(raw []byte) (datapath.Event, error) {
	var report abi.Report
	e := &report.Event
	// Decode by hand: the layout with its padding comes from the programs, and package
	// encoding/binary would add a microsecond to every new flow.
	size := int(unsafe.Sizeof(*e))
	// The kernel pads the records of the ring buffer to 8 bytes.
	if len(raw) < size {
		return datapath.Event{}, fmt.Errorf("map events: a record has %d bytes, an event %d", len(raw), size)
	}
	// The programs of the last release write only the event.
	copy(unsafe.Slice((*byte)(unsafe.Pointer(&report)), unsafe.Sizeof(report)), raw)
	return eventOf(&report), nil
}

func eventOf(report *abi.Report) datapath.Event {
	e := &report.Event
	be := binary.BigEndian
	out := datapath.Event{
		Type: e.Type, Reason: e.Reason, Direction: e.Direction, SinceBoot: time.Duration(e.TimeNS),
		Endpoint: e.Endpoint, Ifindex: int(e.Ifindex), EtherType: be.Uint16(e.EtherTypeBE[:]), Protocol: e.Protocol, DSCP: uint8(e.DSCP),
		SrcPort: be.Uint16(e.SrcPortBE[:]), DstPort: be.Uint16(e.DstPortBE[:]), Length: int(e.Length),
		SrcPeer: e.SrcPeer, DstPeer: e.DstPeer, Row: e.Row, Table: e.Table, Opens: e.DSCP&eventOpens != 0,
		Forwarded: e.DSCP&eventForwarded != 0,
		// With a conntrack entry, the reason would be PolicyRevoked.
		Untracked: e.DSCP&eventContinues != 0 && e.Type == abi.EventDrop && (e.Reason == abi.PolicyDefaultDeny || e.Reason == abi.PolicyDenied),
	}
	if !e.Src.IsZero() || !e.Dst.IsZero() {
		out.Src, out.Dst = e.Src.Addr(), e.Dst.Addr()
	}
	if port := be.Uint16(report.Dialled.PortBE[:]); port != 0 {
		out.Dialled = netip.AddrPortFrom(report.Dialled.Addr.Addr(), port)
	}
	return out
}
