package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// shipLinger is how long the agent waits for more changes before it appends an event.
	shipLinger = 250 * time.Millisecond
	// shipBurst is how many events a node may append in a row. After that, shipEvery is the time between two
	// events, however many names the containers ask for.
	shipBurst = 20
	shipEvery = 10 * time.Second
	// shipBytes is the approximate size limit of one event.
	shipBytes = 256 << 10
	// shipRetry is the pause before a proxy that does not answer is called again.
	shipRetry = 500 * time.Millisecond
)

// errStaleDiff means that another event of this node came first. So the differences have to be computed again.
var errStaleDiff = errors.New("another event of this node's names came first")

// dnsFacts records in the log which addresses are open on this node because of DNS answers. It compares the
// state with the addresses that the DNS proxy has open, and appends the difference as an event. At its start
// it compares everything, later only the names that changed. So it needs no memory of earlier events,
// whichever process dies: if an event was lost, the difference is still there and is appended again.
type dnsFacts struct {
	log     factLog
	view    func() fsm.View
	proxy   link.Proxy
	cluster string
	node    string
	actor   string
	// rewrite writes the rules file again.
	rewrite func(context.Context) error
	// behind returns whether events of this node still wait for the log. One of them may create an endpoint,
	// and the log accepts no names for an unknown endpoint. nil: never.
	behind func() bool
	logger *slog.Logger

	makeTurn sync.Once
	turn     chan struct{} // full while somebody ships

	tokens float64 // how many events may be appended now
	filled time.Time
}

// factLog appends several events in one batch; each is applied or refused by itself. raftlog.Log implements
// it.
type factLog interface {
	AppendEach(ctx context.Context, events ...*eventpb.Event) ([]log.Result, error)
}

// run appends changes until ctx ends.
func (d *dnsFacts) run(ctx context.Context) {
	said, began := "", time.Now()
	for ctx.Err() == nil {
		err := d.follow(ctx)
		if ctx.Err() != nil {
			return
		}
		if text := fmt.Sprint(err); err != nil && !errors.Is(err, errStaleDiff) && text != said && time.Since(began) > unhealthyAfter { // at a node's first start, the proxy may not run yet
			d.logger.Warn("cannot copy the DNS proxy's changes to the log, which lacks new addresses of DNS names meanwhile", "error", err)
			said = text
		}
		timing.Sleep(ctx, shipRetry)
	}
}

// follow appends changes until there is an error.
func (d *dnsFacts) follow(ctx context.Context) error {
	s, err := d.proxy.Status(ctx)
	if err != nil {
		return err
	}
	if s.Cluster != d.cluster || s.Node != d.node {
		return fmt.Errorf("%w: cluster %q node %q, want %q and %q", link.ErrOtherNode, s.Cluster, s.Node, d.cluster, d.node)
	}
	if s.Rules == 0 && d.rewrite != nil {
		if err := d.rewrite(ctx); err != nil {
			return err
		}
	}
	if s.Lost {
		seed := d.seed()
		if err := d.proxy.Seed(ctx, seed); err != nil {
			return err
		}
		d.logger.Info("the DNS proxy had lost its journal; it got the addresses in the log", "names", len(seed))
	} else if s.Last == 0 {
		// The log does not say when addresses expire, so they are not opened again.
		if names := len(d.seed()); names > 0 {
			d.logger.Warn("the DNS proxy has lost its journal and its map; containers have to resolve these names again", "names", names)
		}
	}
	for after := uint64(0); ; {
		changes, err := d.proxy.Changes(ctx, after, shipLinger)
		if err != nil || changes == nil || ctx.Err() != nil {
			return err
		}
		n, err := d.ship(ctx, changes)
		if err != nil {
			return err
		}
		after = changes.Last
		d.pause(ctx, n)
	}
}

