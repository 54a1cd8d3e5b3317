//go:build !unit

package manifest

import (
	"bytes"
	"os"
	"testing"
)

func TestManifestIsThatOfTheChart(t *testing.T) {
	err := generate(repository, func(path string, want []byte) error {
		if os.Getenv("WRITE_MANIFEST") != "" {
			return os.WriteFile(path, want, 0o644)
		}
		have, err := os.ReadFile(path)
		if !bytes.Equal(have, want) {
			t.Errorf("%s is not what the settings give; run `make manifest`", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
