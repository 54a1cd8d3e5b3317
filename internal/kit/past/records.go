package past

import (
	"context"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/varve-net/varve/log"
)

const (
	// A block has blockRecords records. keptBlocks of the usual events need about 50 MiB.
	blockRecords = 256
	keptBlocks   = 512
	// blockBytes limits the events of a block. A log of large events is read again instead.
	blockBytes = 256 << 10
	// recordsKeptFor is how long after the last question its records are kept.
	recordsKeptFor = time.Minute
)

// recordCache has the records that questions have read last. A question replays records, searches them, and undoes them;
// only the first of these steps reads, unpacks and verifies them.
type recordCache struct {
	log Log

	mu     sync.Mutex
	blocks *lru.Cache[log.Revision, *recordBlock] // by revision/blockRecords; nil: empty
	expiry *time.Timer
}

// recordBlock has zero records where it lacks one. The lock of the cache guards it, but the bytes of an event never change.
type recordBlock struct {
	records [blockRecords]log.Record
	room    []byte // for further events
	bytes   int
}

// Read is Log.Read.
func (c *recordCache) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	head, _ := c.log.Head()
	if first < max(c.log.First(), 1) || first > min(last, head) { // the log knows the error, if any
		return c.log.Read(ctx, first, last, fn)
	}
	last = min(last, head)
	var known []log.Record
	for first <= last {
		var lacking log.Revision
		known, lacking = c.get(known[:0], first, last)
		for _, r := range known {
			if err := fn(r); err != nil {
				return err
			}
		}
		first += log.Revision(len(known))
		err := ctx.Err()
		if lacking > 0 && err == nil {
			err = c.readAndKeep(ctx, first, first+lacking-1, fn)
		}
		if err != nil {
			return err
		}
		first += lacking
	}
	return nil
}

// get appends the known records from first on, at most those of one block. If there is none, it says how many are lacking.
func (c *recordCache) get(known []log.Record, first, last log.Revision) (_ []log.Record, lacking log.Revision) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.keepAlive()
	for at := first; at <= last; {
		b, _ := c.blocks.Get(at / blockRecords)
		end := min(last, at|(blockRecords-1))
		for ; b != nil && at <= end; at++ {
			r := b.records[at%blockRecords]
			switch has := r.Revision != 0; {
			case has && lacking == 0:
				known = append(known, r)
			case has || len(known) > 0:
				return known, lacking
			default:
				lacking++
			}
		}
		if len(known) > 0 {
			break
		}
		at, lacking = end+1, end+1-first
	}
	return known, lacking
}

// keepAlive delays the expiry. The caller must hold the lock.
func (c *recordCache) keepAlive() {
	if c.blocks != nil {
		c.expiry.Reset(recordsKeptFor)
		return
	}
	c.blocks = newLRU[log.Revision, *recordBlock](keptBlocks)
	c.expiry = time.AfterFunc(recordsKeptFor, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.blocks = nil
	})
}

func (c *recordCache) readAndKeep(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	if last-first >= keptBlocks*blockRecords { // its end would push out its beginning, and all else
		return c.log.Read(ctx, first, last, fn)
	}
	var b *recordBlock
	var number log.Revision
	return c.log.Read(ctx, first, last, func(r log.Record) error {
		c.mu.Lock()
		if b == nil || r.Revision/blockRecords != number {
			number = r.Revision / blockRecords
			b = c.block(number)
		}
		b.add(r)
		c.mu.Unlock()
		return fn(r)
	})
}

// block finds or makes a block. The caller must hold the lock.
func (c *recordCache) block(number log.Revision) *recordBlock {
	c.keepAlive()
	b, ok := c.blocks.Get(number)
	if !ok {
		b = new(recordBlock)
		c.blocks.Add(number, b)
	}
	return b
}

func (b *recordBlock) add(r log.Record) {
	size := len(r.Event)
	b.bytes += size
	if b.bytes > blockBytes {
		return
	}
	if size > len(b.room) {
		b.room = make([]byte, max(size, 16<<10))
	}
	copy(b.room, r.Event)
	r.Event, b.room = b.room[:size:size], b.room[size:]
	b.records[r.Revision%blockRecords] = r
}
