package cli

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

func listOf(n int, item func(i int) string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = item(i)
	}
	return strings.Join(items, ", ")
}

func nthRange(i int) string { return fmt.Sprintf("10.%d.%d.%d/28", i>>11, i>>3&255, i&7*32) }

// longLists make manifests with a list of at most n items.
var longLists = []struct {
	name string
	n    int
	make func(n int) string
}{
	{"a group for 20 policies", 32768, func(n int) string {
		text := "{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: g}, spec: {externalCIDRs: [" + listOf(n, nthRange) + "]}}\n"
		for i := range 20 {
			text += policyOfApp(fmt.Sprint("p", i), fmt.Sprint("a", i), fmt.Sprintf(
				`ingress: [{fromCIDRSet: [{cidrGroupRef: g}]}], egress: [{toCIDRSet: [{cidrGroupRef: g}], toPorts: [{ports: [{port: "%d"}]}]}]`, i+1))
		}
		return text
	}},
	{"ranges with exceptions", 4096, func(n int) string {
		return policyOfApp("p", "a", "egress: [{toCIDRSet: ["+listOf(n, func(i int) string {
			return "{cidr: " + nthRange(i) + ", except: [" + strings.Replace(nthRange(i), "/28", "/30", 1) + "]}"
		})+"]}]")
	}},
	{"a rule for each range", 4096, func(n int) string {
		return policyOfApp("p", "a", "ingress: ["+listOf(n, func(i int) string { return "{fromCIDR: [" + nthRange(i) + "]}" })+"]")
	}},
	{"DNS names", 4096, func(n int) string {
		return policyOfApp("p", "a", "egress: [{toFQDNs: ["+listOf(n, func(i int) string {
			return fmt.Sprintf(`{matchPattern: "*.n%d.io"}`, i)
		})+"]}]")
	}},
	{"a rule for each DNS name", 4096, func(n int) string {
		return policyOfApp("p", "a", "egress: ["+listOf(n, func(i int) string { return fmt.Sprintf("{toFQDNs: [{matchName: n%d.io}]}", i) })+"]")
	}},
	{"policies without workloads", 1024, func(n int) (text string) {
		for i := range n {
			text += strings.Replace(policyOfApp(fmt.Sprint("p", i), fmt.Sprint("a", i), fmt.Sprintf(
				`ingress: [{fromEndpoints: [{matchLabels: {app: a%d}}], toPorts: [{ports: [{port: http}]}]}], `+
					`egress: [{toEntities: [host]}, {toFQDNs: [{matchName: n%d.io}]}]`, i+1, i)),
				"metadata: {", fmt.Sprintf("metadata: {namespace: n%d, ", i/16), 1)
		}
		return text
	}},
}

// diffOfLists returns a function that compares two lists, of which the second has n items.
func diffOfLists(tb testing.TB, manifests func(n int) string, before, n int) func() {
	files := []string{filepath.Join(tb.TempDir(), "old.yaml"), filepath.Join(tb.TempDir(), "new.yaml")}
	for side, n := range []int{before, n} {
		if err := os.WriteFile(files[side], []byte(manifests(n)), 0o600); err != nil {
			tb.Fatal(err)
		}
	}
	return func() {
		var out bytes.Buffer
		if code := Run(context.Background(), append([]string{"policy", "diff"}, files...), nil, &out, &out); code != exit.No {
			tb.Fatalf("exit code %d: %.500s", code, &out)
		}
	}
}

func BenchmarkPolicyDiff(b *testing.B) {
	for _, list := range longLists {
		for _, c := range [][2]int{{list.n/4 - 1, list.n / 4}, {list.n - 1, list.n}, {1, list.n}} {
			b.Run(fmt.Sprintf("%s/%d to %d", list.name, c[0], c[1]), func(b *testing.B) {
				run := diffOfLists(b, list.make, c[0], c[1])
				for b.Loop() {
					run()
				}
			})
		}
	}
}

// The work grows with the length of a list, not with its square. Allocated memory stands for the work.
func TestPolicyDiffOfLongLists(t *testing.T) {
	for _, list := range longLists {
		allocated := func(n int) uint64 {
			run := diffOfLists(t, list.make, n-1, n)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			run()
			runtime.ReadMemStats(&after)
			return after.TotalAlloc - before.TotalAlloc
		}
		if short, long := allocated(list.n/32), allocated(list.n/8); long > 5*short {
			t.Errorf("%s: %d bytes for %d items, but %d bytes for four times as many", list.name, short, list.n/32, long)
		}
	}
}
