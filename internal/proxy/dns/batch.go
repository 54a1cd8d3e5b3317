package dns

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// observed is one event of a batch.
type observed struct {
	key     endpointKey
	event   *eventpb.DnsObserved
	expires []expiry // may contain an address twice until events is called
	// removeFirst says that the journal must first get a record that removes the addresses.
	removeFirst bool
	record      int // number of the event's record in the batch
	// answers are the answers from which the event was made. If the event cannot be applied, they get the error.
	answers []*pendingAnswer
}

// expiry is when an address expires by the monotonic clock.
type expiry struct {
	addr netip.Addr
	at   int64
}

// batch has the events that are written together.
type batch struct {
	k      *keeper
	events []*observed
	by     map[batchKey]*observed
	// limit is the limit for each endpoint. It was computed when the batch had limitAt addresses; 0: not
	// computed yet.
	limit, limitAt int
	size           map[endpointKey]int // number of addresses that each endpoint gets in this batch
	sum            int                 // sum of all values in size
}

type batchKey struct {
	endpoint endpointKey
	name     string
}

func newBatch(k *keeper) *batch {
	return &batch{k: k, by: map[batchKey]*observed{}, size: map[endpointKey]int{}}
}

// event returns the event for a name, and adds one if the batch has none.
func (b *batch) event(key endpointKey, name string) *observed {
	id := batchKey{key, name}
	o := b.by[id]
	if o == nil {
		o = &observed{key: key, event: &eventpb.DnsObserved{
			Node: b.k.cfg.Node, Ref: &eventpb.EndpointRef{Namespace: key.namespace, Name: key.name}, Incarnation: key.incarnation, Name: name,
		}}
		b.by[id] = o
		b.events = append(b.events, o)
	}
	return o
}

func (o *observed) add(a netip.Addr, expires int64) {
	o.expires = append(o.expires, expiry{a, expires})
}

// events returns the final events for a name, with sorted addresses: one, several if there are too many
// addresses for one event, or none.
func (o *observed) events() (out []*observed) {
	// If an address is there twice, the later expiry counts.
	slices.SortFunc(o.expires, func(a, b expiry) int { return cmp.Or(a.addr.Compare(b.addr), cmp.Compare(b.at, a.at)) })
	o.expires = slices.CompactFunc(o.expires, func(a, b expiry) bool { return a.addr == b.addr })
	if len(o.expires) <= eventpb.MaxNameAddresses && len(o.expires) > 0 {
		return []*observed{o}
	}
	for part := range slices.Chunk(o.expires, eventpb.MaxNameAddresses) {
		out = append(out, &observed{key: o.key, expires: part, removeFirst: o.removeFirst, answers: o.answers, event: &eventpb.DnsObserved{
			Node: o.event.Node, Ref: o.event.Ref, Incarnation: o.event.Incarnation, Name: o.event.Name, Chain: o.event.Chain,
		}})
	}
	return out
}

// records returns the records for the journal, with times of the wall clock.
func (o *observed) records(now clock) (records [][]byte, err error) {
	o.event.Addresses = make([]*eventpb.DnsAddress, len(o.expires))
	for i, x := range o.expires {
		o.event.Addresses[i] = &eventpb.DnsAddress{Address: x.addr.AsSlice(), ExpiresUnixNs: now.unix(x.at)}
	}
	events := []*eventpb.Event{{Payload: &eventpb.Event_DnsObserved{DnsObserved: o.event}}}
	if o.removeFirst {
		var all [][]byte
		for _, a := range o.event.Addresses {
			all = append(all, a.Address)
		}
		events = slices.Insert(events, 0, &eventpb.Event{Payload: &eventpb.Event_DnsCollected{DnsCollected: &eventpb.DnsCollected{
			Node: o.event.Node, Ref: o.event.Ref, Incarnation: o.event.Incarnation, Name: o.event.Name, Addresses: all,
		}}})
	}
	for _, e := range events {
		data, err := e.MarshalVT()
		if err != nil {
			return nil, fmt.Errorf("event: %w", err)
		}
		records = append(records, data)
	}
	return records, nil
}

