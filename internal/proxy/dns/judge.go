package dns

import (
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/dns/relay"
)

// judge decides for which names an endpoint may ask a server. It reads the maps like the BPF programs, and
// caches the result until a generation changes.
type judge struct {
	maps  *bpf.Objects
	rules *atomic.Pointer[rules]
	// opened is a counter that the keeper increases after adding a row to the map `fqdn`.
	opened *atomic.Uint64

	mu    sync.RWMutex
	cache map[rulingKey]*cachedRuling
}

var _ relay.Policy = (*judge)(nil)

// rulingKey is the key of a cached ruling.
type rulingKey struct {
	client   netip.Addr
	server   netip.AddrPort
	protocol uint8
}

// cachedRuling is a cached ruling, with the values that the counters had when it was computed.
type cachedRuling struct {
	generation uint32
	rules      *rules
	ruling     *relay.Ruling
	// dependsOnName says that the ruling would change if the endpoint learned the server's address from DNS. The
	// ruling was made when the map had no such row, and is valid until there is one.
	dependsOnName bool
	key           abi.FQDNKey
	opened        atomic.Uint64
}

// maxCachedRulings is the size of the cache.
const maxCachedRulings = 1 << 16

func newJudge(maps *bpf.Objects, r *atomic.Pointer[rules], opened *atomic.Uint64) *judge {
	return &judge{maps: maps, rules: r, opened: opened, cache: map[rulingKey]*cachedRuling{}}
}

// Rule implements relay.Policy.
func (j *judge) Rule(client netip.Addr, server netip.AddrPort, protocol uint8) *relay.Ruling {
	key := rulingKey{client, server, protocol}
	src, dst := abi.AddrFrom(client), abi.AddrFrom(server.Addr())
	// Read both before the policy rows, so that a cached ruling is never older than its counters.
	generation, r := j.maps.GenerationSum(src, dst), j.rules.Load()
	j.mu.RLock()
	f := j.cache[key]
	j.mu.RUnlock()
	if f != nil && f.generation == generation && f.rules == r && (!f.dependsOnName || j.stillNoRow(f)) {
		return f.ruling
	}
	f = &cachedRuling{generation: generation, rules: r}
	f.opened.Store(j.opened.Load())
	if lasts := j.lookup(f, src, dst, server.Port(), protocol); lasts {
		j.mu.Lock()
		defer j.mu.Unlock()
		if len(j.cache) >= maxCachedRulings {
			clear(j.cache)
		}
		j.cache[key] = f
	}
	return f.ruling
}

// stillNoRow returns whether the map `fqdn` certainly has no row for f's key.
func (j *judge) stillNoRow(f *cachedRuling) bool {
	opened := j.opened.Load()
	if f.opened.Load() == opened {
		return true
	}
	var v abi.FQDNValue
	if !errors.Is(j.maps.Latest().FQDN.Lookup(&f.key, &v), ebpf.ErrKeyNotExist) {
		return false
	}
	f.opened.Store(opened)
	return true
}

// lookup finds the ruling in the maps and rules. lasts is false if the ruling depends on the time, or if
// something could not be read.
func (j *judge) lookup(f *cachedRuling, client, server abi.Addr, port uint16, protocol uint8) (lasts bool) {
	r := f.rules
	pinned, err := j.maps.Reopen()
	if err != nil {
		return false
	}
	var at abi.IPCacheValue
	if err := pinned.IPCache.Lookup(&abi.IPCacheKey{Addr: client}, &at); err != nil || at.Ifindex == 0 {
		return false
	}
	var ep abi.EndpointValue
	if err := pinned.Endpoints.Lookup(&abi.EndpointKey{Ifindex: at.Ifindex}, &ep); err != nil {
		return false
	}
	out := &relay.Ruling{}
	f.ruling = out
	if e := r.endpoints[ep.ID]; e != nil {
		out.Endpoint, out.Namespace, out.Name = e.ID, e.Namespace, e.Name
	}
	f.key = abi.FQDNKey{Endpoint: ep.ID, Addr: server}
	maps, known := bpf.Lookup{Objects: pinned}, false
	d := abi.Decide(&maps, &ep.Egress, abi.Question{Direction: abi.Egress, Peer: maps.Peer(server), Protocol: protocol, Port: port}, func() (classes []uint64) {
		classes, known = maps.Names(f.key, monotonicSeconds())
		return classes
	})
	if maps.Err != nil {
		return false
	}
	f.dependsOnName = d.ByName
	switch {
	case d.Verdict == abi.VerdictDeny:
	case d.Verdict == abi.VerdictNone:
		out.Every = ep.Egress.Flags&abi.PolicyEnforced == 0
	case d.DNS == nil:
		out.Every, out.Row = true, d.Row.Value.Row
	default:
		// If the rules do not have the row, it allows nothing.
		row := d.DNS.Value.Row
		if s := r.rows[row]; s != nil && s.Set == nil {
			out.Every, out.Row = true, row
		} else if s != nil {
			out.Sets = []relay.NameSet{*s}
		}
	}
	return !known
}
