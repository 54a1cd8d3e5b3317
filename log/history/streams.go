package history

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/fnv"
	"io"
	"os"

	"github.com/varve-net/varve/log"
)

// A packed segment ends with an index of its streams. For each block, it contains a Bloom filter with the streams of
// its events and the folders of these streams. So the events of one stream can be read without most other blocks: the
// false positive rate is one block in fifty. The end mark contains the offset of the index instead of a time. If there
// is no index, as in segments of older versions, or if it is damaged, all blocks are read.
//
//	index = (records uvarint | bytes of the block uvarint | filter length uvarint | filter)*, one for each block
const (
	filterBitsPerKey = 8
	filterProbes     = 5
)

// streamKey returns the key in the filter for a stream or folder, such as
// endpoint/shop/web-1 or endpoint/shop.
func streamKey(name []byte) uint64 {
	h := fnv.New64a()
	h.Write(name)
	return h.Sum64()
}

// filter is a Bloom filter.
type filter []byte

func makeFilter(keys map[uint64]struct{}) filter {
	f := make(filter, (len(keys)*filterBitsPerKey+7)/8)
	for key := range keys {
		f.probe(key, func(at uint64) bool { f[at/8] |= 1 << (at % 8); return true })
	}
	return f
}

// has is true for all keys of the filter, and for one in fifty others.
func (f filter) has(key uint64) bool {
	return len(f) > 0 && f.probe(key, func(at uint64) bool { return f[at/8]&(1<<(at%8)) != 0 })
}

// probe calls fn with the bits of a key until it returns false.
func (f filter) probe(key uint64, fn func(bit uint64) bool) bool {
	step := key>>32 | 1
	for range filterProbes {
		if !fn(key % (uint64(len(f)) * 8)) {
			return false
		}
		key += step
	}
	return true
}

// streamIndex builds the index while a segment is packed.
type streamIndex struct {
	keys map[uint64]struct{} // keys of the current block
	last []byte              // the last stream that was added
	out  []byte
}

// add adds the stream of an event.
func (x *streamIndex) add(event []byte) {
	stream := log.PeekStream(event)
	if bytes.Equal(stream, x.last) && len(x.keys) > 0 {
		return
	}
	x.last = append(x.last[:0], stream...)
	if x.keys == nil {
		x.keys = map[uint64]struct{}{}
	}
	for i, c := range stream {
		if c == '/' {
			x.keys[streamKey(stream[:i])] = struct{}{}
		}
	}
	x.keys[streamKey(stream)] = struct{}{}
}

// end ends a block with this many records and bytes.
func (x *streamIndex) end(records uint32, size int) {
	f := makeFilter(x.keys)
	x.out = binary.AppendUvarint(x.out, uint64(records))
	x.out = binary.AppendUvarint(x.out, uint64(size))
	x.out = binary.AppendUvarint(x.out, uint64(len(f)))
	x.out = append(x.out, f...)
	clear(x.keys)
}

// span is a range of revisions, both ends inclusive.
type span struct{ first, last log.Revision }

// ReadStreams does the same as ReadPresent for the records that belong to one of the given
// streams or folders. It also returns some others, so the caller must check each one.
func (h *History) ReadStreams(ctx context.Context, first, last log.Revision, streams []string, fn func(log.Record) error) error {
	keys := make([]uint64, len(streams))
	for i, s := range streams {
		keys[i] = streamKey([]byte(s))
	}
	for first <= last {
		if oldest := h.First(); first < oldest {
			return h.compacted(first, oldest)
		}
		seg, next, _ := h.segmentOf(first)
		if seg == nil {
			return nil
		}
		for _, s := range seg.spans(span{first, min(last, next-1)}, keys) {
			if err := h.ReadPresent(ctx, s.first, s.last, fn); err != nil {
				return err
			}
		}
		first = next
	}
	return nil
}

// spans returns the parts of a range that may contain one of the keys.
func (s *segment) spans(within span, keys []uint64) []span {
	index := s.streams()
	if index == nil {
		return []span{within}
	}
	var out []span
	d := byteDecoder{rest: index}
	for at := s.first; len(d.rest) > 0; {
		next := at + log.Revision(d.uvarint())
		d.uvarint()
		f := filter(d.take(d.uvarint()))
		if d.bad {
			return []span{within}
		}
		block := span{max(at, within.first), min(next-1, within.last)}
		at = next
		wanted := false
		for _, key := range keys {
			wanted = wanted || f.has(key)
		}
		switch n := len(out); {
		case !wanted || block.first > block.last:
		case n > 0 && out[n-1].last+1 == block.first:
			out[n-1].last = block.last
		default:
			out = append(out, block)
		}
	}
	return out
}

// streams reads the index of a segment. It returns nil if there is no valid index.
func (s *segment) streams() []byte {
	if s.version != versionPacked || s.unreadable != nil {
		return nil
	}
	f, err := os.Open(s.path)
	if err != nil {
		return nil
	}
	defer f.Close()
	size, offset := endOf(f)
	if offset == 0 {
		return nil
	}
	b := blockReader{f: f, size: size, offset: offset}
	head, payload, got := b.load()
	if !got.ok() || head.kind != blockStreams || head.first != s.first {
		return nil
	}
	raw, problem := head.unpack(payload, nil)
	if problem != "" {
		return nil
	}
	return raw
}

// endOf returns the size of a packed file, and the offset of its index of streams; 0: it
// has none.
func endOf(f *os.File) (size, streams int64) {
	info, err := f.Stat()
	if err != nil || info.Size() < headerSize+blockHeaderSize {
		return 0, 0
	}
	b := make([]byte, blockHeaderSize)
	if _, err := f.ReadAt(b, info.Size()-blockHeaderSize); err != nil && err != io.EOF {
		return 0, 0
	}
	end, problem := parseBlockHeader(b)
	if problem != "" || end.kind != blockEnd || end.timeNS < headerSize || end.timeNS >= info.Size() {
		return info.Size(), 0
	}
	return info.Size(), end.timeNS
}

// hasStreams reports whether a packed segment has an index of its streams. It checks only
// once.
func (s *segment) hasStreams() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.streamsChecked {
		if f, err := os.Open(s.path); err == nil {
			_, at := endOf(f)
			s.streamsChecked, s.hasStreamIndex = true, at > 0
			f.Close()
		}
	}
	return s.hasStreamIndex
}