// ship appends the part of some changes that the log lacks, and returns how many events it needed. Callers take turns,
// because the events have consecutive numbers.
func (d *dnsFacts) ship(ctx context.Context, changes *link.Changes) (int, error) {
	d.makeTurn.Do(func() { d.turn = make(chan struct{}, 1) })
	select {
	case d.turn <- struct{}{}:
		defer func() { <-d.turn }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if d.behind != nil && d.behind() {
		return 0, errStaleDiff
	}
	return d.append(ctx, difference(d.view(), d.node, changes))
}

// pause waits after events were appended, to keep the limits shipBurst and shipEvery.
func (d *dnsFacts) pause(ctx context.Context, events int) {
	now := time.Now()
	if d.filled.IsZero() {
		d.tokens, d.filled = shipBurst, now
	}
	d.tokens = min(shipBurst, d.tokens+float64(now.Sub(d.filled))/float64(shipEvery)) - float64(events)
	d.filled = now
	if d.tokens < 0 {
		timing.Sleep(ctx, min(shipEvery, time.Duration(-d.tokens*float64(shipEvery))))
	}
}

// seed returns the open addresses on this node that the log has.
func (d *dnsFacts) seed() (out []*eventpb.DnsObserved) {
	view := d.view()
	for n := range view.Names() {
		e, ok := view.Endpoint(n.Endpoint)
		if !ok || e.Node != d.node {
			continue
		}
		o := &eventpb.DnsObserved{Node: d.node, Ref: refOf(n.Endpoint), Incarnation: e.Incarnation, Name: n.Name, Chain: n.Chain}
		for _, a := range n.Addresses {
			x := &eventpb.DnsAddress{Address: a.Addr.AsSlice()}
			if a.ExpiresNS != fsm.UntilClosed {
				x.ExpiresUnixNs = a.ExpiresNS
			}
			o.Addresses = append(o.Addresses, x)
		}
		out = append(out, o)
	}
	return out
}

func refOf(ref fsm.EndpointRef) *eventpb.EndpointRef {
	return &eventpb.EndpointRef{Namespace: ref.Namespace, Name: ref.Name}
}

// append appends the changes, and returns how many events it needed.
func (d *dnsFacts) append(ctx context.Context, changed []*eventpb.DnsNames) (int, error) {
	if len(changed) == 0 {
		return 0, nil
	}
	n, ok := d.view().Node(d.node)
	if !ok {
		return 0, fmt.Errorf("node %s: is not in the log", d.node)
	}
	var events []*eventpb.Event
	for _, endpoints := range parts(changed) {
		e := &eventpb.Event{
			Actor:   &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: d.actor},
			Origin:  &eventpb.Origin{Cluster: d.cluster, Node: d.node},
			Payload: &eventpb.Event_DnsChanged{DnsChanged: &eventpb.DnsChanged{Node: d.node, Endpoints: endpoints}},
			// If this event is based on an older state, its number is already taken, and the log ignores it.
			JournalSeq: n.DNSSeq + uint64(len(events)) + 1,
		}
		var err error
		if e.Stream, err = log.StreamOf(e); err != nil {
			return 0, fmt.Errorf("names of node %s: %w", d.node, err)
		}
		events = append(events, e)
	}
	wait, cancel := context.WithTimeout(ctx, cluster.FactTimeout)
	defer cancel()
	results, err := d.log.AppendEach(wait, events...)
	if err != nil {
		return 0, fmt.Errorf("names of node %s: %w", d.node, err)
	}
	for _, r := range results {
		switch r.Outcome {
		case log.OutcomeApplied:
		case log.OutcomeRejected:
			d.logger.Error("the log refused an event about addresses of DNS names", "reason", r.Reason)
		default:
			return 0, errStaleDiff
		}
	}
	return len(events), nil
}

// parts splits changes into parts that each fit into one event.
func parts(changed []*eventpb.DnsNames) (out [][]*eventpb.DnsNames) {
	size := shipBytes
	for _, x := range changed {
		var in *eventpb.DnsNames // the current event's part of x
		for _, n := range x.Names {
			if size += n.SizeVT(); size >= shipBytes {
				out, size, in = append(out, nil), n.SizeVT(), nil
			}
			if in == nil {
				in = &eventpb.DnsNames{Ref: x.Ref, Incarnation: x.Incarnation}
				last := len(out) - 1
				out[last] = append(out[last], in)
			}
			in.Names = append(in.Names, n)
		}
	}
	return out
}

