//go:build linux

package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// The copies have at most maxCopyBytes, and one of diskParts of the disk.
	maxCopyBytes = 1 << 30
	diskParts    = 20
	// They leave this much free, which is well above what stops the log.
	keepFreeBytes = 4 * durable.ReserveBytes
	keepFreeFiles = 32 * durable.ReserveFiles

	// fetchEvery is how often a voter compares its copies with those of the same other voters.
	fetchEvery = time.Hour
)

// keeper looks after the copies on this node.
type keeper struct {
	*FlowArchiveConfig
	copies   *FlowCopies
	fetching atomic.Bool // this voter may lack copies that others have
}

func newKeeper(c *FlowArchiveConfig) *keeper {
	k := &keeper{FlowArchiveConfig: c}
	k.fetching.Store(k.fetches())
	k.copies = OpenCopies(CopiesConfig{
		StateDir: c.StateDir,
		MaxAge:   c.MaxAge,
		Changed:  PolicyChanged(c.Log),
		Others:   k.others,
		IsMember: k.isMember,
		Limit:    k.limit,
	})
	return k
}

func (k *keeper) fetches() bool { return k.Votes && !k.ToArchive }

func (k *keeper) isMember(node string) bool {
	n, ok := k.View().Node(node)
	return ok && !n.Left
}

func (k *keeper) limit(used int64) (int64, error) {
	var disk unix.Statfs_t
	if err := unix.Statfs(k.StateDir, &disk); err != nil {
		return 0, fmt.Errorf("size of the disk of %s: %w", k.StateDir, err)
	}
	spare := int64(system.FreeBytes(&disk)) - keepFreeBytes
	if disk.Files > 0 && disk.Ffree < keepFreeFiles {
		spare = min(spare, 0)
	}
	return max(0, min(maxCopyBytes, int64(disk.Blocks)*disk.Frsize/diskParts, used+spare)), nil
}

// others returns the other voters, sorted.
func (k *keeper) others() (all []CopyHolder) {
	for _, v := range sortedVoters(k.Peers) {
		if v.Name != k.Node {
			all = append(all, holder{k.Peers, v})
		}
	}
	return all
}

// holders returns this voter, and then the others.
func (k *keeper) holders() []CopyHolder {
	return append([]CopyHolder{k.copies}, k.others()...)
}

// tidy keeps the copies within their age and size until ctx ends. A node that has lost its vote still has some.
func (k *keeper) tidy(ctx context.Context) {
	for minute := 0; timing.Sleep(ctx, time.Minute); minute++ {
		err := k.copies.Trim(ctx)
		if minute%60 != 0 {
			continue
		}
		err = errors.Join(err, k.copies.Sweep(ctx))
		if err != nil && ctx.Err() == nil {
			k.Logger.Warn("old copies of flows stay on this node; it tries again in an hour", "error", err)
		}
	}
}

// fetch gets the other voters' copies until ctx ends: at once when the voters change, and else every hour.
func (k *keeper) fetch(ctx context.Context) {
	var asked []CopyHolder
	var changed, due time.Time
	for pause := time.Duration(0); timing.Sleep(ctx, pause); pause = time.Second {
		others := k.others()
		if !slices.Equal(others, asked) {
			changed = time.Now()
		} else if time.Now().Before(due) {
			continue
		}
		asked = others
		all, err := k.copies.Fetch(ctx)
		k.fetching.Store(err != nil && !errors.Is(err, ErrNoCopies))
		wait := fetchEvery
		if err != nil || !all {
			wait = min(time.Since(changed), fetchEvery/6)
			k.Logger.Debug("this voter may lack copies of flows", "error", err)
		}
		due = time.Now().Add(wait)
	}
}
