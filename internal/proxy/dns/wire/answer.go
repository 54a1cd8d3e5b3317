package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"net/netip"
	"slices"
)

var (
	// ErrNotReply is returned for a message that does not answer this question. The caller should keep
	// waiting.
	ErrNotReply = errors.New("no reply to this question")
	// ErrBadReply is returned for an answer to this question with invalid records.
	ErrBadReply = errors.New("malformed reply")
)

// maxChain is how many CNAMEs are followed. Resolvers stop after 8 to 16.
const maxChain = 16

// Address is one address of the name that was asked.
type Address struct {
	Addr netip.Addr
	// TTLSeconds is the lowest TTL of the record and the CNAMEs before it.
	TTLSeconds uint32
}

// Answer is a parsed reply. Its memory can be used again for the next one.
type Answer struct {
	RCode     int
	Truncated bool
	// Addresses are the addresses of the name in the question, directly or through CNAMEs. Other addresses in
	// the message are ignored. They are valid until the next Parse.
	Addresses []Address
	// Chain has the names of the followed CNAMEs, in order.
	Chain [][]byte

	seed    maphash.Seed
	records []answerRecord
	names   []byte
	seeded  bool
}

// answerRecord is a record in the answer section that may lead to an address.
type answerRecord struct {
	hash       uint64 // hash of the record's name
	start, end int    // position of the record's name in Answer.names
	record
	next int
}

// Parse parses msg as the reply to a question, which is given in wire format with its type and class. The
// caller must compare the id. The error is ErrNotReply or ErrBadReply.
func (a *Answer) Parse(msg, question []byte) error {
	if !a.seeded {
		a.seed, a.seeded = maphash.MakeSeed(), true
	}
	a.Addresses, a.Chain, a.records, a.names = a.Addresses[:0], a.Chain[:0], a.records[:0], a.names[:0]
	if len(msg) < headerSize || len(question) < 5 {
		return ErrNotReply
	}
	flags := binary.BigEndian.Uint16(msg[2:])
	a.RCode, a.Truncated = int(flags&maskRCode), flags&flagTruncated != 0
	if flags&flagResponse == 0 || flags&maskOpcode != 0 {
		return ErrNotReply
	}
	counts := [4]int{}
	for i := range counts {
		counts[i] = int(binary.BigEndian.Uint16(msg[4+2*i:]))
	}
	if counts[0] == 0 && counts[1] == 0 && a.RCode != Success && a.RCode != NXDomain {
		// Some servers leave out the question if they could not read it.
		return nil
	}
	end := headerSize + len(question)
	if counts[0] != 1 || end > len(msg) || !sameQuestion(msg[headerSize:end], question) {
		return ErrNotReply
	}
	qtype := binary.BigEndian.Uint16(question[len(question)-4:])
	off, ok := a.answers(msg, end, counts[1], qtype)
	for i := 0; ok && i < counts[2]+counts[3]; i++ {
		_, off, ok = readRecord(msg, off)
	}
	// A truncated message may end anywhere; use its complete records.
	if !ok && !a.Truncated {
		return ErrBadReply
	}
	if a.RCode == Success && binary.BigEndian.Uint16(question[len(question)-2:]) == ClassIN {
		return a.follow(msg, qtype)
	}
	return nil
}

// sameQuestion compares type and class exactly, and the name without regard to case.
func sameQuestion(a, b []byte) bool {
	n := len(b) - 4
	return equalFold(a[:n], b[:n]) && bytes.Equal(a[n:], b[n:])
}

// answers collects the records in the answer section that can lead to an address.
func (a *Answer) answers(msg []byte, off, n int, qtype uint16) (next int, ok bool) {
	for range n {
		r, next, ok := readRecord(msg, off)
		if !ok {
			return 0, false
		}
		if r.class == ClassIN && leadsToAddress(r.typ, qtype) {
			o := answerRecord{record: r, next: next, start: len(a.names)}
			if a.names, _, ok = appendName(a.names, msg, off); !ok {
				return 0, false
			}
			o.end = len(a.names)
			o.hash = maphash.Bytes(a.seed, a.names[o.start:o.end])
			a.records = append(a.records, o)
		}
		off = next
	}
	return off, true
}

// leadsToAddress returns whether a record of type typ may lead to an address for a question of type qtype.
func leadsToAddress(typ, qtype uint16) bool {
	switch typ {
	case TypeCNAME:
		return qtype == TypeA || qtype == TypeAAAA || qtype == TypeANY
	case TypeA, TypeAAAA:
		return qtype == typ || qtype == TypeANY
	}
	return false
}

// follow collects the addresses of the name in the question, and of its CNAMEs.
func (a *Answer) follow(msg []byte, qtype uint16) error {
	if len(a.records) == 0 {
		return nil
	}
	start := len(a.names)
	var ok bool
	if a.names, _, ok = appendName(a.names, msg, headerSize); !ok {
		return ErrBadReply
	}
	asked := a.names[start:]
	name := asked
	ttl := ^uint32(0)
	for followed := 0; ; followed++ {
		hash := maphash.Bytes(a.seed, name)
		var alias *answerRecord
		for i := range a.records {
			o := &a.records[i]
			if o.hash != hash || !bytes.Equal(a.names[o.start:o.end], name) {
				continue
			}
			if o.typ == TypeCNAME {
				if alias == nil {
					alias = o
				}
				continue
			}
			addr, ok := netip.AddrFromSlice(msg[o.data:o.next])
			if !ok || addr.Is4() != (o.typ == TypeA) {
				return ErrBadReply
			}
			a.Addresses = append(a.Addresses, Address{Addr: addr, TTLSeconds: min(ttl, lifetime(o.ttl))})
		}
		if alias == nil || followed == maxChain {
			return nil
		}
		ttl = min(ttl, lifetime(alias.ttl))
		at := len(a.names)
		names, next, ok := appendName(a.names, msg, alias.data)
		if !ok || next != alias.next {
			return ErrBadReply
		}
		a.names = names
		name = names[at:]
		if a.inChain(name, asked) {
			return nil // a loop
		}
		a.Chain = append(a.Chain, name) // stays valid when a.names grows
	}
}

// inChain returns whether a name is already in the chain.
func (a *Answer) inChain(name, asked []byte) bool {
	return bytes.Equal(name, asked) || slices.ContainsFunc(a.Chain, func(n []byte) bool { return bytes.Equal(n, name) })
}

// lifetime returns a TTL according to RFC 2181, section 8: if the top bit is set, it is 0.
func lifetime(ttl uint32) uint32 {
	if ttl>>31 != 0 {
		return 0
	}
	return ttl
}

// Restore turns a parsed reply into the answer for the client: with the client's id, and its question in the
// original upper and lower case. (Some clients use random case, and check it to detect forged answers.)
func Restore(msg []byte, id uint16, question []byte) {
	binary.BigEndian.PutUint16(msg, id)
	if binary.BigEndian.Uint16(msg[4:]) == 1 {
		copy(msg[headerSize:], question)
	}
}

// SetID sets the id of a message.
func SetID(msg []byte, id uint16) { binary.BigEndian.PutUint16(msg, id) }

// ID returns the id of a message, or false if it has no header.
func ID(msg []byte) (uint16, bool) {
	if len(msg) < headerSize {
		return 0, false
	}
	return binary.BigEndian.Uint16(msg), true
}
