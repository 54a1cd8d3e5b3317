package wal

import (
	"encoding/binary"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/x/frame"
)

const (
	magic      = "VARVEWAL"
	version    = 1
	headerSize = 64
	saltOffset = 24 // in the header
	frameSize  = 24 // size of a frame without its body
	entrySize  = 28 // size of an entry without data and extensions

	suffix    = ".wal"
	newSuffix = ".new" // suffix of a segment that is being prepared
)

// Kinds of frames. There is no kind 0, because zeros must not look like a frame.
const (
	kindEntries uint32 = iota + 1
	kindTruncation
	kindClosing
)

func appendHeader(b []byte, h header) []byte {
	var fields [headerSize - len(magic) - 8]byte
	binary.LittleEndian.PutUint64(fields[4:], h.number)
	binary.LittleEndian.PutUint64(fields[12:], h.salt)
	binary.LittleEndian.PutUint64(fields[20:], h.size)
	return frame.AppendFileHeader(b, magic, version, fields[:])
}

// header is the start of a segment. If a valid header has another version, only the field
// version is set.
type header struct {
	version uint32
	number  uint64
	salt    uint64
	size    uint64 // file size in bytes
}

// parseHeader returns the header and a description of the problem, or "" if there is none.
func parseHeader(b []byte) (header, string) {
	v, fields, problem := frame.ParseFileHeader(b, magic, headerSize)
	h := header{version: v}
	if v == version {
		h.number, h.salt, h.size = binary.LittleEndian.Uint64(fields[4:]), binary.LittleEndian.Uint64(fields[12:]), binary.LittleEndian.Uint64(fields[20:])
	}
	return h, problem
}

// unsalted is the format of frames, except for the salt of their segment.
var unsalted = frame.Format{CRCFirst: true, Fixed: frameSize - frame.Header, Padded: true}

// salted returns the format of the frames in a segment with this salt.
func salted(salt uint64) frame.Format {
	f := unsalted
	f.Seed = frame.Checksum(binary.LittleEndian.AppendUint64(nil, salt))
	return f
}

// frameContent is what a frame contains. body shares memory with the parsed bytes.
type frameContent struct {
	kind  uint32
	first uint64
	count int
	body  []byte
}

// contentOf reads a whole frame, without checking its CRC. It returns false if no frame can
// have this content.
func contentOf(whole []byte) (frameContent, bool) {
	c := frameContent{
		kind:  binary.LittleEndian.Uint32(whole[20:]),
		first: binary.LittleEndian.Uint64(whole[8:]),
		count: int(binary.LittleEndian.Uint32(whole[16:])),
		body:  whole[frameSize:unsalted.Size(whole)],
	}
	if c.kind == kindEntries {
		return c, c.count > 0 && c.count <= len(c.body)/entrySize
	}
	return c, c.kind == kindTruncation || c.kind == kindClosing
}

// mayBeFrame is for [frame.Format.Find].
func mayBeFrame(whole []byte) bool {
	_, ok := contentOf(whole)
	return ok
}

// parseFrame reads the frame at the start of b. problem is "" if the frame is valid.
func parseFrame(b []byte, format frame.Format) (c frameContent, size int, problem string) {
	if whole := format.Cut(b); whole != nil {
		if c, ok := contentOf(whole); ok {
			return c, len(whole), format.Check(whole)
		}
	}
	return frameContent{}, 0, "the bytes are not a frame"
}

// beginFrame appends the header of a frame. The caller may append entries, and then ends the
// frame with the format of its segment.
func beginFrame(b []byte, kind uint32, first uint64, count int) []byte {
	b = binary.LittleEndian.AppendUint64(frame.Begin(b), first)
	b = binary.LittleEndian.AppendUint32(b, uint32(count))
	return binary.LittleEndian.AppendUint32(b, kind)
}

// sizeOf returns the encoded size of an entry.
func sizeOf(e *raft.Log) int { return entrySize + len(e.Data) + len(e.Extensions) }

func appendEntry(b []byte, e *raft.Log) []byte {
	b = binary.LittleEndian.AppendUint64(b, e.Term)
	var at int64
	if !e.AppendedAt.IsZero() {
		at = e.AppendedAt.UnixNano()
	}
	b = binary.LittleEndian.AppendUint64(b, uint64(at))
	b = binary.LittleEndian.AppendUint32(b, uint32(e.Type))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Data)))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Extensions)))
	b = append(b, e.Data...)
	return append(b, e.Extensions...)
}

// entry copies the entry with an index out of a frame. It returns false if the frame does
// not contain it.
func (f *frameContent) entry(index uint64, e *raft.Log) bool {
	b := f.body
	for i := f.first; ; i++ {
		if len(b) < entrySize {
			return false
		}
		data, extensions := int(binary.LittleEndian.Uint32(b[20:])), int(binary.LittleEndian.Uint32(b[24:]))
		end := entrySize + data + extensions
		if len(b) < end {
			return false
		}
		if i < index {
			b = b[end:]
			continue
		}
		*e = raft.Log{Index: index, Term: binary.LittleEndian.Uint64(b), Type: raft.LogType(binary.LittleEndian.Uint32(b[16:]))}
		if at := int64(binary.LittleEndian.Uint64(b[8:])); at != 0 {
			e.AppendedAt = time.Unix(0, at)
		}
		rest := append([]byte(nil), b[entrySize:end]...)
		if data > 0 {
			e.Data = rest[:data:data]
		}
		if extensions > 0 {
			e.Extensions = rest[data:]
		}
		return true
	}
}
