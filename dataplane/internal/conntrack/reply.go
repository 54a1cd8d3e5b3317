package conntrack

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
)

// Limits of the search for the nodes that forward clients.
const (
	maxForwarders   = 16
	forwarderSample = 1 << 15 // records
	forwarderPause  = 5 * time.Second
)

// forwarders has addresses with which other nodes forward clients. An event has the client's address, and the key of
// the record has the node's.
type forwarders struct {
	mu       sync.Mutex
	addrs    []netip.Addr
	searched time.Time
}

// Reply returns what has come back for a connection.
func (t *Table) Reply(ctx context.Context, o datapath.Opening) (datapath.Reply, error) {
	var r record.Record
	found, err := t.findOpened(o.Src, o, &r)
	if !found && err == nil && o.MayBeForwarded {
		found, err = t.findForwarded(ctx, o, &r)
	}
	if !found {
		return datapath.ReplyUnknown, err
	}
	return replyOf(&r, o.Protocol), nil
}

func replyOf(r *record.Record, protocol uint8) datapath.Reply {
	replied := r.Has(abi.CTSeenReply)
	accepted := r.Side[1-r.Opener()].TCP&abi.TCPSyn != 0
	switch {
	case r.Has(record.Unjudged | record.OneWay | abi.CTProxy):
		return datapath.ReplyUnknown
	case replied && (accepted || !r.Has(record.Refused) || !record.HasConnections(protocol)):
		return datapath.ReplyAnswered
	case replied, r.Has(record.Refused) && !record.HasConnections(protocol):
		return datapath.ReplyRefused
	}
	return datapath.ReplyNone
}

// findOpened reads the record of a connection whose packets come from src.
func (t *Table) findOpened(src netip.AddrPort, o datapath.Opening, r *record.Record) (bool, error) {
	key, side := record.KeyOf(src, o.Dst, o.Protocol)
	found, err := t.find(key, r)
	return found && r.Opener() == side, err
}

// findForwarded tries the known forwarders. If none has the connection, it searches for others.
func (t *Table) findForwarded(ctx context.Context, o datapath.Opening, r *record.Record) (bool, error) {
	f := &t.forwarders
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, addr := range f.addrs {
		if addr.Is4() != o.Dst.Addr().Is4() {
			continue
		}
		found, err := t.findOpened(netip.AddrPortFrom(addr, o.Src.Port()), o, r)
		if err != nil || (found && hidesClient(r, o)) {
			return found, err
		}
	}
	if time.Since(f.searched) < forwarderPause {
		return false, nil
	}
	f.searched = time.Now()
	return t.searchForwarders(ctx, o, r)
}

func hidesClient(r *record.Record, o datapath.Opening) bool {
	return !r.Has(record.Forwarded) || r.Service.Addr() == o.Src.Addr()
}

var errSampled = errors.New("the sample is complete")

// searchForwarders replaces the known forwarders with those in a sample of conntrack, and looks for one connection there.
func (t *Table) searchForwarders(ctx context.Context, o datapath.Opening, into *record.Record) (found bool, err error) {
	f := &t.forwarders
	f.addrs = nil
	read := 0
	err = eachRecord(ctx, t.records(), func(k record.Key, r *record.Record) error {
		read++
		if read > forwarderSample {
			return errSampled
		}
		if !r.Has(abi.CTHidden | record.Forwarded) {
			return nil
		}
		src := k.End(r.Opener())
		if len(f.addrs) < maxForwarders && !slices.Contains(f.addrs, src.Addr()) {
			f.addrs = append(f.addrs, src.Addr())
		}
		sameDestination := k.Protocol == o.Protocol && k.End(1-r.Opener()) == o.Dst
		if sameDestination && src.Port() == o.Src.Port() && hidesClient(r, o) {
			*into, found = *r, true
		}
		return nil
	})
	if errors.Is(err, errSampled) {
		return found, nil
	}
	return found, err
}

// UnansweredForwards calls fn for each client that the node has forwarded to another machine, and that has had no reply
// for a while. Its last packet came idle ago, or up to a second later.
func (t *Table) UnansweredForwards(ctx context.Context, fn func(o datapath.Opening, idle time.Duration)) error {
	const minIdle = 1200 * time.Millisecond
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return fmt.Errorf("boot clock: %w", err)
	}
	return eachRecord(ctx, t.records(), func(k record.Key, r *record.Record) error {
		lifetime := t.settings.OtherSeconds
		if record.HasConnections(k.Protocol) {
			lifetime = t.settings.TCPSynSeconds
		}
		idle := time.Duration(now.Nano()) - time.Duration(r.ExpiresSeconds-lifetime)*time.Second
		seesReplies := r.Has(record.Served) && !r.HasContainer() && !r.Has(record.OneWay|record.Direct|record.Moved|record.Detour)
		awaitsReply := seesReplies && !r.Has(abi.CTSeenReply|record.Refused) && !r.Ended()
		if awaitsReply && idle >= minIdle {
			fn(datapath.Opening{Src: record.End(r.Client, r.FirstPortBE), Dst: record.End(r.Backend, r.BackendPortBE), Protocol: k.Protocol}, idle)
		}
		return nil
	})
}
