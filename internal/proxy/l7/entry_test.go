package l7

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
)

// A line of the log must be JSON with all fields of the entry.
func TestReader(t *testing.T) {
	var r Reader
	rapid.Check(t, func(rt *rapid.T) {
		text := func(name string) string { return rapid.OneOf(rapid.Just(""), rapid.String()).Draw(rt, name) }
		e := &Entry{
			Time: time.Unix(0, rapid.Int64Range(0, 1<<61).Draw(rt, "time")).UTC(), From: text("from"), To: text("to"), Client: text("client"), Server: text("server"),
			Protocol: text("protocol"), Method: text("method"), Path: text("path"), Host: text("host"), Status: rapid.IntRange(0, 999).Draw(rt, "status"),
			Verdict: text("verdict"), Row: rapid.Uint64().Draw(rt, "row"), Direction: abi.Direction(rapid.IntRange(0, 1).Draw(rt, "direction")), Rule: text("rule"),
			Problem: text("problem"), LatencyNS: rapid.Int64Range(0, 1<<62).Draw(rt, "latency"),
		}
		line := e.AppendJSON(nil)
		if !json.Valid(line) {
			rt.Fatalf("no JSON: %s", line)
		}
		var got Entry
		if err := r.Read(line, &got); err != nil {
			rt.Fatalf("%s: %v", line, err)
		}
		if diff := cmp.Diff(*e, got); diff != "" {
			rt.Fatalf("%s (-want +got):\n%s", line, diff)
		}
		cut := rapid.IntRange(0, len(line)-3).Draw(rt, "cut")
		if r.Read(line[:cut], &got) == nil {
			rt.Fatalf("%s is taken", line[:cut])
		}
	})
}

// What a Reader remembers of earlier lines never changes its result, and an entry that it has read is written as JSON
// that it reads again.
func FuzzReader(f *testing.F) {
	first := (&Entry{Time: time.Unix(1, 0), Path: "/a\"\\\n", Status: 200}).AppendJSON(nil)
	f.Add(first)
	f.Add((&Entry{Time: time.Unix(2, 0), Path: "/a\"\\\n", Status: 200, LatencyNS: 7}).AppendJSON(nil))
	f.Add(first[:len(first)/2])
	f.Fuzz(func(t *testing.T, line []byte) {
		var want Entry
		wantErr := new(Reader).Read(line, &want)
		var used Reader
		var got Entry
		if err := used.Read(first, &got); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := used.Read(line, &got); (err == nil) != (wantErr == nil) || err == nil && !cmp.Equal(got, want) {
				t.Fatalf("%q: after other lines %+v, %v; alone %+v, %v", line, got, err, want, wantErr)
			}
		}
		if year := want.Time.UTC().Year(); wantErr != nil || year < 0 || year > 9999 { // RFC 3339 has no other years
			return
		}
		again := want.AppendJSON(nil)
		if err := used.Read(again, &got); err != nil || !json.Valid(again) || !got.Time.Equal(want.Time) || got.Status != want.Status || got.Row != want.Row {
			t.Fatalf("%q is written as %q, and read as %+v, %v", line, again, got, err)
		}
	})
}

func BenchmarkReader(b *testing.B) {
	line := (&Entry{
		Time: time.Now(), From: "default/web", To: "default/api", Client: "10.244.0.2:43210", Server: "10.244.0.3:8080", Protocol: "http/1.1", Method: "GET",
		Path: "/public/index.html", Host: "api", Status: 200, Verdict: VerdictAllowed, Row: 1 << 63, Rule: "GET /public/.*", LatencyNS: 123456,
	}).AppendJSON(nil)
	var r Reader
	for b.Loop() {
		if err := r.Read(line, new(Entry)); err != nil {
			b.Fatal(err)
		}
	}
}
