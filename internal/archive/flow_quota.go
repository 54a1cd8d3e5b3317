package archive

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/durable"
)

var errNoRoom = errors.New("the disk has no room for copies of flows; free some space")

// minFileBytes is what a file counts at least. So the limit of bytes also limits inodes, and the memory of a listing.
const minFileBytes = 8 << 10

// quota is the folder of [FlowCopies]. It deletes objects to stay below a limit.
type quota struct {
	folder
	limit    func(used int64) (int64, error)
	isMember func(node string) bool
	now      func() time.Time

	mu      sync.Mutex
	counted bool
	used    int64 // at least the size of all objects
	// The ends of the newest objects that were deleted: of members, and of any node.
	membersUpToNS, allUpToNS int64
}

func (q *quota) put(ctx context.Context, key string, data []byte) error {
	if err := q.reserve(ctx, max(int64(len(data)), minFileBytes)); err != nil {
		return err
	}
	return q.folder.put(ctx, key, data)
}

// reserve makes room for some bytes.
func (q *quota) reserve(ctx context.Context, size int64) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	limit, err := q.limit(q.used)
	if err == nil && (!q.counted || q.used+size > limit) {
		limit, err = q.shrink(context.WithoutCancel(ctx), size)
	}
	if err != nil {
		return err
	}
	if q.used+size > limit {
		return errNoRoom
	}
	q.used += size
	return nil
}

// copyFile is an object of a [quota].
type copyFile struct {
	key        string
	toNS, size int64
}

// shrink counts the objects, and deletes some until size and a tenth of the limit are free. Those go first that a
// member still has itself, except for its last day: short-lived nodes need room too. Then the oldest ones go.
func (q *quota) shrink(ctx context.Context, size int64) (limit int64, err error) {
	entries, err := q.list(ctx, "")
	if err != nil {
		return 0, err
	}
	var ofMembers, others []copyFile
	q.counted, q.used = true, 0
	yesterdayNS := q.now().Add(-day).UnixNano()
	for key, e := range entries {
		node, name, _ := strings.Cut(key, "/")
		o, ok := parseFlowObject(name)
		if !ok {
			continue
		}
		f := copyFile{key: key, toNS: o.ToNS, size: max(e.size, minFileBytes)}
		q.used += f.size
		if o.ToNS < yesterdayNS && q.isMember(node) {
			ofMembers = append(ofMembers, f)
		} else {
			others = append(others, f)
		}
	}
	limit, err = q.limit(q.used)
	if err != nil {
		return 0, err
	}
	target := limit - limit/10 - size
	if target < 0 {
		target = limit // no deletion would make room
	}
	if err := q.deleteOldest(ctx, ofMembers, target, &q.membersUpToNS); err != nil {
		return 0, err
	}
	return limit, q.deleteOldest(ctx, others, target, &q.allUpToNS)
}

func (q *quota) deleteOldest(ctx context.Context, files []copyFile, target int64, upToNS *int64) error {
	slices.SortFunc(files, func(x, y copyFile) int { return cmp.Compare(x.toNS, y.toNS) })
	for _, f := range files {
		if q.used <= target {
			break
		}
		if err := q.remove(ctx, f.key); err != nil {
			return err
		}
		q.used -= f.size
		*upToNS = max(*upToNS, f.toNS)
	}
	return nil
}

// deletedUpTo returns the time up to which a node's objects would only be deleted again, or 0.
func (q *quota) deletedUpTo(node string) int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	limit, err := q.limit(q.used)
	switch {
	case err == nil && q.used < limit/2: // the disk has room again
		q.membersUpToNS, q.allUpToNS = 0, 0
	case q.isMember(node):
		return max(q.membersUpToNS, q.allUpToNS)
	}
	return q.allUpToNS
}

// removeLeftovers removes what a crash has left in a node's folder, and the folder if it is empty.
func (q *quota) removeLeftovers(node string) {
	entries, _ := os.ReadDir(q.path(node)) // the next sweep tries again
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") && strings.HasSuffix(e.Name(), durable.Unfinished) {
			_ = os.Remove(filepath.Join(q.path(node), e.Name())) // the next sweep tries again
		}
	}
	_ = os.Remove(q.path(node)) // it stays if it has files
}
