package limits

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/x/input"
)

// farAbove returns a manifest with up to 64 times as many items as a limit allows, and at most about 8 MiB.
func farAbove(limit int, manifest func(n int) string) string {
	return manifest(limit * max(2, min(64, 8<<20/len(manifest(limit)))))
}

// tryLimit sends a manifest at its limit and one far above through each interface.
func (d drill) tryLimit(group, name string, limit int, manifest func(n int) string) {
	empty := d.revision()
	for _, w := range d.ways(group, manifest(limit)) {
		d.wantAccepted(name+" at the limit, by "+w.name, w.step)
		d.wantAccepted(name+" taken back", d.command("snapshot restore --all --at", empty))
	}
	for _, w := range d.ways(group, farAbove(limit, manifest)) {
		// The size of a document may be the first limit that it meets.
		d.wantRefused(name+" far above, by "+w.name, fmt.Sprint(`\b(`, limit, `|1048576)\b`), w.step)
	}
}

func TestDrillOfPolicies(t *testing.T) {
	d := newDrill(t)
	for _, c := range policyLimits() {
		d.tryLimit("policy", c.name, c.limit, c.manifest)
	}
}

func TestDrillOfServices(t *testing.T) {
	d := newDrill(t)
	d.maxMiB = 2 * maxAgentMiB // the BGP peers far above their limit are one dense document; see "Memory" in limits.md
	for _, c := range serviceLimits() {
		d.tryLimit("service", c.name, c.limit, c.manifest)
	}
}

// The limits of files also hold for the agent, to which programs send manifests directly.
func TestDrillOfFiles(t *testing.T) {
	d := newDrill(t)
	aliases := "a0: &a0 [x, x]\n" + strings.ReplaceAll(list(60, func(i int) string {
		return fmt.Sprintf("a%d: &a%[1]d [*a%d; *a%[2]d]", i+1, i)
	}), ",", "\n")
	for _, c := range []struct{ name, text, want string }{
		{"size", "a: " + strings.Repeat("x", 2*input.MaxBytes), "32 MiB|too large|more than \\d+ bytes"},
		{"entries", "[" + strings.Repeat("a,", 3*input.MaxEntries) + "]", "2097152 entries"},
		{"levels", strings.Repeat("[", 1<<20), "levels|depth"},
		{"aliases", strings.ReplaceAll(aliases, ";", ","), "2097152 values"},
		{"documents", strings.Repeat("---\na: b\n", 1<<20), "."},
	} {
		for _, w := range d.ways("policy", c.text) {
			d.wantRefused(c.name+" by "+w.name, c.want, w.step)
		}
	}
	d.maxMiB = 2 * maxAgentMiB // see "Memory" in limits.md
	for _, w := range d.ways("policy", "["+strings.Repeat("a,", input.MaxEntries-1)+"]") {
		d.wantRefused("the densest document by "+w.name, ".", w.step)
	}
}

func TestDrillOfRequests(t *testing.T) {
	d := newDrill(t)
	const appends, asJSON, asProto = "LogService/Append", "application/json", "application/proto"
	note := func(stream, text string) object { return object{"note": object{"stream": stream, "json": text}} }
	group := func(n int, e object) []object { return slices.Repeat([]object{e}, n) }
	quoted := func(size int) string { return `"` + strings.Repeat("x", size-2) + `"` }
	for _, c := range []struct {
		name         string
		limit, above int
		events       func(n int) []object
	}{
		{"events of a group", 4096, 100_000, func(n int) []object { return group(n, note("s", "1")) }},
		{"JSON of a note", 64 << 10, 512 << 10, func(n int) []object { return group(1, note("s", quoted(n))) }},
		{"name of a stream", 256, 512 << 10, func(n int) []object { return group(1, note(strings.Repeat("s", n), "1")) }},
		{"size of a group", 4<<20 - 10, 15 << 20, func(n int) []object { // the group has a header
			return group(64, note("s", quoted(min(n/64-512, 64<<10))))
		}},
		{"size of an event", 1 << 20, 12 << 20, func(n int) []object {
			values := labels(7870) // each label takes 133 bytes in an event at the limit
			long := make(map[string]string, len(values))
			for key := range values {
				long[key+strings.Repeat("k", 63-len(key))] = strings.Repeat("v", 63*(n>>20))
			}
			return group(1, object{"namespaceSet": object{"name": "large", "labels": long}})
		}},
		{"request id", 64, 8 << 20, func(n int) []object {
			return group(1, object{"note": object{"stream": "s", "json": "1"}, "requestId": strings.Repeat("r", n)})
		}},
	} {
		d.tryWays(c.name, c.limit, c.above, "log read --stream note,namespace", func(n int) []way { return d.appendWays(c.events(n)...) })
	}

	const tooMany = "events: too many items.*128 MiB.*send fewer"
	emptyEvents := bytes.Repeat([]byte{0x0a, 0}, 7_500_000)
	d.wantError("millions of events in protobuf", tooMany, d.post(appends, asProto, emptyEvents))
	d.wantError("millions of events in JSON", tooMany, d.post(appends, asJSON, []byte(`{"events":[{}`+strings.Repeat(",{}", 5_000_000)+"]}")))
	d.wantError("the most events that are decoded", `\b4096\b`, d.post(appends, asProto, emptyEvents[:2*500_000]))
	d.wantError("a large message", `\b16777216\b`, d.post(appends, asProto, make([]byte, 64<<20)))
	d.wantError("millions of revisions", `revisions: .*(\b1000\b|too many)`,
		d.post("SnapshotService/Revert", asJSON, []byte(`{"revisions":[1`+strings.Repeat(",1", 4_000_000)+"]}")))
	d.wantError("millions of filters of a stream", "kinds: too many items",
		d.post("LogService/Read", asJSON, []byte(`{"filter":{"kinds":[""`+strings.Repeat(`,""`, 5_000_000)+"]}}")))
	d.wantError("a million labels", `\b8192\b|\b1048576\b`,
		d.postJSON("NamespaceService/Apply", object{"name": "default", "labels": labels(900_000)}))

	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	for range 64 {
		_, err := z.Write(emptyEvents)
		d.Must(err)
	}
	d.Must(z.Close())
	d.wantError("a gigabyte, compressed", `\b67108864\b`, d.post(appends, asProto, packed.Bytes(), "Content-Encoding", "gzip"))
	d.Healthy(d.m)
}
