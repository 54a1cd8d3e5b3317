package bpf

import (
	"context"
	"errors"
	"fmt"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
)

// unjudged is a generation that no sum of slots in a new map can have. So the new rows
// judge a flow with it at its next packet.
const unjudged = ^uint32(0)

// flowCopy copies the flows of a predecessor. It copies each flow only once, so that later
// changes by the programs are not overwritten.
type flowCopy struct {
	o    *Objects
	from *predecessor
	done [2]map[string]bool // copied keys of ct4 and ct6
}

func newFlowCopy(o *Objects, from *predecessor) *flowCopy {
	return &flowCopy{o: o, from: from, done: [2]map[string]bool{{}, {}}}
}

// run copies the flows that were not copied yet. All of them count as within their holder's
// share, so a recount must follow.
func (c *flowCopy) run(ctx context.Context) error {
	for _, from := range []*ebpf.Map{c.from.ct4, c.from.ct4Overflow} {
		err := each(ctx, from, c.done[0], func(k, v []byte) error {
			key, value := c.from.convert.ct4(k, v)
			return c.o.CT4.Put(&key, unjudgedCopy(&value))
		})
		if err != nil {
			return fmt.Errorf("map ct4: %w", err)
		}
	}
	for _, from := range []*ebpf.Map{c.from.ct6, c.from.ct6Overflow} {
		err := each(ctx, from, c.done[1], func(k, v []byte) error {
			key, value := c.from.convert.ct6(k, v)
			return c.o.CT6.Put(&key, unjudgedCopy(&value))
		})
		if err != nil {
			return fmt.Errorf("map ct6: %w", err)
		}
	}
	return nil
}

func unjudgedCopy(v *abi.CTValue) *abi.CTValue {
	v.Generation = unjudged
	v.Flags &^= abi.CTOverflow
	return v
}

// each calls fn for all entries whose key is not in done, and adds the key to done. If entries are
// removed meanwhile, an iteration can jump back to its start and end too early. In that case the
// function iterates again. A nil map has no entries.
func each(ctx context.Context, m *ebpf.Map, done map[string]bool, fn func(key, value []byte) error) error {
	if m == nil {
		return nil
	}
	key, value := make([]byte, m.KeySize()), make([]byte, m.ValueSize())
	for {
		it := m.Iterate()
		for it.Next(&key, &value) {
			if err := ctx.Err(); err != nil {
				return err
			}
			if done[string(key)] {
				continue
			}
			if err := fn(key, value); err != nil {
				return err
			}
			done[string(key)] = true
		}
		if err := it.Err(); !errors.Is(err, ebpf.ErrIterationAborted) {
			return err
		}
	}
}
