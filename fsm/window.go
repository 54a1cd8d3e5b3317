package fsm

import (
	"encoding/binary"
	"iter"
	"math/bits"
	"slices"

	"github.com/varve-net/varve/log"
)

// requestRing has the newest requests of a log, the oldest first. Every event adds one at the end
// and removes one at the front, so they are stored in blocks and not in a tree:
//
//	blocks   [ . . 2 3 4 5 ] [ 6 7 8 9 . . ]
//	             ^ first             ^ end        positions, counted from the first request ever
//
// A View has a copy that shares the blocks. That is safe: nobody changes a request before
// the View's end, and the View never reads those after it.
type requestRing struct {
	blocks     []*requestBlock // the first block has the position first
	first, end uint64
	spare      *requestBlock // an empty block for the next push, or nil
}

const blockRequests = 256

type requestBlock struct {
	requests [blockRequests]request
	// hashes are what the requests add to the digest. Only the State reads them.
	hashes [blockRequests]log.Hash
}

func (w *requestRing) len() int { return int(w.end - w.first) }

func (w *requestRing) block(position uint64) *requestBlock {
	return w.blocks[position/blockRequests-w.first/blockRequests]
}

func (w *requestRing) at(position uint64) *request {
	return &w.block(position).requests[position%blockRequests]
}

func (w *requestRing) hash(position uint64) *log.Hash {
	return &w.block(position).hashes[position%blockRequests]
}

func (w *requestRing) push(r *request) {
	if w.end%blockRequests == 0 {
		if w.spare == nil {
			w.spare = new(requestBlock)
		}
		w.blocks, w.spare = append(w.blocks, w.spare), nil
	}
	w.end++
	*w.at(w.end - 1) = *r
}

// pop removes the oldest request. A View may have requests before the position seen, so a
// block with such requests must not be used again.
func (w *requestRing) pop(seen uint64) {
	if w.first++; w.first%blockRequests == 0 {
		if w.first-blockRequests >= seen {
			w.spare = w.blocks[0]
		}
		w.blocks = w.blocks[1:]
	}
}

// all yields the requests, the oldest first.
func (w *requestRing) all() iter.Seq[*request] {
	return func(yield func(*request) bool) {
		for position := w.first; position < w.end; position++ {
			if !yield(w.at(position)) {
				return
			}
		}
	}
}

// fork returns a copy that another State may change.
func (w *requestRing) fork() requestRing {
	c := *w
	c.blocks, c.spare = slices.Clone(w.blocks), nil
	if used := c.end % blockRequests; used != 0 {
		last := len(c.blocks) - 1
		old, b := c.blocks[last], new(requestBlock)
		copy(b.requests[:used], old.requests[:used]) // the original State may write after them
		copy(b.hashes[:used], old.hashes[:used])
		c.blocks[last] = b
	}
	return c
}

// requestID is a request id in a form that is quick to compare and has no pointer.
type requestID struct {
	hash  uint64
	size  uint8
	bytes [maxRequestID]byte // zero after size
}

// newRequestID converts an id of at most maxRequestID bytes.
func newRequestID(id string) requestID {
	r := requestID{size: uint8(len(id))}
	copy(r.bytes[:], id)
	r.hash = r.sum()
	return r
}

func (id *requestID) String() string { return string(id.bytes[:id.size]) }

// sum is not a cryptographic hash: a client could choose ids that collide. That only slows down the search in the
// window, and the client needs the right to append.
func (id *requestID) sum() uint64 {
	const odd = 0x9e3779b97f4a7c15 // 2^64 / golden ratio
	h := uint64(id.size)
	for i := 0; i < int(id.size); i += 8 {
		high, low := bits.Mul64(h^binary.LittleEndian.Uint64(id.bytes[i:]), odd)
		h = bits.RotateLeft64(high^low, 23)
	}
	return h * odd
}

// requestIndex finds requests by id. It is a hash table with open addressing and linear
// probing (Knuth, volume 3, 6.4), and at most half full. An event looks up, adds and
// removes one request, and each of these touches only one cache line. A slot has 31 bits of
// the id's hash, the bit slotUsed, and 32 bits of the position.
type requestIndex struct {
	slots []uint64 // a power of two of them, or none
	used  int
}

// slotUsed takes the place of the hash's lowest bit.
const (
	slotUsed = 1 << 32
	slotHash = ^uint64(2*slotUsed - 1)
)

func (x *requestIndex) home(slot uint64) int {
	return int(slot >> (64 - bits.Len(uint(len(x.slots)-1))))
}

func (x *requestIndex) after(i int) int { return (i + 1) & (len(x.slots) - 1) }

// find returns the position of the request with an id.
func (x *requestIndex) find(w *requestRing, id *requestID) (uint64, bool) {
	if x.used == 0 {
		return 0, false
	}
	h := id.hash
	for i := x.home(h); x.slots[i] != 0; i = x.after(i) {
		if (x.slots[i]^h)&slotHash != 0 {
			continue
		}
		position := w.first + uint64(uint32(x.slots[i])-uint32(w.first))
		if w.at(position).id == *id {
			return position, true
		}
	}
	return 0, false
}

// add adds an id that is not in the index.
func (x *requestIndex) add(id *requestID, position uint64) {
	if 2*(x.used+1) > len(x.slots) {
		old := x.slots
		x.slots = make([]uint64, max(64, 2*len(old)))
		for _, slot := range old {
			if slot != 0 {
				x.place(slot)
			}
		}
	}
	x.place(id.hash&slotHash | slotUsed | uint64(uint32(position)))
	x.used++
}

func (x *requestIndex) place(slot uint64) {
	i := x.home(slot)
	for x.slots[i] != 0 {
		i = x.after(i)
	}
	x.slots[i] = slot
}

// remove removes the request at a position. It moves later entries back into the free slot where needed, so that linear
// probing still finds them.
func (x *requestIndex) remove(id *requestID, position uint64) {
	want := id.hash&slotHash | slotUsed | uint64(uint32(position))
	gap := x.home(want)
	for x.slots[gap] != want {
		gap = x.after(gap)
	}
	mask := len(x.slots) - 1
	for i := x.after(gap); x.slots[i] != 0; i = x.after(i) {
		if (i-x.home(x.slots[i]))&mask >= (i-gap)&mask {
			x.slots[gap], gap = x.slots[i], i
		}
	}
	x.slots[gap] = 0
	x.used--
}
