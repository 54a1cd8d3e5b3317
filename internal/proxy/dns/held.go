package dns

import (
	"errors"
	"net/netip"
	"runtime"
	"time"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
)

// The programs keep an expired address open while the endpoint has a connection to it (bpf/include/track/fqdn.h). They
// know only a few connections to each address. The collector finds the others.

// isOpen returns whether the endpoint may open a new connection to an address of a name. The caller holds k.mu.
func (k *keeper) isOpen(n *knownName, x *knownAddress, now int64) bool {
	if x.expires > now {
		return true
	}
	if len(n.classes) == 0 || n.endpoint.rules == nil {
		return false
	}
	key, src := n.endpoint.rules.ends(x.addr)
	maps := bpf.Lookup{Objects: k.maps.Latest()}
	return maps.Held(key, src, monotonicSeconds())
}

// ends returns the key of an address in the maps, and the endpoint's own address of the same family.
func (e *endpointRules) ends(to netip.Addr) (key abi.FQDNKey, src netip.Addr) {
	src = e.IPv6
	if to.Is4() {
		src = e.IPv4
	}
	return abi.FQDNKey{Endpoint: e.ID, Addr: abi.AddrFrom(to)}, src
}

// expiresSoon returns whether an address has expired, or may do so before the collector's round after the next one.
func (k *keeper) expiresSoon(x *knownAddress, now int64) bool {
	return x.expires <= now+int64(2*k.cfg.CollectInterval)
}

// noteFlows tells the programs about the connections to addresses that expire soon.
func (k *keeper) noteFlows(now int64, live map[liveFlow][]abi.FlowSlot) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	var errs []error
	r, seen := k.rules.Load(), 0
	for f, slots := range live {
		seen++
		if seen%noteAtOnce == 0 {
			k.mu.Unlock()
			runtime.Gosched()
			k.mu.Lock()
		}
		from := r.byAddr[f.from]
		if from == nil || k.memory.endpoints[from.key()] == nil {
			continue
		}
		for _, n := range k.memory.endpoints[from.key()].namesByAddr[f.to] {
			if len(n.classes) > 0 && k.expiresSoon(n.addresses.get(f.to), now) {
				key, src := from.ends(f.to)
				errs = append(errs, k.maps.Latest().NoteFlows(key, src, slots, monotonicSeconds()))
				break
			}
		}
	}
	return errors.Join(errs...)
}

const (
	// noteAtOnce is how many addresses noteFlows handles while answers wait.
	noteAtOnce = 128
	// heldFor is how far ahead Names puts the expiry of an address that a connection keeps open.
	heldFor = 5 * time.Second
)
