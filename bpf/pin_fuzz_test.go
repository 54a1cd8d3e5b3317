package bpf

import (
	"strings"
	"testing"
)

// The name of a pin gives a hook and an interface whose own pin gives the same.
func FuzzParsePin(f *testing.F) {
	for _, h := range allHooks {
		f.Add("links/7-" + h.suffix)
	}
	f.Add("links/-7-from")
	f.Fuzz(func(t *testing.T, path string) {
		p, err := parsePin(path)
		if err != nil {
			if !strings.Contains(err.Error(), path) {
				t.Errorf("the error names no file: %v", err)
			}
			return
		}
		again, err := parsePin(new(Objects).linkPin(p.ifindex, p.hook))
		roundTrips := err == nil && again.ifindex == p.ifindex && again.hook == p.hook
		if !roundTrips || p.path != path {
			t.Errorf("%+v becomes %+v, %v", p, again, err)
		}
	})
}
