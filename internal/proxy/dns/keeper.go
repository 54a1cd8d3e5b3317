package dns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/journal"
)

// keeper stores the addresses in DNS answers: in memory, in the journal, and in the map `fqdn`. Nothing else
// writes to journal and map. It is safe for concurrent use.
type keeper struct {
	cfg     *Config
	maps    *bpf.Objects
	journal *journal.Journal // gets its records from backlog; it holds its lock across syncs
	backlog *Backlog
	rules   *atomic.Pointer[rules]
	flush   func() // sends the answers that were released
	metrics *Metrics
	logger  *slog.Logger

	// writing is held while the next events are chosen, written and applied, so that they are applied in the order of
	// the journal. Lock it before mu. Responses wait for both locks, so nobody may wait for the disk while holding one.
	writing sync.Mutex
	// compacting is held during a compaction of the journal, and during a handover.
	compacting sync.Mutex
	// mu guards the following fields, and writes to the map.
	mu     sync.Mutex
	memory *memory
	// refreshes are names with an expiry that is later than in the journal.
	refreshes map[*knownName]bool
	// row is a buffer for writes to the map.
	row struct {
		key   abi.FQDNKey
		value abi.FQDNValue
	}
	// opened counts new rows of the map. It is increased after a row was written.
	opened atomic.Uint64

	clock  func() clock // readClock, except in tests
	offset int64        // difference of the clocks for the times in the journal; guarded by writing

	queueMu sync.Mutex
	queue   []*pendingAnswer
	ready   chan struct{}

	collectNow chan struct{}
	capacity   int   // number of addresses that fit into the map; see capacityOf
	compacted  int64 // size of the journal after it was last compacted; guarded by compacting

	// Changes for the agent; guarded by mu.

	changed     uint64        // number of the newest change
	answered    uint64        // the last number that was sent to the agent
	changesWait chan struct{} // gets a value when there are new changes
	// journalLost says that the journal was lost or damaged. Then the map may have correct rows that are not in
	// memory, until the agent has sent the addresses in the log.
	journalLost bool
}

var _ relay.Learner = (*keeper)(nil)

var errMapFull = errors.New("no room")

// pendingAnswer is an answer whose addresses are not all open yet.
type pendingAnswer struct {
	answer *relay.Exchange
	at     int64 // on the monotonic clock
	waiter relay.Waiter
	err    error // the error, if only this answer was refused
}

func newKeeper(cfg *Config, maps *bpf.Objects, r *atomic.Pointer[rules], m *Metrics) *keeper {
	return &keeper{
		cfg: cfg, maps: maps, rules: r, metrics: m, logger: cfg.Logger, flush: func() {},
		memory: newMemory(), refreshes: map[*knownName]bool{}, clock: readClock, offset: readClock().offset(),
		ready: make(chan struct{}, 1), collectNow: make(chan struct{}, 1), changesWait: make(chan struct{}, 1), capacity: capacityOf(int(maps.FQDN.MaxEntries())),
	}
}

// lifetime returns how long an address with a TTL is open.
func (k *keeper) lifetime(ttlSeconds uint32) time.Duration {
	return max(time.Duration(ttlSeconds)*time.Second+k.cfg.TTLGrace, k.cfg.MinTTL, minLifetime)
}

// The expiry in the journal may be earlier than the real one, by the address's lifetime divided by refreshShare, or
// by refreshLeast if that is more. So the proxy does not write a record for each answer about a popular name. The
// difference matters only after a crash of the machine: then the address may expire that much earlier.
const (
	refreshShare = 4
	refreshLeast = 30 * time.Second
)

// Known implements relay.Learner.
func (k *keeper) Known(answer *relay.Exchange) bool {
	r := k.rules.Load().endpoints[answer.Ruling.Endpoint]
	if r == nil || !loggableName(answer.Name) {
		return true // no rule limits what this endpoint may reach
	}
	now := k.clock().monotonicNS
	k.mu.Lock()
	defer k.mu.Unlock()
	e := k.memory.endpoints[r.key()]
	if e == nil {
		return false
	}
	n := e.names[string(answer.Name)]
	if n == nil {
		return false
	}
	var buf [8]*knownAddress
	known := buf[:0]
	for i := range answer.Addresses {
		x := n.addresses.get(answer.Addresses[i].Addr)
		if x == nil {
			return false
		}
		known = append(known, x)
	}
	for i, x := range known {
		a := &answer.Addresses[i]
		lifetime := k.lifetime(a.TTLSeconds)
		expires := now + int64(lifetime)
		if expires <= x.expires || !x.extend(expires) {
			continue
		}
		if len(n.classes) > 0 {
			if err := k.extend(e, a.Addr); err != nil {
				k.logger.Debug("address not opened", "name", n.name, "address", a.Addr, "error", err)
				x.extend(longAgo)
				return false
			}
		}
		k.noteOpenState(n, x, now)
		if x.expires-x.journalExpiry > int64(max(lifetime/refreshShare, refreshLeast)) {
			k.refreshes[n] = true
		}
	}
	return true
}

