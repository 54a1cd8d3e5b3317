package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestADependencyNeedsLinux(t *testing.T) {
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{
		"go.mod":           {Data: []byte("module example\n")},
		"main.go":          {Data: []byte(`package main; import "example/dep"; func main() { dep.Run() }`)},
		"dep/dep.go":       {Data: []byte("package dep; func Run() { mount() }")},
		"dep/dep_linux.go": {Data: []byte("package dep; func mount() {}")},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	if err := check("linux", "arm64", "."); err != nil {
		t.Errorf("for Linux: %v", err)
	}
	if err := check("darwin", "arm64", "."); err == nil || !strings.Contains(err.Error(), "undefined: mount") {
		t.Errorf("for macOS: got %v, want an error about mount", err)
	}
}
