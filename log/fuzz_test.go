package log

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// A vocabulary comes from another node. It can be written and read again, and a short text cannot take much memory.
func FuzzParseVocabulary(f *testing.F) {
	f.Add("Event 1-5 7 100-102\n\nNodeLeft 1\nEmpty")
	f.Add("Event" + strings.Repeat(" 1-4096", 20))
	f.Add("Event 5-3 2-")
	f.Fuzz(func(t *testing.T, text string) {
		v, err := ParseVocabulary(text)
		if err != nil {
			return
		}
		if fields := len(slices.Concat(slices.Collect(maps.Values(v))...)); fields > maxFields {
			t.Fatalf("%d bytes have %d fields", len(text), fields)
		}
		if again, err := ParseVocabulary(v.String()); err != nil || !reflect.DeepEqual(again, v) {
			t.Errorf("%q was read as %q, and that as %q, %v", text, v, again, err)
		}
	})
}

// Filters look into events without decoding them. They must see the stream and the kind that the decoder sees.
func FuzzPeek(f *testing.F) {
	for _, e := range endpointEvents() {
		b, err := Marshal(e)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		stream, kind := PeekStream(b), PeekKind(b)
		e, err := Unmarshal(b)
		if err != nil {
			return
		}
		if want, err := KindOf(e); string(stream) != e.Stream || (err == nil && kind != want) {
			t.Errorf("stream %q and kind %d, but the event is %v", stream, kind, e)
		}
	})
}
