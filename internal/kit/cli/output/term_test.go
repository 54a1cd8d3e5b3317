package output

import (
	"bytes"
	"testing"
)

func TestPalette(t *testing.T) {
	if got := newPalette(true).Good.Sprint("x"); got != "\x1b[32mx\x1b[0m" {
		t.Errorf("with colours: %q", got)
	}
	if got := newPalette(false).Good.Sprint("x"); got != "x" {
		t.Errorf("without colours: %q", got)
	}
}

func TestNoColoursInFiles(t *testing.T) {
	out := New(&bytes.Buffer{}, &bytes.Buffer{})
	if out.coloured(out.Stdout) {
		t.Error("a buffer is coloured as if it were a terminal")
	}
}
