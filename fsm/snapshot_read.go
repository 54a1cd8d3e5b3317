package fsm

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// ReadSnapshot reads what View.WriteSnapshot wrote, to the end of r. It returns a State only if all checks succeed:
// checksums, order, references between rows, and the state digest. The error is ErrCorrupt if the file is damaged,
// incomplete or not a snapshot, ErrUpgradeNeeded if a later version wrote it, or an error of r. The caller must check
// that the snapshot is of the right cluster and chain.
func ReadSnapshot(r io.Reader) (*State, error) {
	return newSnapshotReader(r, 1<<16).state()
}

type snapshotReader struct {
	r      *bufio.Reader
	file   *summingReader
	count  uint64
	buf    bytes.Buffer
	others *otherRows // nil: all rows are kept
}

func newSnapshotReader(r io.Reader, buffer int) *snapshotReader {
	file := &summingReader{r: r, sum: sha256.New()}
	return &snapshotReader{r: bufio.NewReaderSize(file, buffer), file: file}
}

// summingReader hashes all that it has read, except the last bytes, which may be the sum itself.
type summingReader struct {
	r    io.Reader
	sum  hash.Hash
	tail []byte
}

func (s *summingReader) Read(b []byte) (int, error) {
	n, err := s.r.Read(b)
	s.tail = append(s.tail, b[:n]...)
	if before := len(s.tail) - sha256.Size; before > 0 {
		s.sum.Write(s.tail[:before])
		s.tail = append(s.tail[:0], s.tail[before:]...)
	}
	return n, err
}

// ReadSnapshotHeader reads only the header, which says of which cluster and revision the
// snapshot is. It checks only the header's own bytes.
func ReadSnapshotHeader(r io.Reader) (*eventpb.SnapshotHeader, error) {
	h, err := newSnapshotReader(r, 1<<12).header()
	if err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	return h, nil
}

func (sr *snapshotReader) header() (*eventpb.SnapshotHeader, error) {
	magic := make([]byte, len(snapshotMagic))
	if err := sr.full(magic, "magic"); err != nil {
		return nil, err
	}
	if string(magic) != snapshotMagic {
		return nil, corruptf("the file starts with %q, so it is no snapshot of varve", magic)
	}
	header := new(eventpb.SnapshotHeader)
	b, err := sr.frame("header")
	switch {
	case err != nil:
		return nil, err
	case b == nil:
		return nil, corruptf("the header is missing")
	}
	if err := log.UnmarshalMessage(b, header); err != nil {
		return nil, fmt.Errorf("header: %w", err)
	}
	if header.Format > snapshotFormat {
		return nil, fmt.Errorf("format %d, but this version reads only up to %d: %w", header.Format, snapshotFormat, log.ErrUpgradeNeeded)
	}
	return header, nil
}

func (sr *snapshotReader) state() (*State, error) {
	l, err := sr.begin()
	if err != nil {
		return nil, err
	}
	for b := new(SnapshotBatch); !b.Last(); {
		l.Decode(b)
		if err := l.Add(b); err != nil {
			return nil, err
		}
	}
	return l.Finish()
}

func (sr *snapshotReader) trailer() error {
	var count [8]byte
	if err := sr.full(count[:], "count"); err != nil {
		return err
	}
	if n := binary.LittleEndian.Uint64(count[:]); n != sr.count {
		return corruptf("count: the file says %d records, but has %d", n, sr.count)
	}
	got := make([]byte, sha256.Size)
	if err := sr.full(got, "sum"); err != nil {
		return err
	}
	switch _, err := sr.r.ReadByte(); {
	case err == nil:
		return corruptf("there are more bytes after the end")
	case !errors.Is(err, io.EOF):
		return err
	}
	if want := sr.file.sum.Sum(nil); !bytes.Equal(got, want) {
		return corruptf("sum: the SHA-256 is %x, want %x", got, want)
	}
	return nil
}

// frame returns the bytes of the next frame, or nil at the end mark. They are valid until
// the next call.
func (sr *snapshotReader) frame(what string) ([]byte, error) {
	n, err := sr.length(what)
	if n == 0 || err != nil {
		return nil, err
	}
	crc, err := sr.r.Peek(4)
	if err != nil {
		return nil, readError(err, what)
	}
	want := binary.LittleEndian.Uint32(crc)
	_, _ = sr.r.Discard(len(crc)) // they are in the buffer
	b, err := sr.r.Peek(int(min(n, int64(sr.r.Size()))))
	if int64(len(b)) < n && err == nil {
		// The buffer grows with the bytes that arrive. So a wrong length cannot make us
		// allocate much.
		sr.buf.Reset()
		_, err = io.CopyN(&sr.buf, sr.r, n)
		b = sr.buf.Bytes()
	} else if err == nil {
		_, err = sr.r.Discard(len(b))
	}
	if err != nil {
		return nil, readError(err, what)
	}
	if got := log.Checksum(b); want != got {
		return nil, corruptf("%s: its CRC32C is %08x, want %08x", what, want, got)
	}
	return b, nil
}

func (sr *snapshotReader) full(b []byte, what string) error {
	if _, err := io.ReadFull(sr.r, b); err != nil {
		return readError(err, what)
	}
	return nil
}

// length reads the length of a frame: 0 for the end mark, else at most maxFrame.
func (sr *snapshotReader) length(what string) (int64, error) {
	var n int64
	for shift := 0; ; shift += 7 {
		b, err := sr.r.ReadByte()
		if err != nil {
			return 0, readError(err, what)
		}
		n |= int64(b&0x7f) << shift
		if n > maxFrame || shift > 28 {
			return 0, corruptf("%s: longer than %d bytes", what, maxFrame)
		}
		if b < 0x80 {
			return n, nil
		}
	}
}

func readError(err error, what string) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return corruptf("%s: the file ends too early", what)
	}
	return fmt.Errorf("%s: %w", what, err)
}

func corruptf(format string, args ...any) error {
	return &log.CorruptError{What: fmt.Sprintf(format, args...)}
}