// loggableName returns whether a name can be in an event. No rule matches other names.
func loggableName(name []byte) bool {
	if len(name) > 255 {
		return false
	}
	for _, b := range name {
		if b == '\\' || b <= ' ' || b >= 0x7f || b == '/' {
			return false
		}
	}
	return true
}

// Learn implements relay.Learner.
func (k *keeper) Learn(e *relay.Exchange, w relay.Waiter) {
	k.enqueue(e, w)
	timing.Wake(k.ready)
}

func (k *keeper) enqueue(e *relay.Exchange, w relay.Waiter) {
	l := &pendingAnswer{answer: e, at: k.clock().monotonicNS, waiter: w}
	k.queueMu.Lock()
	defer k.queueMu.Unlock()
	k.queue = append(k.queue, l)
}

// refreshEvery is how often later expiries are written to the journal.
const refreshEvery = time.Second

// run writes the waiting answers to the journal and applies them, in batches. Answers that arrive while a
// batch is written are in the next one.
func (k *keeper) run(ctx context.Context) error {
	t := timing.NewTicker(refreshEvery)
	defer t.Stop()
	for {
		refresh := false
		select {
		case <-ctx.Done():
			for k.batch(true) {
			}
			return nil
		case <-k.ready:
		case <-t.C:
			k.followClock()
			k.sweep()
			refresh = true
		}
		for more := k.batch(refresh); more; {
			more = k.batch(true)
		}
	}
}

// batch handles all waiting answers and, if refresh is set, some later expiries. It returns whether
// more expiries are waiting.
func (k *keeper) batch(refresh bool) (more bool) {
	k.writing.Lock()
	return k.batchAndUnlock(refresh)
}

// batchAndUnlock is batch for a caller that holds k.writing.
func (k *keeper) batchAndUnlock(refresh bool) (more bool) {
	k.queueMu.Lock()
	answers := k.queue
	k.queue = nil
	k.queueMu.Unlock()
	b := newBatch(k)
	for _, l := range answers {
		b.add(l)
	}
	if refresh {
		more = b.refresh()
	}
	err := b.commit()
	k.writing.Unlock()
	for _, l := range answers {
		if l.err == nil {
			l.err = err
		}
		l.waiter.Learned(l.err)
	}
	if len(answers) > 0 {
		k.flush()
	}
	return more
}

// write updates the row of an address in the map. The caller holds k.mu.
func (k *keeper) write(e *endpointMemory, addr netip.Addr) error {
	err := k.update(e, addr, ebpf.UpdateAny)
	k.opened.Add(1)
	return err
}

// extend is like write for an address that already has a row, so it does not count as opened.
func (k *keeper) extend(e *endpointMemory, addr netip.Addr) error {
	err := k.update(e, addr, ebpf.UpdateExist)
	if errors.Is(err, ebpf.ErrKeyNotExist) {
		return k.write(e, addr)
	}
	return err
}

// close is like write for an address that now expires earlier. If there is no row, none is added.
func (k *keeper) close(e *endpointMemory, addr netip.Addr) error {
	err := k.update(e, addr, ebpf.UpdateExist)
	if errors.Is(err, ebpf.ErrKeyNotExist) {
		return nil
	}
	return err
}

func (k *keeper) update(e *endpointMemory, addr netip.Addr, flags ebpf.MapUpdateFlags) error {
	if e.rules == nil {
		return nil
	}
	key, value := &k.row.key, &k.row.value
	*key = abi.FQDNKey{Endpoint: e.rules.ID, Addr: abi.AddrFrom(addr)}
	var unfit int
	var ok bool
	*value, unfit, ok = e.row(addr)
	if unfit > 0 {
		k.metrics.unfit.Add(float64(unfit))
		k.logger.Warn("an address has more classes of names than fit; some rules do not open it", "endpoint", e.key.name, "address", addr, "left_out", unfit)
	}
	if !ok {
		return k.maps.Latest().DeleteName(*key)
	}
	err := k.maps.Latest().FQDN.Update(key, value, flags)
	if isFull(err) {
		return fmt.Errorf("map fqdn: %s: %w, %d rows; raise its size with --bpf-map-max fqdn=ENTRIES", addr, errMapFull, k.maps.Latest().FQDN.MaxEntries())
	}
	if err != nil {
		return fmt.Errorf("map fqdn: %s: %w", addr, err)
	}
	return nil
}

// updateGauges updates the metrics with the number of names and addresses. The caller holds k.mu.
func (k *keeper) updateGauges() {
	k.metrics.names.Set(float64(k.memory.names))
	k.metrics.addresses.Set(float64(k.memory.addresses))
}

func (k *keeper) wakeCollector() {
	timing.Wake(k.collectNow)
}
