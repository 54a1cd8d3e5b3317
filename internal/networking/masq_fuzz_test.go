package networking

import (
	"encoding/json"
	"slices"
	"testing"
)

// The CIDRs of a file can be written as a file that has the same ones.
func FuzzReadMasq(f *testing.F) {
	f.Add([]byte("nonMasqueradeCIDRs: [10.1.2.3/8, \"fd00::/8\"]\nmasqLinkLocal: true\n---\na: b\n"))
	f.Add([]byte(`{"masqLinkLocalIPv6": true}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		cidrs, _, err := readMasq(text)
		if err != nil {
			return
		}
		written, err := json.Marshal(map[string]any{"nonMasqueradeCIDRs": cidrs, "masqLinkLocal": true, "masqLinkLocalIPv6": true})
		if err != nil {
			t.Fatal(err)
		}
		if again, _, err := readMasq(written); err != nil || !slices.Equal(again, cidrs) {
			t.Errorf("%s was read as %v, %v", written, again, err)
		}
	})
}
