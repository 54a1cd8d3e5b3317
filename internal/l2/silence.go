//go:build linux

package l2

import (
	"context"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/pins"
)

// disbeliefAfter is how long a node with a leader believes a claim that its log does not bear out. Such a claim is from
// before a restore, or from a node that lies. If it was true, its sender repeats it at once.
const disbeliefAfter = 15 * time.Second

// silence has the claims that the programs have taken, and that the log does not have yet.
type silence struct {
	silenced      map[abi.Addr]uint64
	silentSince   time.Time // zero: silenced is empty
	doubtingSince time.Time // since when the node has had both such claims and a leader
}

func (a *Announcer) isSilenced(addr netip.Addr) bool {
	return a.silenced[abi.AddrFrom(addr)] > a.plan.owned[addr].Revision
}

// readSilence reads the claims, and removes those that the log has overtaken.
func (a *Announcer) readSilence(ctx context.Context) error {
	rows, err := a.Kernel.Silenced().Rows(ctx)
	if err != nil {
		return err
	}
	var overtaken []abi.Addr
	for addr, revision := range rows {
		if revision <= uint64(a.plan.revision) || !a.plan.selected {
			overtaken = append(overtaken, addr)
			delete(rows, addr)
		}
	}
	if len(rows) == 0 {
		a.silence = silence{}
	} else {
		a.silenced = rows
		if a.silentSince.IsZero() {
			a.silentSince = time.Now()
		}
	}
	return a.Kernel.Silenced().Delete(overtaken)
}

// reviewSilence is called every second. It ends a silence that the log does not bear out.
func (a *Announcer) reviewSilence(ctx context.Context) {
	switch err := a.readSilence(ctx); {
	case err != nil:
		a.fail(err)
	case len(a.silenced) == 0 || a.LeaderErr() != nil:
		a.doubtingSince = time.Time{}
	case a.doubtingSince.IsZero():
		a.doubtingSince = time.Now()
	case time.Since(a.doubtingSince) > disbeliefAfter:
		a.Logger.Warn("another node has claimed addresses, but the log does not say that they have moved; this node answers for them again",
			"addresses", len(a.silenced))
		if err := a.Kernel.Silenced().Delete(slices.Collect(maps.Keys(a.silenced))); err != nil {
			a.fail(err)
			return
		}
		for addr := range a.silenced {
			a.put(addr.Addr(), series{next: time.Now().Add(objectionTime)})
		}
		a.session = rand.Uint64() // so that no recorded claim counts again
		a.refresh(ctx)
	}
}

// Silence ends all answers of the programs that are pinned in a folder. It is for a removed node, whose log may not say so.
func Silence(pinDir string) error { return pins.Clear(pinDir, "l2_links") }
