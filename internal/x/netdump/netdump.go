// Package netdump reads whole lists from the kernel through netlink.
package netdump

import (
	"context"
	"errors"

	"github.com/vishvananda/netlink"
)

// Whole repeats a dump until the kernel does not report an interruption, or ctx ends. An interrupted dump may be
// incomplete.
func Whole[T any](ctx context.Context, dump func() ([]T, error)) ([]T, error) {
	for {
		items, err := dump()
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			return items, err
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
}
