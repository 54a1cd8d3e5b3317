package flows

import (
	"bytes"
	"testing"

	"github.com/varve-net/varve/internal/x/frame"
	"github.com/varve-net/varve/log"
)

// A summary that can be read can be joined and written, and loses no connection by that.
func FuzzParseSummary(f *testing.F) {
	s := testStore{clock: &clock{100 * second}}
	var seeds [][]byte
	for _, b := range []block{
		{fromNS: 100 * second, toNS: 101 * second, lost: 3, flows: []Flow{s.flow(1), s.flow(2)}},
		{fromNS: 101 * second, toNS: 102 * second, flows: []Flow{s.flow(1)}},
	} {
		raw, err := b.encode()
		if err != nil {
			f.Fatal(err)
		}
		seeds = append(seeds, raw)
	}
	f.Add(seeds[0], seeds[1], []byte{})
	f.Add(seeds[1], seeds[0], []byte("torn"))
	empty, err := (&Summary{blocks: []*block{{}}}).Encode()
	if err != nil {
		f.Fatal(err)
	}
	counted := func(s *Summary) (n uint64) {
		for _, b := range s.blocks {
			n += b.lost + b.overflowed
			for _, flow := range b.flows {
				n += flow.Count
			}
		}
		return n
	}
	f.Fuzz(func(t *testing.T, first, second, end []byte) {
		file := bytes.Clone(empty[:headerSize])
		for _, b := range [][]byte{first, second} {
			file = frame.Plain.End(append(frame.Begin(file), b...), len(file))
		}
		read, err := ParseSummary(append(file, end...))
		if err != nil {
			return
		}
		var joined Summary
		joined.Append(read, func(_, _ log.Revision) bool { return false })
		file, err = joined.Encode()
		if err != nil {
			t.Fatal(err)
		}
		again, err := ParseSummary(file)
		if err != nil {
			t.Fatal(err)
		}
		if counted(again) != counted(read) {
			t.Errorf("%d connections became %d", counted(read), counted(again))
		}
	})
}

// A filter for statuses is refused, or some status meets it.
func FuzzStatusFilter(f *testing.F) {
	for _, status := range []string{"404", "5+", "50+", "404+", "4", "", "04+"} {
		f.Add(status)
	}
	f.Fuzz(func(t *testing.T, status string) {
		filter, err := NewRequestFilter(nil, nil, []string{status})
		if err != nil {
			return
		}
		for code := uint16(100); code < 1000; code++ {
			if filter.Match(&Request{Status: code}) {
				return
			}
		}
		t.Errorf("%q is accepted, and selects nothing", status)
	})
}
