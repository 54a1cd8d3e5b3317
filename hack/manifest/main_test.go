//go:build !unit

package main

import (
	"bytes"
	"os"
	"testing"
)

func TestManifestIsThatOfTheChart(t *testing.T) {
	err := generate("../..", func(path string, want []byte) error {
		have, err := os.ReadFile(path)
		if !bytes.Equal(have, want) {
			t.Errorf("%s is not what the chart gives; run `make manifest`", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
