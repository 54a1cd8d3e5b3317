package archive

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/log"
)

// A name in the bucket means one thing, and is written in one way.
func FuzzNames(f *testing.F) {
	f.Add(strings.TrimPrefix(object{first: 1, last: 9, chain: 0xabc, raw: 100, size: 50, crc: 7, kind: kindRecords}.key(), "/"))
	f.Add(flowObject{FlowSpan: FlowSpan{FromNS: 1, ToNS: 2}, flows: 3, size: 4, crc: 5}.name())
	f.Add((&branch{rank: rank{epoch: 2, rewindNS: 5}, first: 1, id: 0xf0, parent: 1}).name())
	f.Fuzz(func(t *testing.T, name string) {
		var written []string
		if o, ok := parseObject("b", name); ok {
			written = append(written, strings.TrimPrefix(o.key(), "b/"))
		}
		if o, ok := parseFlowObject(name); ok {
			written = append(written, o.name())
		}
		if b, ok := parseBranch(name); ok {
			written = append(written, b.name())
		}
		if len(written) > 0 && !slices.Equal(written, []string{name}) {
			t.Errorf("%q was read as %q", name, written)
		}
	})
}

// An object is read only if it has the records and the chain value of its name.
func FuzzRecords(f *testing.F) {
	line, err := json.Marshal(header{Cluster: "c", Node: "n"})
	if err != nil {
		f.Fatal(err)
	}
	raw, chain := append(line, '\n'), log.Hash{}
	for count, r := range []log.Record{{TimeNS: 5, Outcome: 1, Event: []byte("one")}, {TimeNS: -1, Outcome: 2, Reason: "why"}} {
		raw, chain = appendRecord(raw, r), log.Next(chain, log.Leaf(r.Event))
		f.Add(bytes.Clone(raw), uint32(count), short(chain))
	}
	f.Fuzz(func(t *testing.T, raw []byte, more uint32, chain uint64) {
		o := object{first: 10, last: 10 + log.Revision(more), chain: chain}
		c, err := decode(o, raw)
		if err != nil {
			return
		}
		if len(c.records) != int(more)+1 || short(c.chainAt(o.last)) != chain {
			t.Fatalf("%+v has the records %+v", o, c.records)
		}
		again, _, _ := bytes.Cut(bytes.Clone(raw), []byte("\n"))
		again = append(again, '\n')
		for _, r := range c.records {
			again = appendRecord(again, r)
		}
		if second, err := decode(o, again); err != nil || !reflect.DeepEqual(c, second) {
			t.Errorf("%+v, written and read again: %+v, %v", c, second, err)
		}
	})
}
