// Package encoded lets checkpoints, Raft's snapshots, joining nodes and saved snapshots share one encoding of a state (ADR 152).
package encoded

import (
	"bytes"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// keptFor is how long a Cache keeps a state.
const keptFor = time.Minute

// State is the output of [fsm.View.WriteSnapshot], compressed with zstd. A checkpoint's file and the answer to a joining
// node have these bytes. Never write to a State.
type State struct {
	Revision   log.Revision
	Compressed []byte
}

// Compress returns a State with the bytes that write writes.
func Compress(at log.Revision, write func(io.Writer) error) (*State, error) {
	var b bytes.Buffer
	z, err := zstd.NewWriter(&b, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	if err := errors.Join(write(z), z.Close()); err != nil {
		return nil, err
	}
	return &State{Revision: at, Compressed: b.Bytes()}, nil
}

// Reader reads the uncompressed bytes of a State.
type Reader struct {
	io.ReadCloser
	State *State
}

// Open returns a [Reader]. The caller must close it.
func (s *State) Open() (io.ReadCloser, error) {
	z, err := zstd.NewReader(bytes.NewReader(s.Compressed), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	return Reader{z.IOReadCloser(), s}, nil
}

// WriteSnapshot writes the uncompressed bytes.
func (s *State) WriteSnapshot(w io.Writer) error {
	r, err := s.Open()
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(w, r)
	return err
}

// WriteCompressed writes the compressed bytes.
func (s *State) WriteCompressed(w io.Writer) error {
	_, err := w.Write(s.Compressed)
	return err
}

// Cache has the state that a log has encoded last. The zero value is empty. It is safe for concurrent use.
type Cache struct {
	mu   sync.Mutex
	last *encoding
}

// encoding is a state that is being encoded, or has been.
type encoding struct {
	of     identity
	result func() (*State, error) // waits
}

// identity tells states apart, also those of one revision before and after a recovery.
type identity struct{ chain, digest log.Hash }

func identityOf(v fsm.View) identity { return identity{v.Chain(), v.Digest()} }

// CacheOf returns the Cache of a log, or nil if it has none.
func CacheOf(l any) *Cache {
	if shared, ok := l.(interface{ EncodedStates() *Cache }); ok {
		return shared.EncodedStates()
	}
	return nil
}

// Of returns the encoding of a view. Callers with the same view share the work. A nil Cache just encodes.
func (c *Cache) Of(view fsm.View) (*State, error) {
	encode := func() (*State, error) { return Compress(view.Revision(), view.WriteSnapshot) }
	if c == nil {
		return encode()
	}
	return c.keep(identityOf(view), encode).result()
}

// Add stores the bytes from which a view was read.
func (c *Cache) Add(view fsm.View, from *State) {
	c.keep(identityOf(view), func() (*State, error) { return &State{Revision: view.Revision(), Compressed: from.Compressed}, nil })
}

func (c *Cache) keep(of identity, encode func() (*State, error)) *encoding {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last != nil && c.last.of == of {
		return c.last
	}
	c.last = &encoding{of, sync.OnceValues(encode)} // forgets encode, and so the view, after its call
	time.AfterFunc(keptFor, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.last != nil && c.last.of == of {
			c.last = nil
		}
	})
	return c.last
}

func (c *Cache) newest() *encoding {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

// Last returns the state that was encoded last, or nil. It waits for an encoding that is under way.
func (c *Cache) Last() *State {
	e := c.newest()
	if e == nil {
		return nil
	}
	state, _ := e.result() // the caller that began it reports the error
	return state
}

// Writer returns a function that does the same as view.WriteSnapshot. It copies the bytes if the Cache has them.
func (c *Cache) Writer(view fsm.View) func(io.Writer) error {
	e := c.newest()
	if e == nil || e.of != identityOf(view) {
		return view.WriteSnapshot
	}
	state, err := e.result()
	if err != nil {
		return view.WriteSnapshot
	}
	return state.WriteSnapshot
}
