package wal

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/frame"
	"github.com/varve-net/varve/log"
)

// A segment with any frames is refused as corrupt, or each of its entries can be read or is reported as corrupt. The frames
// get the right CRC, since the fuzzer would never find it. The end of the file does not.
func FuzzOpen(f *testing.F) {
	content := func(kind uint32, first uint64, entries ...*raft.Log) []byte {
		b := beginFrame(nil, kind, first, len(entries))
		for _, e := range entries {
			b = appendEntry(b, e)
		}
		return b[frame.Header:]
	}
	f.Add(content(kindEntries, 5, entry(5, 3), entry(6, 0)), content(kindEntries, 7, entry(7, 9)), []byte("torn"))
	f.Add(content(kindEntries, 1, entry(1, 1), entry(2, 1)), content(kindTruncation, 2), []byte{})
	f.Add(content(kindClosing, 0), []byte{}, []byte{})
	f.Fuzz(func(t *testing.T, first, second, end []byte) {
		const salt = 7
		var frames []byte
		for _, b := range [][]byte{first, second} {
			if len(b) >= frameSize-frame.Header {
				frames = salted(salt).End(append(frame.Begin(frames), b...), len(frames))
			}
		}
		frames = append(frames, end...)
		path := filepath.Join(t.TempDir(), durable.Name(1, suffix))
		file := append(appendHeader(nil, header{number: 1, salt: salt, size: uint64(headerSize + len(frames))}), frames...)
		if err := os.WriteFile(path, file, 0o600); err != nil {
			t.Fatal(err)
		}
		// Open would also prepare the next segment, which takes a sync.
		s := &Store{logger: slog.New(slog.DiscardHandler)}
		defer s.closeFiles()
		if err := s.openSegment(path, 1, true); err != nil {
			if !errors.Is(err, log.ErrCorrupt) {
				t.Fatal(err)
			}
			return
		}
		if len(s.index)*entrySize > len(file) {
			t.Fatalf("%d entries in %d bytes", len(s.index), len(file))
		}
		for i := range uint64(len(s.index)) {
			var e raft.Log
			if err := s.GetLog(s.first+i, &e); !errors.Is(err, log.ErrCorrupt) && (err != nil || e.Index != s.first+i) {
				t.Fatalf("entry %d: %+v, %v", s.first+i, e, err)
			}
		}
	})
}
