package bpf

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/model/datapath"
)

// The old programs write nat_assured until they are replaced. The new ones must find these rows.
func TestResizeKeepsAssuredRows(t *testing.T) {
	for _, resized := range []string{"policy", "nat_assured"} {
		old := load(t, smallSizes())
		o, err := Load(Options{PinDir: filepath.Dir(old.dir), MapSizes: map[string]uint32{resized: 777}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = o.Close() })
		key := abi.NATKey{Protocol: 6}
		if err := errors.Join(o.ReplaceMaps(t.Context()), old.Maps()["nat_assured"].Put(key, datapath.NATCopy{}), o.RetireMaps(t.Context())); err != nil {
			t.Fatal(err)
		}
		if err := o.Maps()["nat_assured"].Lookup(key, new(datapath.NATCopy)); err != nil {
			t.Errorf("after %s got another size: %v", resized, err)
		}
	}
}
