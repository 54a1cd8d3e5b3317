package dns

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLogEndsACutLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), logFile)
	if err := os.WriteFile(path, []byte(`{"time":`), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		l, err := OpenLog(filepath.Dir(path), 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		l.file.Close()
		if got, err := os.ReadFile(path); string(got) != "{\"time\":\n" {
			t.Errorf("the file has %q: %v", got, err)
		}
	}
}
