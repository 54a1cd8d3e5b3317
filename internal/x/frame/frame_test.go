package frame

import (
	"bytes"
	"slices"
	"testing"
)

// In each format, Find must find a frame behind damage, but no frame that is torn or has a flipped bit.
func TestFind(t *testing.T) {
	all := func([]byte) bool { return true }
	for _, f := range []Format{Plain, {BodyOnly: true, Fixed: 3}, {CRCFirst: true, Fixed: 2, Padded: true, Seed: 7}} {
		damage := bytes.Repeat([]byte{0xff}, 16)
		b := f.End(append(Begin(slices.Clone(damage)), "a body"...), len(damage))
		if whole, at := f.Find(b, all); at != len(damage) || string(whole[Header:f.Size(whole)]) != "a body" {
			t.Errorf("%+v: found %q at %d", f, whole, at)
		}
		if _, at := f.Find(b, func([]byte) bool { return false }); at >= 0 {
			t.Errorf("%+v: found a frame that is not wanted", f)
		}
		for i := len(damage); i < len(b); i++ {
			flipped := slices.Clone(b)
			flipped[i] ^= 1
			if _, at := f.Find(flipped, all); at >= 0 {
				t.Errorf("%+v: found a frame with a flipped bit in byte %d", f, i)
			}
			if _, at := f.Find(b[:i], all); at >= 0 {
				t.Errorf("%+v: found a frame that ends at byte %d", f, i)
			}
		}
	}
}
