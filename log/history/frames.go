package history

import (
	"errors"
	"fmt"
	"io"

	"github.com/varve-net/varve/internal/x/frame"
)

// frames reads the frames of a segment in large pieces.
type frames struct {
	f      io.ReaderAt
	offset int64 // offset of the next frame
	end    int64 // all frames begin before this offset
	buf    []byte
	unread []byte // the part of buf from offset on
}

// readAhead is how much a cursor reads at once.
const readAhead = 256 << 10

// fill reads at least n bytes into unread, if the segment has them.
func (r *frames) fill(n int) error {
	if len(r.unread) >= n {
		return nil
	}
	want := max(n, readAhead)
	if left := r.end - r.offset; int64(want) > left {
		want = int(left)
	}
	if cap(r.buf) < want {
		grown := make([]byte, want)
		copy(grown, r.unread)
		r.buf = grown
	} else {
		r.buf = r.buf[:cap(r.buf)][:want]
		copy(r.buf, r.unread)
	}
	have := len(r.unread)
	r.buf = r.buf[:want]
	got, err := r.f.ReadAt(r.buf[have:], r.offset+int64(have))
	r.unread = r.buf[:have+got]
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// next returns a complete frame, which is valid until the next call. It returns io.EOF at
// the end, or a problem if there is no valid frame.
func (r *frames) next() (whole []byte, problem string, err error) {
	left := r.end - r.offset
	if left == 0 {
		return nil, "", io.EOF
	}
	if left < frame.Header {
		return nil, fmt.Sprintf("%d bytes where a record begins", left), nil
	}
	if err := r.fill(frame.Header); err != nil {
		return nil, "", err
	}
	if len(r.unread) < frame.Header {
		return nil, "the file ends within a record", nil
	}
	n, ok := bodyLength(r.unread)
	if !ok {
		return nil, fmt.Sprintf("a record cannot have %d bytes", n), nil
	}
	size := frame.Header + n
	if int64(size) > left {
		return nil, fmt.Sprintf("a record of %d bytes, but only %d are left", size, left), nil
	}
	if err := r.fill(size); err != nil {
		return nil, "", err
	}
	if len(r.unread) < size {
		return nil, "the file ends within a record", nil
	}
	whole = r.unread[:size:size]
	r.unread = r.unread[size:]
	r.offset += int64(size)
	return whole, "", nil
}
