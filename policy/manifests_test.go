package policy

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// golden compares got with a file in testdata. With -update, it writes the file.
func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got; go test -update rewrites it):\n%s", name, diff)
	}
}

func class(err error) string {
	switch {
	case err == nil:
		return "accepted"
	case errors.Is(err, ErrInvalid):
		return "invalid"
	case errors.Is(err, ErrUnsupported):
		return "unsupported"
	}
	return "unclassified"
}

// manifests returns the policies below testdata/manifests. Together they have every field
// and every kind of rule.
func manifests(t testing.TB) map[string][]byte {
	t.Helper()
	files, err := filepath.Glob("testdata/manifests/*/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d manifests: %v", len(files), err)
	}
	out := map[string][]byte{}
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		name, _ := filepath.Rel("testdata/manifests", file)
		out[name] = data
	}
	return out
}

// The folder of a manifest says what Parse must do with it:
//
//	accepted     it returns the policy
//	unsupported  it refuses a field that varve does not enforce, even if Cilium accepts it
//	invalid      it refuses the policy, as Cilium does
//
// The golden file has all policies, errors and warnings.
func TestManifests(t *testing.T) {
	var b strings.Builder
	all := manifests(t)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		policies, warnings, err := Parse("", all[name], Options{})
		if want := filepath.Dir(name); class(err) != want {
			t.Errorf("%s: %s, want %s: %v", name, class(err), want, err)
		}
		fmt.Fprintln(&b, name)
		for _, p := range policies {
			fmt.Fprintf(&b, "\t%s\n", p.Ref)
		}
		for _, e := range FieldErrors(err) {
			fmt.Fprintf(&b, "\t%s: %s\n", class(e), e)
		}
		for _, w := range warnings {
			fmt.Fprintf(&b, "\twarning: %s\n", w)
		}
	}
	golden(t, "manifests.golden", b.String())
}

// Every field that the parser knows, supported or not, must be in some manifest.
func TestManifestsHaveEveryField(t *testing.T) {
	used := map[string]bool{}
	for _, data := range manifests(t) {
		for _, m := range regexp.MustCompile(`([A-Za-z0-9]+):`).FindAllSubmatch(data, -1) {
			used[string(m[1])] = true
		}
	}
	schemas := []schema{
		npSpecSchema, npIngressSchema, npEgressSchema, npPeerSchema, npBlockSchema,
		specSchema, defaultDenySchema, logSchema, cidrSetSchema, icmpsSchema, icmpFieldSchema,
		l7Schema, fqdnSchema, httpSchema, headerSchema, secretSchema, toPortsSchema, toPortsDenySchema, portSchema,
		selectorSchema, requirementSchema,
	}
	for _, s := range peerFieldsByDirection {
		schemas = append(schemas, s.allow, s.deny)
	}
	for _, s := range schemas {
		for _, field := range slices.Concat(s.fields, slices.Collect(maps.Keys(s.unsupported))) {
			if !used[field] {
				t.Errorf("field %s is in no manifest of testdata/manifests", field)
			}
		}
	}
}
