//go:build linux

package doctor

import "testing"

func TestPluginsThatDoNotRun(t *testing.T) {
	t.Parallel()
	const bridge = `{"plugins": [{"type": "bridge"}]}`
	for _, tt := range []struct {
		name    string
		flannel bool
		files   files
		want    []string
	}{
		{"no network yet", true, files{"/README": ""}, nil},
		{"only Multus yet", true, files{"/00-multus.conf": `{"type": "multus-shim"}`}, nil},
		{"another network", true, files{"/10-a.conflist": bridge}, []string{"none of them has flannel"}},
		{"flannel in a list", true, files{"/10-a.conflist": bridge, "/20-b.conflist": `{"plugins": [{"type": "flannel"}]}`}, nil},
		{"flannel alone", true, files{"/10-a.conf": `{"type": "flannel"}`}, nil},
	} {
		dir := writeFiles(t, tt.files)
		found, err := Config{Running: true, CNI: &CNI{ConfDir: dir, BinDir: dir, Flannel: tt.flannel}}.checkCNI()
		if expect(t, tt.name, found, tt.want...); err != nil {
			t.Error(err)
		}
	}
}
