package plugin

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// Another network writes its configuration again and again. Neither the installer nor the cleanup may lose a version.
func TestConfigurationsOfOthersAreKept(t *testing.T) {
	dir := t.TempDir()
	p := &Installer{ConfDir: dir, BinDir: t.TempDir(), Version: DefaultVersion, Exclusive: true, Logger: slog.New(slog.DiscardHandler)}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	other := filepath.Join(dir, "10-other.conf")
	for _, content := range []string{"first", "second", "second"} {
		must(os.WriteFile(other, []byte(content), 0o600))
		must(p.install())
	}
	must(os.WriteFile(other, []byte("third"), 0o600))
	left, err := Leftovers(dir, p.BinDir, t.TempDir(), "")
	must(err)
	for _, l := range left {
		must(l.Remove())
	}
	entries, err := os.ReadDir(dir)
	must(err)
	var got []string
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		must(err)
		got = append(got, string(content))
	}
	if want := []string{"third", "second", "first"}; !slices.Equal(got, want) {
		t.Errorf("the files have %q, want %q", got, want)
	}
}
