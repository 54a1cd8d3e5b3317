package dns

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/proxy/link"
)

const (
	// rowsBatch is how many rows of the map are compared at once. Answers wait for at most one batch.
	rowsBatch = 4096
	// maxListedDifferences is how many differences are described. All are counted.
	maxListedDifferences = 100
)

// differences has the wrong rows of the map.
type differences struct {
	count  int
	listed []link.Difference
}

// rows reads the map. It may contain or lack rows that are written meanwhile.
func (k *keeper) rows(ctx context.Context) (map[abi.FQDNKey]abi.FQDNValue, error) {
	out := map[abi.FQDNKey]abi.FQDNValue{}
	pinned, err := k.maps.Reopen()
	if err != nil {
		return nil, err
	}
	k.mu.Lock()
	k.capacity = capacityOf(int(pinned.FQDN.MaxEntries())) // the agent may have changed the size
	k.mu.Unlock()
	err = dataplane.EachName(ctx, pinned.FQDN, func(keys []abi.FQDNKey, values []abi.FQDNValue) error {
		for i, key := range keys {
			out[key] = values[i]
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("map fqdn: %w", err)
	}
	return out, nil
}

// repair corrects the map, and returns the differences. It increases the generations of addresses that got
// rows, so that denied flows are judged again.
func (k *keeper) repair(ctx context.Context) (*differences, error) { return k.compare(ctx, true) }

// compare finds wrong rows. If a row seems wrong, it is read again while nothing is written, so that a new
// answer never counts as a difference.
func (k *keeper) compare(ctx context.Context, repair bool) (*differences, error) {
	have, err := k.rows(ctx)
	if err != nil {
		return nil, err
	}
	c := &comparison{keeper: k, repair: repair}
	var suspects []abi.FQDNKey
	k.mu.Lock()
	endpoints := slices.Collect(maps.Keys(k.memory.endpoints))
	k.mu.Unlock()
	for _, key := range endpoints {
		if err := ctx.Err(); err != nil {
			return &c.differences, err
		}
		suspects = append(suspects, c.endpoint(key, have)...)
	}
	// Delete superfluous rows first, to make room for missing ones.
	for batch := range slices.Chunk(append(slices.Collect(maps.Keys(have)), suspects...), rowsBatch) {
		k.mu.Lock()
		for _, key := range batch {
			c.checkRow(key)
		}
		k.mu.Unlock()
	}
	if len(c.toBump) > 0 {
		k.maps.BumpGenerations(c.toBump...)
	}
	return &c.differences, errors.Join(c.errs...)
}

// comparison is the state of one comparison.
type comparison struct {
	*keeper
	differences
	repair bool
	toBump []abi.Addr
	errs   []error
}

// endpoint removes the correct rows of one endpoint from have, and returns the keys of rows that seem to be
// missing or wrong.
func (c *comparison) endpoint(of endpointKey, have map[abi.FQDNKey]abi.FQDNValue) (suspects []abi.FQDNKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.memory.endpoints[of]
	if e == nil || e.rules == nil {
		return nil
	}
	for addr := range e.namesByAddr {
		key := abi.FQDNKey{Endpoint: e.rules.ID, Addr: abi.AddrFrom(addr)}
		v, _, ok := e.row(addr)
		was, found := have[key]
		delete(have, key)
		if ok != found || was != v {
			suspects = append(suspects, key)
		}
	}
	return suspects
}

// checkRow compares a row with the kernel's. The caller holds c.mu, so that nothing is written.
func (c *comparison) checkRow(key abi.FQDNKey) {
	var have, want *abi.FQDNValue
	v := new(abi.FQDNValue)
	switch err := c.maps.Latest().FQDN.Lookup(&key, v); {
	case err == nil:
		have = v
	case !errors.Is(err, ebpf.ErrKeyNotExist):
		c.errs = append(c.errs, fmt.Errorf("map fqdn: %w", err))
		return
	}
	var e *endpointMemory
	addr := key.Addr.Addr()
	if r := c.rules.Load().endpoints[key.Endpoint]; r != nil {
		if e = c.memory.endpoints[r.key()]; e != nil && e.rules == r {
			if w, _, ok := e.row(addr); ok {
				want = &w
			}
		}
	}
	if want == nil && c.journalLost {
		return
	}
	if have == nil && want == nil || have != nil && want != nil && *have == *want {
		return
	}
	c.count++
	if len(c.listed) < maxListedDifferences {
		c.listed = append(c.listed, link.Difference{Endpoint: key.Endpoint, Addr: addr, Have: have, Want: want})
	}
	switch {
	case !c.repair:
	case want != nil:
		c.errs = append(c.errs, c.write(e, addr))
		c.toBump = append(c.toBump, key.Addr)
	default:
		c.errs = append(c.errs, c.maps.Latest().DeleteName(key))
		c.toBump = append(c.toBump, key.Addr)
	}
}
