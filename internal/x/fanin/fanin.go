// Package fanin makes one stream of the logs of many nodes: first their past, ordered by time, and then new entries as
// they arrive. A node that fails does not stop the others.
package fanin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// ErrLeft is the state of a source that is no longer followed, because it is no longer listed.
var ErrLeft = errors.New("it has left the cluster")

// Part says which entries a source is asked for. The zero Part means the past that the client has asked for.
type Part struct {
	// AfterNS, if it is not 0, asks for all entries after this time instead.
	AfterNS int64
	// Follow asks for new entries too.
	Follow bool
}

// Source is the log of one node.
type Source[T any] struct {
	Name string
	// Read sends entries, the oldest first. It must return when ctx ends or send fails.
	Read func(ctx context.Context, part Part, send func(T) error) error
	// EndNS is set for the sources in [Merge.Ended]: no entry is newer.
	EndNS int64
	// BeginNS, if set, says that no entry is older. The source is read, and needs memory, only from then on.
	BeginNS int64
}

// Merge describes one stream. Send, State and Live are never called at the same time, and their errors end the stream.
type Merge[T any] struct {
	// Sources returns the nodes to ask. While following, it is called every second.
	Sources func() []Source[T]
	// Ended are logs that get no new entries. With Last, only those are read that can change the result.
	Ended []Source[T]
	// Span returns the first and the last time of an entry. The first one decides the order.
	Span func(T) (firstNS, lastNS int64)
	// Last limits the past to this many of the newest entries; 0: no limit.
	Last   int
	Follow bool
	Send   func(T) error
	// State is told why a source has failed. While following, it also gets nil for one that is back or new, and [ErrLeft].
	State func(source string, err error) error
	// Live is called after the past was sent.
	Live func() error
}

// feed is a source while it is read.
type feed[T any] struct {
	Source[T]
	seenNS int64 // its entries up to this time were read
	down   bool  // the last read has failed

	entries chan T // of the past
	err     error  // set before entries is closed
	next    T
	nextNS  int64
}

// Run sends the stream. When following, it ends only with an error, such as that of ctx.
func (m *Merge[T]) Run(ctx context.Context) error {
	began := time.Now().UnixNano()
	feeds := newFeeds(m.Sources())
	if err := m.past(ctx, feeds); err != nil {
		return err
	}
	if err := m.Live(); err != nil || !m.Follow {
		return err
	}
	for _, f := range feeds {
		if !f.down || m.Last > 0 { // else the rest of its past comes when it is back
			f.seenNS = max(f.seenNS, began)
		}
	}
	return m.follow(ctx, feeds, began)
}

func newFeeds[T any](sources []Source[T]) (feeds []*feed[T]) {
	for _, s := range sources {
		feeds = append(feeds, &feed[T]{Source: s})
	}
	return feeds
}

func (m *Merge[T]) past(ctx context.Context, feeds []*feed[T]) error {
	ended := newFeeds(m.Ended)
	if m.Last == 0 {
		return m.byTime(ctx, slices.Concat(feeds, ended), m.Send)
	}
	var newest []T
	first := func(entry T) int64 { ns, _ := m.Span(entry); return ns }
	trim := func() {
		slices.SortStableFunc(newest, func(x, y T) int { return cmp.Compare(first(x), first(y)) })
		newest = slices.Delete(newest, 0, max(0, len(newest)-m.Last))
	}
	keep := func(entry T) error {
		newest = append(newest, entry)
		if len(newest)/2 > m.Last {
			trim()
		}
		return nil
	}
	if err := m.byTime(ctx, feeds, keep); err != nil {
		return err
	}
	slices.SortFunc(ended, func(x, y *feed[T]) int { return cmp.Compare(y.EndNS, x.EndNS) })
	for _, f := range ended {
		if trim(); len(newest) == m.Last && f.EndNS < first(newest[0]) {
			break
		}
		if err := m.byTime(ctx, []*feed[T]{f}, keep); err != nil {
			return err
		}
	}
	trim()
	for _, entry := range newest {
		if err := m.Send(entry); err != nil {
			return err
		}
	}
	return nil
}

// readAhead is how many entries of a source wait for their turn.
const readAhead = 64

// byTime reads the past of all feeds side by side, and sends it, the oldest entry first.
func (m *Merge[T]) byTime(ctx context.Context, feeds []*feed[T], send func(T) error) error {
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	start := func(f *feed[T]) {
		f.entries = make(chan T, readAhead)
		running.Go(func() {
			defer close(f.entries)
			f.err = f.Read(ctx, Part{}, func(entry T) error {
				select {
				case f.entries <- entry:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			})
		})
	}
	var waiting []*feed[T] // sorted by their next entry, the oldest last
	enqueue := func(f *feed[T]) {
		at, _ := slices.BinarySearchFunc(waiting, f.nextNS, func(other *feed[T], ns int64) int { return cmp.Compare(ns, other.nextNS) })
		waiting = slices.Insert(waiting, at, f)
	}
	advance := func(f *feed[T]) error {
		var more bool
		f.next, more = <-f.entries
		if !more {
			f.down = f.err != nil
			if f.down && ctx.Err() == nil {
				return m.State(f.Name, f.err)
			}
			return ctx.Err()
		}
		var lastNS int64
		f.nextNS, lastNS = m.Span(f.next)
		f.seenNS = max(f.seenNS, lastNS)
		enqueue(f)
		return nil
	}
	for _, f := range feeds {
		if f.BeginNS == 0 {
			start(f)
		}
	}
	for _, f := range feeds {
		if f.entries == nil {
			f.nextNS = f.BeginNS
			enqueue(f)
		} else if err := advance(f); err != nil {
			return err
		}
	}
	for len(waiting) > 0 {
		oldest := waiting[len(waiting)-1]
		waiting = waiting[:len(waiting)-1]
		if oldest.entries == nil {
			start(oldest)
		} else if err := send(oldest.next); err != nil {
			return err
		}
		if err := advance(oldest); err != nil {
			return err
		}
	}
	return nil
}
