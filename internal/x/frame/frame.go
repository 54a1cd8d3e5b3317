// Package frame has what all files of records share: the history, Raft's log, the journals, the flow record
// and the DNS proxy's seed. Each record is in a frame, so that a reader knows its length and finds damage:
//
//	length of the body u32 | CRC32C of length and body u32 | body
//
// Numbers are little-endian. Files on disk must stay readable, so a Format says in which details the frames
// of one kind of file differ from this.
//
// A crash can leave a torn end: the last write is there only in part. It differs from damage in that no valid
// frame of a later write follows. Format.Find looks for one.
package frame

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// Header is how many bytes come before a body.
const Header = 8

// Format describes the frames of one kind of file.
type Format struct {
	CRCFirst bool   // the CRC comes before the length
	BodyOnly bool   // the CRC does not cover the length
	Fixed    int    // bytes at the start of each body that the length does not count
	Padded   bool   // zeros fill each frame up to a multiple of 8 bytes; the CRC covers them
	Seed     uint32 // the CRC begins with this value: the Checksum of a salt
}

// Plain is the format that the package comment shows. Use it for a new kind of file.
var Plain Format

// Begin appends space for a header. The caller then appends the body, and calls End.
func Begin(b []byte) []byte { return append(b, make([]byte, Header)...) }

// End completes the frame that begins at b[start] and reaches to the end of b.
func (f Format) End(b []byte, start int) []byte {
	size := len(b) - start
	b = append(b, make([]byte, f.Pad(size)-size)...)
	length, crc := f.fields(b[start:])
	binary.LittleEndian.PutUint32(length, uint32(size-Header-f.Fixed))
	binary.LittleEndian.PutUint32(crc, f.sum(b[start:]))
	return b
}

// Pad returns the size of a frame of n bytes with its padding.
func (f Format) Pad(n int) int {
	if f.Padded {
		return (n + 7) &^ 7
	}
	return n
}

// Size returns the size of the frame with this header, without padding. The header may be damaged, so the
// caller must check that the size is possible.
func (f Format) Size(header []byte) int {
	length, _ := f.fields(header)
	return Header + f.Fixed + int(binary.LittleEndian.Uint32(length))
}

// Cut returns the frame at the start of b with its padding, or nil if b is too short. It does not check the CRC.
func (f Format) Cut(b []byte) []byte {
	if len(b) < Header {
		return nil
	}
	if size := f.Pad(f.Size(b)); size <= len(b) {
		return b[:size]
	}
	return nil
}

// Check says what is wrong with the CRC of a whole frame; empty: nothing.
func (f Format) Check(whole []byte) (problem string) {
	_, crc := f.fields(whole)
	return compare(f.sum(whole), crc)
}

// Find returns the first frame anywhere in b that is wanted and has the right CRC, and its offset; -1 if there
// is none. It calls wanted first, with any bytes that could be a frame, so that it computes few CRCs.
func (f Format) Find(b []byte, wanted func(whole []byte) bool) (whole []byte, offset int) {
	for ; offset < len(b); offset += f.Pad(1) {
		if whole = f.Cut(b[offset:]); whole != nil && wanted(whole) && f.Check(whole) == "" {
			return whole, offset
		}
	}
	return nil, -1
}

func (f Format) fields(header []byte) (length, crc []byte) {
	if f.CRCFirst {
		return header[4:Header], header[:4]
	}
	return header[:4], header[4:Header]
}

func (f Format) sum(whole []byte) uint32 {
	crc := f.Seed
	if length, _ := f.fields(whole); !f.BodyOnly {
		crc = crc32.Update(crc, castagnoli, length)
	}
	return crc32.Update(crc, castagnoli, whole[Header:])
}

func compare(got uint32, stored []byte) (problem string) {
	if want := binary.LittleEndian.Uint32(stored); got != want {
		return fmt.Sprintf("CRC is %08x and should be %08x", got, want)
	}
	return ""
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Checksum is the CRC32C of some bytes.
func Checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// AppendFileHeader appends the beginning of a file:
//
//	magic | version u32 | fields | CRC32C of all these u32
func AppendFileHeader(b []byte, magic string, version uint32, fields []byte) []byte {
	start := len(b)
	b = binary.LittleEndian.AppendUint32(append(b, magic...), version)
	b = append(b, fields...)
	return binary.LittleEndian.AppendUint32(b, Checksum(b[start:]))
}

// ParseFileHeader reads what AppendFileHeader has written, which must be size bytes. problem says what is wrong;
// empty: nothing.
func ParseFileHeader(b []byte, magic string, size int) (version uint32, fields []byte, problem string) {
	if len(b) < size {
		return 0, nil, fmt.Sprintf("the header has %d bytes instead of %d", len(b), size)
	}
	if string(b[:len(magic)]) != magic {
		return 0, nil, fmt.Sprintf("the header begins with %q, not %q", b[:len(magic)], magic)
	}
	if problem := compare(Checksum(b[:size-4]), b[size-4:]); problem != "" {
		return 0, nil, "the header's " + problem
	}
	return binary.LittleEndian.Uint32(b[len(magic):]), b[len(magic)+4 : size-4], ""
}
