package history

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/varve-net/varve/log"
)

// walkBlocks calls fn for each block of a packed file until it returns false. It reads only
// the headers. After damage, it continues with the next valid one.
func walkBlocks(f io.ReaderAt, size int64, fn func(h *blockHeader, offset int64) bool) error {
	buf := make([]byte, blockHeaderSize)
	for offset := int64(headerSize); offset < size; {
		n, err := f.ReadAt(buf, offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		h, problem := parseBlockHeader(buf[:n])
		if problem != "" {
			at, err := findBlock(f, offset+1, size)
			if err != nil || at < 0 {
				return err
			}
			offset = at
			continue
		}
		if !fn(&h, offset) {
			return nil
		}
		offset += blockHeaderSize + int64(h.payload)
	}
	return nil
}

// findBlock finds the next valid block header; -1 if there is none.
func findBlock(f io.ReaderAt, from, size int64) (int64, error) {
	rest := make([]byte, size-from)
	if _, err := f.ReadAt(rest, from); err != nil {
		return -1, err
	}
	for i := 0; ; i++ {
		next := bytes.Index(rest[i:], []byte(blockMagic))
		if next < 0 {
			return -1, nil
		}
		i += next
		if _, problem := parseBlockHeader(rest[i:min(len(rest), i+blockHeaderSize)]); problem == "" {
			return from + int64(i), nil
		}
	}
}

// blockReader reads the records of a packed segment, block by block.
type blockReader struct {
	f      io.ReaderAt
	size   int64
	offset int64 // offset of the next block

	buf, raw []byte
	queue    []log.Record // records of the current block that were not returned yet
	records  []log.Record
	at       int64 // offset of the current block

	skipChainCheck bool         // do not check that each block continues the previous one
	chainRevision  log.Revision // chain is the value before this revision; 0: unknown
	chain          log.Hash
}

// next returns the next record; see reader.
func (b *blockReader) next() (log.Record, readStatus) {
	for len(b.queue) == 0 {
		if got := b.read(); got != (readStatus{}) {
			return log.Record{}, got
		}
	}
	r := b.queue[0]
	b.queue = b.queue[1:]
	return r, readStatus{offset: b.at}
}

// read reads the records of the next block into queue.
func (b *blockReader) read() readStatus {
	b.at = b.offset
	h, payload, got := b.load()
	if got != (readStatus{}) {
		got.offset = b.at
		return got
	}
	b.offset += blockHeaderSize + int64(h.payload)
	if h.kind == blockEnd {
		return readStatus{offset: b.at, err: io.EOF}
	}
	if h.kind != blockRecords {
		return readStatus{}
	}
	problem := ""
	if h.first == b.chainRevision && !b.skipChainCheck && h.before != b.chain {
		problem = fmt.Sprintf("the block continues chain %s, but the one before it ends with %s", h.before, b.chain)
	}
	b.chainRevision, b.chain = h.after(), h.chain
	if problem == "" {
		b.raw, problem = h.unpack(payload, b.raw)
	}
	if problem == "" {
		b.records, problem = h.parse(b.raw, b.records)
	}
	if problem != "" {
		return readStatus{offset: b.at, problem: problem, resumeAt: h.after()}
	}
	b.queue = b.records
	return readStatus{}
}

// load reads one block, but does not decompress its payload.
func (b *blockReader) load() (h blockHeader, payload []byte, got readStatus) {
	head := make([]byte, blockHeaderSize)
	n, err := b.f.ReadAt(head, b.offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return h, nil, readStatus{err: err}
	}
	if n == 0 {
		return h, nil, readStatus{problem: "the file ends without an end mark"}
	}
	h, problem := parseBlockHeader(head[:n])
	if problem != "" {
		return h, nil, readStatus{problem: problem}
	}
	if cap(b.buf) < int(h.payload) {
		// The buffer grows with the data that exists, not with the claimed length.
		if left := b.size - b.offset - blockHeaderSize; left < int64(h.payload) {
			return h, nil, readStatus{problem: fmt.Sprintf("a block of %d bytes, but only %d are left", h.payload, left)}
		}
		b.buf = make([]byte, h.payload)
	}
	payload = b.buf[:h.payload]
	if _, err := b.f.ReadAt(payload, b.offset+blockHeaderSize); errors.Is(err, io.EOF) {
		return h, nil, readStatus{problem: "the file ends within a block"}
	} else if err != nil {
		return h, nil, readStatus{err: err}
	}
	return h, payload, readStatus{}
}

// BlockEncoder encodes records for other nodes. It reuses its memory. The zero value is ready.
type BlockEncoder struct{ builder blockBuilder }

// Encode encodes consecutive records as one block, as in a packed segment. before is the
// chain value before them. The result is valid until the next call.
func (e *BlockEncoder) Encode(before log.Hash, records []log.Record) []byte {
	e.builder.chain = before
	for i := range records {
		e.builder.add(&records[i])
	}
	return e.builder.take()
}

// DecodeBlock decodes the first block in b, and returns the bytes after it. It checks the
// checksums and the chain values of the records. Their events do not share memory with b.
func DecodeBlock(b []byte) (records []log.Record, rest []byte, err error) {
	h, problem := parseBlockHeader(b)
	if problem == "" && len(b)-blockHeaderSize < int(h.payload) {
		problem = fmt.Sprintf("a block of %d bytes, but only %d are left", h.payload, len(b)-blockHeaderSize)
	}
	if problem == "" && h.kind != blockRecords {
		problem = fmt.Sprintf("a block of kind %d, want one with records", h.kind)
	}
	var raw []byte
	if problem == "" {
		b = b[blockHeaderSize:]
		b, rest = b[:h.payload], b[h.payload:]
		raw, problem = h.unpack(b, nil)
	}
	if problem == "" {
		records, problem = h.parse(raw, nil)
	}
	if problem != "" {
		return nil, nil, &log.CorruptError{Revision: h.first, What: problem}
	}
	return records, rest, nil
}
