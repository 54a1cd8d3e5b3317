package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Some damage already stops the file from opening. That is a verdict too, not a failure of the command.
func TestVerifyExitsWithOneForEachChangedByte(t *testing.T) {
	from := &stateDir{t: t, path: filepath.Join(t.TempDir(), "node")}
	from.grow(10)
	file := filepath.Join(t.TempDir(), "log.varve")
	succeed(t, "log", "export", "--log", from.path, "-f", file)
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for at := 20; at < len(whole); at += len(whole) / 30 {
		bad := bytes.Clone(whole)
		bad[at] ^= 1
		if err := os.WriteFile(file, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		if code, said := runVarve(t, "log", "verify", "--log", file, "-o", "json"); code != 1 || !strings.Contains(said, `"problem"`) {
			t.Errorf("byte %d: exit code %d: %s", at, code, said)
		}
	}
}
