package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

// keptObjects is how many decoded objects a [Reader] keeps in memory.
const keptObjects = 4

// Reader reads the newest log of an archive. It fetches an object only when somebody asks for a record or a checkpoint
// in it, and checks that it continues the chain of the one before. It is safe for concurrent use.
type Reader struct {
	// Node has written the newest records.
	Node string

	ctx     context.Context // of OpenReader, since OpenCheckpoint has none
	dir     string          // has the objects that were fetched
	cluster string
	first   log.Revision
	newest  log.Record

	mu      sync.Mutex
	c       *catalogue
	pieces  []piece
	decoded []decoded // the last one was used last
}

type decoded struct {
	object
	*content
}

var (
	_ past.Log         = (*Reader)(nil)
	_ past.Checkpoints = (*Reader)(nil)
)

// OpenReader lists the archive, and fetches its newest records. The caller must call Close.
func (a *Archive) OpenReader(ctx context.Context) (*Reader, error) {
	c, err := a.listLog(ctx)
	if err != nil {
		return nil, err
	}
	r := &Reader{ctx: ctx, c: c, pieces: c.pieces()}
	r.dir, err = os.MkdirTemp("", "varve-archive-")
	if err != nil {
		return nil, err
	}
	cached := *a
	cached.store, c.Archive = cache{a.store, r.dir}, &cached
	for len(r.pieces) > 0 {
		last := r.pieces[len(r.pieces)-1].until
		got, _, err := r.find(ctx, last)
		if errors.Is(err, log.ErrCorrupt) { // the pieces are without that object now
			continue
		}
		if err != nil {
			return nil, errors.Join(err, r.Close())
		}
		r.Node, r.cluster, r.first, r.newest = got.Node, got.Cluster, r.pieces[0].first, got.records[last-got.records[0].Revision]
		return r, nil
	}
	return nil, errors.Join(append(c.damage(0), fmt.Errorf("%s has no records that can be read", c.url(c.tip.name())), r.Close())...)
}

// listLog lists an archive that must have a log.
func (a *Archive) listLog(ctx context.Context) (*catalogue, error) {
	c, err := a.listChecked(ctx)
	if err == nil && c.tip == nil {
		return nil, cmp.Or(c.lostEnd(),
			fmt.Errorf("%s has no log; give what the agents have as --archive", strings.Join(append(c.notes(), a.url(a.branch)), "\n")))
	}
	return c, err
}

// Close removes the objects that were fetched.
func (r *Reader) Close() error { return os.RemoveAll(r.dir) }

// Past returns what answers questions about the log. There, "-2h" means two hours before the newest record.
func (r *Reader) Past() *past.Past {
	return past.New(past.Config{Log: r, Cluster: r.cluster, Checkpoints: r, Now: func() time.Time { return time.Unix(0, r.newest.TimeNS) }})
}

// Head implements [past.Log].
func (r *Reader) Head() (log.Revision, log.Hash) { return r.newest.Revision, r.newest.Chain }

// SignedHead returns the newest signed head of the log, or nil.
func (r *Reader) SignedHead(ctx context.Context) (*witness.Head, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var objects []object
	for _, p := range r.pieces {
		if p.until == p.last { // else its head may be one of abandoned records
			objects = append(objects, p.object)
		}
	}
	return newestHead(ctx, r.c.Archive, objects)
}

// First implements [past.Log].
func (r *Reader) First() log.Revision { return r.first }

// ReadsAreCostly tells package past to replay no more records than a question needs.
func (r *Reader) ReadsAreCostly() {}

// Warnings describes the lost parts of the log and the objects that are not used, as far as they are known by now.
func (r *Reader) Warnings() (out []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, err := range r.c.damage(0) {
		out = append(out, err.Error())
	}
	for o, err := range r.c.bad {
		if o.kind == kindCheckpoint && errors.Is(err, log.ErrCorrupt) {
			out = append(out, err.Error())
		}
	}
	return append(out, r.c.notes()...)
}

// Read implements [past.Log]. The error wraps log.ErrCorrupt if no intact object has a record.
func (r *Reader) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	if first < r.first {
		return fmt.Errorf("revision %d (the oldest in the archive is %d): %w", first, r.first, log.ErrCompacted)
	}
	var chain log.Hash // before next; zero: unknown
	for next, last := first, min(last, r.newest.Revision); next <= last; {
		if err := ctx.Err(); err != nil {
			return err
		}
		r.mu.Lock()
		got, p, err := r.find(ctx, next)
		if err == nil && !chain.IsZero() && got.chainAt(next-1) != chain {
			err = r.c.damaged(p.object, fmt.Errorf("it belongs to another log than revision %d", next-1))
		}
		r.mu.Unlock()
		if err != nil {
			return err
		}
		for _, record := range got.records[next-p.first : min(last, p.until)-p.first+1] {
			if err := fn(record); err != nil {
				return err
			}
		}
		next, chain = p.until+1, got.chainAt(p.until)
	}
	return nil
}