// difference returns the changes after which the state has the same open addresses as the proxy.
func difference(view fsm.View, node string, c *link.Changes) (out []*eventpb.DnsNames) {
	told := map[fsm.EndpointRef]bool{}
	for _, x := range c.Endpoints {
		ref := fsm.EndpointRef{Namespace: x.Ref.GetNamespace(), Name: x.Ref.GetName()}
		e, ok := view.Endpoint(ref)
		if !ok || e.Node != node || e.Incarnation != x.Incarnation {
			continue // the endpoint is gone, and so are its addresses
		}
		told[ref] = true
		d := &eventpb.DnsNames{Ref: x.Ref, Incarnation: x.Incarnation}
		names := map[string]bool{}
		for _, n := range x.Names {
			names[n.Name] = true
			known, _ := view.NameOf(ref, n.Name)
			d.Names = append(d.Names, nameDifference(known, fsm.AcceptedPart(n))...)
		}
		if x.Whole || c.Whole {
			d.Names = append(d.Names, closing(view, ref, names)...)
		}
		if len(d.Names) > 0 {
			out = append(out, d)
		}
	}
	if !c.Whole {
		return out
	}
	for e := range view.Endpoints() {
		if e.Node != node || told[e.Ref] {
			continue
		}
		if names := closing(view, e.Ref, nil); len(names) > 0 {
			out = append(out, &eventpb.DnsNames{Ref: refOf(e.Ref), Incarnation: e.Incarnation, Names: names})
		}
	}
	return out
}

// closing returns changes that close all names of an endpoint which the proxy does not have.
func closing(view fsm.View, ref fsm.EndpointRef, has map[string]bool) (out []*eventpb.DnsName) {
	for n := range view.NamesOf(ref) {
		if !has[n.Name] {
			out = append(out, nameDifference(n, &eventpb.DnsName{Name: n.Name, Chain: n.Chain})...)
		}
	}
	return out
}

// nameDifference returns the changes from a name in the state (nil if the state does not have it) to the
// addresses that are open now. An address that opened and closed before the log had it is in both lists of
// the event.
func nameDifference(known *fsm.Name, is *eventpb.DnsName) []*eventpb.DnsName {
	open := addresses(is.Opened)
	var opened, closed []netip.Addr
	has := map[netip.Addr]bool{}
	if known != nil {
		for _, a := range known.Addresses {
			has[a.Addr] = a.ExpiresNS == fsm.UntilClosed
			if _, ok := slices.BinarySearchFunc(open, a.Addr, netip.Addr.Compare); !ok {
				closed = append(closed, a.Addr)
			}
		}
	}
	for _, a := range open {
		if !has[a] {
			opened = append(opened, a)
		}
	}
	for _, a := range addresses(is.Closed) {
		if _, ok := has[a]; !ok {
			opened, closed = append(opened, a), append(closed, a)
		}
	}
	var out []*eventpb.DnsName
	opens, closes := inOrder(opened), inOrder(closed)
	for len(opens)+len(closes) > 0 {
		n := &eventpb.DnsName{Name: is.Name, Chain: is.Chain}
		n.Opened, opens = cut(opens)
		if len(opens) == 0 { // an address that opened and closed must open first
			n.Closed, closes = cut(closes)
		}
		out = append(out, n)
	}
	return out
}

// cut splits off as many addresses as one event may have for a name.
func cut(all [][]byte) (some, rest [][]byte) {
	n := min(len(all), eventpb.MaxNameAddresses)
	return all[:n], all[n:]
}

// inOrder returns the addresses sorted and encoded, as events have them.
func inOrder(all []netip.Addr) [][]byte {
	slices.SortFunc(all, netip.Addr.Compare)
	all = slices.Compact(all)
	out := make([][]byte, len(all))
	for i, a := range all {
		out[i] = a.AsSlice()
	}
	return out
}

func addresses(raw [][]byte) []netip.Addr {
	out := make([]netip.Addr, 0, len(raw))
	for _, b := range raw {
		if a, ok := netip.AddrFromSlice(b); ok {
			out = append(out, a)
		}
	}
	return out
}
