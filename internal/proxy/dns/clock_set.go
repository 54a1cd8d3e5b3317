package dns

import "time"

// clockTolerance is how far the wall clock may move relative to the monotonic clock before the journal is
// written again. NTP makes smaller corrections all the time.
const clockTolerance = 5 * time.Second

// followClock writes all addresses to the journal again after somebody has set the wall clock. The times in the
// journal are those of the old clock. After a reboot, they would keep addresses open for too long, or close them too
// early. Before a reboot they do no harm, because the maps use the monotonic clock. A failed write is retried.
func (k *keeper) followClock() {
	k.writing.Lock()
	defer k.writing.Unlock()
	is := k.clock().offset()
	by := time.Duration(is - k.offset)
	if by.Abs() <= clockTolerance {
		return
	}
	b := newBatch(k)
	k.mu.Lock()
	for _, e := range k.memory.endpoints {
		for _, n := range e.names {
			o := b.event(e.key, n.name)
			// In the journal, a later expiry replaces an earlier one. For an earlier expiry, the old one must
			// first be removed.
			o.event.Chain, o.removeFirst = n.chain, by < 0
			for _, x := range n.addresses {
				o.add(x.addr, x.expires)
				x.journalExpiry = longAgo
			}
		}
	}
	clear(k.refreshes)
	k.mu.Unlock()
	if b.commit() != nil {
		return
	}
	k.offset = is
	k.logger.Warn("the wall clock was set; open addresses of DNS names expire at the same moment as before, and the journal gets the new times",
		"by", by, "names", len(b.events))
}