// find returns the object with a revision. The caller must hold mu.
func (r *Reader) find(ctx context.Context, revision log.Revision) (*content, piece, error) {
	for {
		i := sort.Search(len(r.pieces), func(i int) bool { return r.pieces[i].until >= revision })
		if i == len(r.pieces) || r.pieces[i].first > revision {
			return nil, piece{}, r.lost(revision, i)
		}
		p := r.pieces[i]
		got, err := r.fetch(ctx, p.object)
		if err == nil && i > 0 {
			if err = r.checkLink(ctx, r.pieces[i-1], p, got); err != nil && !errors.Is(err, log.ErrCorrupt) {
				return nil, p, err
			}
		}
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, log.ErrCorrupt) {
			return got, p, err
		}
		if err := r.drop(ctx, p.object, err); err != nil {
			return nil, p, err
		}
	}
}

// checkLink checks that an object continues the chain of the one before it. The name of that one usually tells.
func (r *Reader) checkLink(ctx context.Context, before, p piece, got *content) error {
	at := before.until
	if at+1 < p.first || (at == before.last && short(got.chainAt(at)) == before.chain) {
		return nil
	}
	earlier, _, err := r.find(ctx, at)
	switch {
	case errors.Is(err, log.ErrCorrupt): // the earlier one is to blame
		return nil
	case err == nil && earlier.chainAt(at) != got.chainAt(at):
		return r.c.damaged(p.object, fmt.Errorf("it belongs to another log than revision %d", at))
	}
	return err
}

// drop stops using an object. If it is gone, a writer may have merged it, so drop lists again.
func (r *Reader) drop(ctx context.Context, o object, why error) (err error) {
	if r.c.drop(o, why); errors.Is(why, fs.ErrNotExist) {
		err = r.c.load(ctx)
	}
	r.pieces = r.c.pieces()
	return err
}

// lost returns the error for a revision that no piece has. next is the index of the piece after it.
func (r *Reader) lost(revision log.Revision, next int) error {
	gap := span{revision, max(revision, r.newest.Revision)}
	if next < len(r.pieces) {
		gap.last = r.pieces[next].first - 1
	}
	if next > 0 {
		gap.first = r.pieces[next-1].until + 1
	}
	b := r.c.tip
	for _, p := range slices.Backward(r.c.lineage()) {
		if gap.first <= p.until {
			b = p.branch
		}
	}
	return r.c.lost(b, gap)
}

func (r *Reader) fetch(ctx context.Context, o object) (got *content, err error) {
	if i := slices.IndexFunc(r.decoded, func(d decoded) bool { return d.object == o }); i >= 0 {
		got = r.decoded[i].content
		r.decoded = slices.Delete(r.decoded, i, i+1)
	} else {
		got, err = r.c.fetchRecords(ctx, o)
		if err != nil {
			return nil, err
		}
	}
	r.decoded = append(r.decoded, decoded{o, got})
	if len(r.decoded) > keptObjects {
		r.decoded = slices.Delete(r.decoded, 0, 1)
	}
	return got, nil
}

// Checkpoints implements [past.Checkpoints].
func (r *Reader) Checkpoints() (all []log.Revision) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, o := range slices.Backward(r.c.checkpoints()) {
		if o.last <= r.newest.Revision {
			all = append(all, o.last)
		}
	}
	return slices.Compact(all)
}

// OpenCheckpoint implements [past.Checkpoints].
func (r *Reader) OpenCheckpoint(at log.Revision) (io.ReadCloser, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	err := fmt.Errorf("%s has no checkpoint of revision %d", r.c, at)
	for _, o := range r.c.checkpoints() {
		if o.last != at {
			continue
		}
		var raw []byte
		raw, err = r.c.fetch(r.ctx, o)
		if err == nil {
			return io.NopCloser(bytes.NewReader(raw)), nil
		}
		if errors.Is(err, log.ErrCorrupt) {
			r.c.drop(o, err)
		}
	}
	return nil, err
}

// cache is a store that keeps in a directory what it has fetched. An audit reads some records several times.
type cache struct {
	store
	dir string
}

func (c cache) get(ctx context.Context, key string) ([]byte, error) {
	path := filepath.Join(c.dir, strings.ReplaceAll(key, "/", "_"))
	data, err := os.ReadFile(path)
	if err == nil {
		return data, nil
	}
	data, err = c.store.get(ctx, key)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(path, data, 0o600); err != nil { // callers must not take this error for a missing object
		return nil, errors.Join(fmt.Errorf("%s; give $TMPDIR more space", err.Error()), ignoreMissing(os.Remove(path)))
	}
	return data, nil
}
