package bpf

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/model/record"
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
		if err := errors.Join(o.ReplaceMaps(t.Context()), old.Maps()["nat"].Put(key, record.Link{}), o.RetireMaps(t.Context())); err != nil {
			t.Fatal(err)
		}
		if err := o.Maps()["nat"].Lookup(key, new(record.Link)); err != nil {
			t.Errorf("after %s got another size: %v", resized, err)
		}
	}
}
