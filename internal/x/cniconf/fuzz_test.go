package cniconf

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

// Every file is listed under its own path. A list of plugins means what its plugins mean, and never bypasses varve if
// it has varve's plugin.
func FuzzOthers(f *testing.F) {
	f.Add([]byte(`{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge"}, {"type": "portmap"}]}`))
	f.Add([]byte(`{"type": "multus", "delegates": [{"plugins": [{"type": "varve-cni"}]}]}`))
	f.Add([]byte(`{"type": "multus-shim", "clusterNetwork": "/etc/cni/net.d/10-other.conflist", "Path": "x", "-": "y"}`))
	f.Add([]byte(`{"type": "bri`))
	dir := f.TempDir()
	path := filepath.Join(dir, "10-other.conflist")
	read := func(t *testing.T, parts ...[]byte) Config {
		if err := os.WriteFile(path, bytes.Join(parts, nil), 0o600); err != nil {
			t.Fatal(err)
		}
		found, err := Others(dir)
		if err != nil || len(found) != 1 || found[0].Path != path {
			t.Fatalf("found %+v, %v", found, err)
		}
		return found[0]
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		c := read(t, text)
		if !json.Valid(text) {
			if c.IsMultus() || !c.Bypasses() {
				t.Errorf("a broken file gives %+v", c)
			}
			return
		}
		if list := read(t, []byte(`{"plugins": [`), text, []byte(`]}`)); list.IsMultus() != c.IsMultus() || list.Bypasses() != c.Bypasses() {
			t.Errorf("%+v means something else in a list", c)
		}
		c.Plugins = append(c.Plugins, Config{Type: Plugin})
		if c.Bypasses() {
			t.Errorf("%+v bypasses varve", c)
		}
	})
}
