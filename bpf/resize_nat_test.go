package bpf

import (
	"errors"
	"math"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

// The old programs write links until they are replaced. The new ones must find these rows.
func TestResizeKeepsLinks(t *testing.T) {
	for _, resized := range []string{"policy", "nat"} {
		old := load(t, smallSizes())
		o, err := Load(Options{PinDir: filepath.Dir(old.dir), MapSizes: map[string]uint32{resized: 777}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = o.Close() })
		key := abi.NATKey{Protocol: 6}
		flow := record.Key4(&abi.CT4Key{Protocol: 6})
		err = errors.Join(
			o.ReplaceMaps(t.Context()),
			old.CT4.Put(flow.Bytes(), abi.CTValue{ExpiresSeconds: math.MaxInt32}),
			old.Maps()["nat"].Put(key, record.LinkTo(flow)),
			o.RetireMaps(t.Context()))
		if err != nil {
			t.Fatal(err)
		}
		if err := o.Maps()["nat"].Lookup(key, new(record.Link)); err != nil {
			t.Errorf("after %s got another size: %v", resized, err)
		}
	}
}
