package cli

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/internal/pbjson"
	"github.com/varve-net/varve/log/eventpb"
)

// Each argument of `label` ends as a label that is set or removed, and never as both.
func FuzzLabelEdits(f *testing.F) {
	f.Add("app=web", "tier-")
	f.Add("a=b-", "a-")
	f.Add("-", "a==")
	f.Fuzz(func(t *testing.T, first, second string) {
		set, remove, err := parseLabelEdits([]string{first, second})
		if err != nil {
			return
		}
		var got []string
		for key, value := range set {
			if got = append(got, key+"="+value); key == "" || slices.Contains(remove, key) {
				t.Errorf("%q is set, and %q are removed", key, remove)
			}
		}
		for _, key := range remove {
			got = append(got, key+"-")
		}
		if len(got) > 2 || !slices.Contains(got, first) || !slices.Contains(got, second) {
			t.Errorf("%q and %q were read as %q", first, second, got)
		}
	})
}

// A named port can be written and read again.
func FuzzNamedPort(f *testing.F) {
	for _, text := range []string{"http=80", "dns=53/udp", "a=65536", "=1", "a=1/icmp"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		p, err := parsePort(text)
		if err != nil {
			return
		}
		again, err := parsePort(fmt.Sprintf("%s=%d/%s", p.Name, p.Port, p.Protocol))
		if err != nil || !proto.Equal(p, again) || p.Port == 0 || p.Port > math.MaxUint16 {
			t.Errorf("%q is %v, and then %v, %v", text, p, again, err)
		}
	})
}

// The events of `log append` are the same in an array, and one after the other.
func FuzzParseEvents(f *testing.F) {
	f.Add([]byte(`{"note": {"stream": "a", "json": "1"}} [{"requestId": "r"}, {}]`))
	f.Add([]byte(`[[{}]] null`))
	f.Fuzz(func(t *testing.T, text []byte) {
		events, err := parseEvents(input.File{Name: "f", Text: text})
		if err != nil {
			return
		}
		var docs [][]byte
		for _, e := range events {
			doc, err := pbjson.Marshal(e)
			if err != nil {
				t.Fatal(err)
			}
			docs = append(docs, doc)
		}
		for _, written := range [][]byte{bytes.Join(docs, nil), fmt.Appendf(nil, "[%s]", bytes.Join(docs, []byte(",")))} {
			again, err := parseEvents(input.File{Name: "f", Text: written})
			if err != nil || !slices.EqualFunc(events, again, func(a, b *eventpb.Event) bool { return proto.Equal(a, b) }) {
				t.Errorf("%s was read as %v, %v; want %v", written, again, err, events)
			}
		}
	})
}