func (b *batch) add(l *pendingAnswer) {
	r := b.k.rules.Load().endpoints[l.answer.Ruling.Endpoint]
	if r == nil {
		return // the endpoint was removed
	}
	if l.err = b.admit(r.key(), l); l.err != nil {
		return
	}
	o := b.event(r.key(), string(l.answer.Name))
	o.answers = append(o.answers, l)
	o.event.Chain = textsOf(l.answer.Chain)
	for _, a := range l.answer.Addresses {
		o.add(a.Addr, l.at+int64(b.k.lifetime(a.TTLSeconds)))
	}
}

func textsOf(names [][]byte) (texts []string) {
	for _, n := range names {
		texts = append(texts, string(n))
	}
	return texts
}

// admit returns an error if an endpoint's share has no room for an answer.
func (b *batch) admit(key endpointKey, l *pendingAnswer) error {
	k := b.k
	k.mu.Lock()
	defer k.mu.Unlock()
	if b.limit == 0 || b.sum-b.limitAt > k.capacity/64 && k.memory.size+b.sum > k.capacity/2 {
		b.limit, b.limitAt = k.memory.limit(k.cfg.MaxEndpointAddresses, k.capacity, b.size), b.sum
	}
	if err := k.admit(k.memory.endpoint(key, k.rules.Load()), l, b.size[key], b.limit); err != nil {
		return err
	}
	b.size[key] += len(l.answer.Addresses)
	b.sum += len(l.answer.Addresses)
	return nil
}

// refreshAtOnce is how many names are refreshed in one batch, since answers wait for the batch.
const refreshAtOnce = 128

// refresh adds later expiries of some names, and returns whether there are more.
func (b *batch) refresh() (more bool) {
	b.k.mu.Lock()
	defer b.k.mu.Unlock()
	some := 0
	for n := range b.k.refreshes {
		if some == refreshAtOnce {
			return true
		}
		some++
		delete(b.k.refreshes, n)
		o := b.event(n.endpoint.key, n.name)
		if o.event.Chain == nil {
			o.event.Chain = n.chain
		}
		for _, x := range n.addresses {
			if x.expires > x.journalExpiry {
				o.add(x.addr, x.expires)
			}
		}
	}
	return false
}

// commit passes the events to the journal's backlog and then applies them. After an error
// nothing has changed.
func (b *batch) commit() error {
	k := b.k
	now := k.clock()
	// Only responses must survive a kill. The next process takes later expiries from the map.
	var records, promised [][]byte
	var events []*observed
	for _, o := range b.events {
		events = append(events, o.events()...)
	}
	for _, o := range events {
		rs, err := o.records(now)
		if err != nil {
			return err
		}
		records = append(records, rs...)
		o.record = len(records) - 1
		if len(o.answers) > 0 {
			promised = append(promised, rs...)
		}
	}
	if len(records) == 0 {
		return nil
	}
	first, err := k.backlog.Add(records, promised)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.rules.Load()
	for _, o := range events {
		e := k.memory.endpoint(o.key, r)
		for _, a := range k.memory.observe(e, first+uint64(o.record), o.event, now) {
			x := e.address(o.event.Name, a)
			if err := k.write(e, a); err != nil {
				// The address is not open. Reset its expiry, so that the next answer tries again.
				x.extend(longAgo)
				for _, l := range o.answers {
					l.err = err
				}
			}
			k.noteOpenState(e.names[o.event.Name], x, now.monotonicNS)
		}
		if n := e.names[o.event.Name]; n != nil && len(n.addresses) > k.cfg.MaxAddresses {
			k.wakeCollector()
		}
	}
	k.updateGauges()
	return nil
}
