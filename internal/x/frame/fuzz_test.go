package frame

import (
	"bytes"
	"slices"
	"testing"
)

// In every format, Find returns only frames that End would write, and overlooks none that follows other bytes.
func FuzzFind(f *testing.F) {
	f.Add(uint8(0), []byte("torn"), []byte("body"))
	f.Add(uint8(15), make([]byte, 16), []byte("a body of 19 bytes."))
	f.Add(uint8(2), []byte{0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0}, []byte{})
	f.Fuzz(func(t *testing.T, options uint8, before, body []byte) {
		format := Format{CRCFirst: options&1 != 0, BodyOnly: options&2 != 0, Padded: options&4 != 0, Seed: uint32(options >> 4)}
		format.Fixed = min(int(options&8), len(body))
		file := slices.Concat(before, make([]byte, format.Pad(len(before))-len(before)))
		start := len(file)
		file = format.End(append(Begin(file), body...), start)
		if cut := format.Cut(file[start : len(file)-1]); cut != nil {
			t.Errorf("%x is a frame without its last byte", cut)
		}
		whole, offset := format.Find(file, func([]byte) bool { return true })
		if offset < 0 || offset > start || !bytes.HasPrefix(file[offset:], whole) {
			t.Fatalf("found %x at %d, but a frame is at %d", whole, offset, start)
		}
		if offset == start && !bytes.Equal(whole[Header:format.Size(whole)], body) {
			t.Errorf("the body %x was read as %x", body, whole[Header:])
		}
	})
}

// A header that is accepted is the one that AppendFileHeader writes.
func FuzzParseFileHeader(f *testing.F) {
	const magic, size = "TEST", 16
	f.Add(AppendFileHeader(nil, magic, 3, []byte("four")))
	f.Add([]byte(magic))
	f.Fuzz(func(t *testing.T, file []byte) {
		version, fields, problem := ParseFileHeader(file, magic, size)
		if again := AppendFileHeader(nil, magic, version, fields); problem == "" && !bytes.HasPrefix(file, again) {
			t.Errorf("%x was read as %x", file, again)
		}
	})
}
