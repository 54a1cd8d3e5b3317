package groups

import (
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/policy"
)

// A file of groups gives only addresses that a machine can have, and always the same machine for each.
func FuzzFile(f *testing.F) {
	f.Add([]byte("db:\n  one: [192.0.2.10, \"2001:db8::10\"]\n  two: [\"::ffff:192.0.2.10\", 127.0.0.1]\n"))
	f.Add([]byte(`{"db": {"one": ["2001:db8::1%eth0"]}}`))
	file := File{Path: filepath.Join(f.TempDir(), "groups.yaml")}
	f.Fuzz(func(t *testing.T, text []byte) {
		if err := os.WriteFile(file.Path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		machines, err := file.Machines(t.Context(), &policy.Group{File: "db"})
		if err != nil && !strings.Contains(err.Error(), file.Path) {
			t.Errorf("the error names no file: %v", err)
		}
		for addr := range machines {
			if stored, _ := netip.AddrFromSlice(addr.AsSlice()); stored != addr || addr.Is4In6() || !addr.IsGlobalUnicast() {
				t.Errorf("the group has the address %v", addr)
			}
		}
		if again, _ := file.Machines(t.Context(), &policy.Group{File: "db"}); !maps.Equal(again, machines) {
			t.Errorf("%v, and then %v", machines, again)
		}
	})
}
