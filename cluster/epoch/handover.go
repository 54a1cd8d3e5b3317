package epoch

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/varve-net/varve/log"
)

// If only workers have the log, none of them may begin an epoch, since it would become a voter by its own word.
// A machine of the control plane takes the log from one of them (ADR 128):
//
//	worker                     machine without a log
//	marks an Offer      --->   chooses the best one
//	                    <---   marks a Request
//	Send                --->   Receive, then Begin

// Offer says that a worker would hand its log over.
type Offer struct {
	Key string `json:"key"` // see [Watcher.Key]
	// Ended is the epoch of the record whose voters are gone. The offer counts for no other.
	Ended    uint64       `json:"ended"`
	Epoch    uint64       `json:"epoch"` // of its log
	Revision log.Revision `json:"revision"`
}

// Request asks a worker for the log that it has offered.
type Request struct {
	Key     string `json:"key"` // see [Watcher.Key]
	From    string `json:"from"`
	Address string `json:"address"` // "HOST:PORT"
}

// Peer is the other machine of a handover.
type Peer struct {
	Name, Key string
	Address   string // only with Send
}

// handover is what a [Watcher] remembers of one.
type handover struct {
	offer   Offer   // for the next mark
	request Request // for the next mark
	since   time.Time
	failed  []string // the workers whose logs did not arrive
	// received is the offer whose log the caller has.
	received Offer
}

// Received reports whether the log of a decision to Receive has arrived.
func (w *Watcher) Received(d Decision, ok bool) {
	w.handover.received = Offer{}
	if ok {
		w.handover.received = d.chosen
		return
	}
	w.handover.failed = append(w.handover.failed, d.Peer.Name)
}

// offer decides for a node that has a log, and must leave the next epoch to the control plane. ok is false if the node
// belongs to the control plane, or no machine does.
func (w *Watcher) offer(ctx context.Context, self Self, r Record) (d Decision, ok bool, _ error) {
	for m, err := range w.Registry.Machines(ctx, true) {
		if err != nil || m.Name == w.Node {
			return Decision{}, false, err
		}
		if !ok || m.hasLog() {
			d.Waits = waitsFor(m.Name)
		}
		ok = true
		if m.Mark != nil && m.Mark.Request.From == w.Node {
			d.Action = Send
			d.Receivers = append(d.Receivers, Peer{Name: m.Name, Key: m.Mark.Request.Key, Address: m.Mark.Request.Address})
		}
	}
	d.offer = Offer{Key: w.Key, Ended: r.Epoch, Epoch: self.Epoch, Revision: self.Revision}
	return d, ok, nil
}

// offers returns the machines that offer their logs, the best first. It returns none if the control plane has a log.
func (w *Watcher) offers(ctx context.Context, r Record) (all []*Machine, _ error) {
	for m, err := range w.Registry.Machines(ctx, false) {
		if err != nil || (m.ControlPlane && m.hasLog()) {
			return nil, err
		}
		if m.Mark != nil && m.Mark.Offer.Key != "" && m.Mark.Offer.Ended == r.Epoch {
			all = append(all, m)
		}
	}
	slices.SortStableFunc(all, func(a, b *Machine) int {
		return cmp.Or(cmp.Compare(b.Mark.Offer.Epoch, a.Mark.Offer.Epoch), cmp.Compare(b.Mark.Offer.Revision, a.Mark.Offer.Revision))
	})
	return all, nil
}

// inherit decides for a machine that may vote and has no log, while the record's voters are gone. ok is false if there
// is no offer.
func (w *Watcher) inherit(ctx context.Context, r Record, now time.Time) (d Decision, ok bool, _ error) {
	offers, err := w.offers(ctx, r)
	if err != nil {
		return d, false, err
	}
	h := &w.handover
	if len(offers) == 0 {
		*h = handover{}
		return d, false, nil
	}
	if h.received.Key != "" && h.received.Ended == r.Epoch {
		next := Record{Epoch: max(r.next(), h.received.Epoch+1), Founder: w.Node, Version: r.Version}
		return Decision{Action: Begin, Record: next, Inherits: true}, true, w.Registry.Swap(ctx, next)
	}
	if h.since.IsZero() {
		h.since = now
	}
	d.Waits = "the voters are gone for good, and this node takes the longest log of the workers"
	if now.Sub(h.since) < claimFor {
		return d, true, nil
	}
	best := slices.IndexFunc(offers, func(m *Machine) bool { return !slices.Contains(h.failed, m.Name) })
	if best < 0 {
		h.failed = nil
		best = 0
	}
	from := offers[best]
	d.request = Request{Key: w.Key, From: from.Name, Address: w.Address}
	if w.marked.Request == d.request {
		d.Action = Receive
		d.Peer = Peer{Name: from.Name, Key: from.Mark.Offer.Key}
		d.Offers = len(offers)
		d.chosen = from.Mark.Offer
	}
	return d, true, nil
}
