package cmdline

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
)

// Each argument of `label` ends as a label that is set or removed, and never as both.
func FuzzLabelEdits(f *testing.F) {
	f.Add("app=web", "tier-")
	f.Add("a=b-", "a-")
	f.Add("-", "a==")
	f.Fuzz(func(t *testing.T, first, second string) {
		set, remove, err := ParseLabelEdits([]string{first, second})
		if err != nil {
			return
		}
		var got []string
		for key, value := range set {
			got = append(got, key+"="+value)
			if key == "" || slices.Contains(remove, key) {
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
		p, err := ParsePort(text)
		if err != nil {
			return
		}
		again, err := ParsePort(fmt.Sprintf("%s=%d/%s", p.Name, p.Port, p.Protocol))
		inRange := p.Port != 0 && p.Port <= math.MaxUint16
		if err != nil || !proto.Equal(p, again) || !inRange {
			t.Errorf("%q is %v, and then %v, %v", text, p, again, err)
		}
	})
}
