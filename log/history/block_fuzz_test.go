package history

import (
	"bytes"
	"errors"
	"testing"

	"github.com/varve-net/varve/log"
)

// Blocks are also the messages from voters to workers. One that is accepted has as many records as its header says, and
// their chain holds. The header gets the right checksums, since the fuzzer would never find them.
func FuzzDecodeBlock(f *testing.F) {
	one := []byte{1, 2, 0, 1, 'a'} // outcome, time, reason, event
	chain := log.Next(log.Hash{}, log.Leaf([]byte("a")))
	f.Add(uint32(1), one, chain[:], []byte("next"))
	f.Add(uint32(1<<31), append([]byte{byte(outcomeLeftOut), 0}, chain[:]...), []byte{}, []byte{})
	f.Fuzz(func(t *testing.T, count uint32, raw, last, after []byte) {
		if _, _, err := DecodeBlock(raw); err != nil && !errors.Is(err, log.ErrCorrupt) {
			t.Errorf("bytes without a header: %v", err)
		}
		h := blockHeader{kind: blockRecords, count: count, first: 1}
		copy(h.chain[:], last)
		records, rest, err := DecodeBlock(append(new(blockBuilder).pack(h, raw), after...))
		if err != nil {
			if !errors.Is(err, log.ErrCorrupt) {
				t.Error(err)
			}
			return
		}
		if len(records) != int(count) || !bytes.Equal(rest, after) {
			t.Fatalf("%d records and then %x, want %d and %x", len(records), rest, count, after)
		}
		var chain log.Hash
		for i, r := range records {
			leaf := log.Leaf(r.Event)
			if r.Outcome == outcomeLeftOut {
				leaf = log.Hash(r.Event)
			}
			chain = log.Next(chain, leaf)
			if r.Chain != chain || r.Revision != log.Revision(i+1) {
				t.Fatalf("record %d is %+v", i, r)
			}
		}
		if chain != h.chain {
			t.Errorf("the chain ends with %s, and the header says %s", chain, h.chain)
		}
	})
}
