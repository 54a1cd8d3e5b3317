package witnessflag

import (
	"crypto/ed25519"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

func signedHead(t *testing.T, seed byte, revision log.Revision) *witness.Head {
	t.Helper()
	key := ed25519.NewKeyFromSeed(append(make([]byte, ed25519.SeedSize-1), seed))
	h, err := witness.Head{Cluster: "c", Node: "n", Revision: revision, Chain: log.Leaf(nil)}.Sign(key)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func TestWitnessFlag(t *testing.T) {
	a, b, c := signedHead(t, 1, 1).String(), signedHead(t, 1, 2).String(), signedHead(t, 1, 3).String()
	file := filepath.Join(t.TempDir(), "mail")
	if err := os.WriteFile(file, []byte("Dear Ann,\nkeep these: "+b+"\n"+c+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := new(cobra.Command)
	cmd.SetIn(strings.NewReader(""))
	w := &Flag{cmd: cmd, Given: []string{a, file}}
	if lines, err := w.Lines(); err != nil || len(lines) != 3 || lines[0] != a || lines[2] != c {
		t.Errorf("%v, %v", lines, err)
	}
	for name, given := range map[string]string{"no file": file + "s", "a damaged line": a[:60], "nothing in it": input.StdinPath} {
		w.Given = []string{given}
		if lines, err := w.Lines(); err == nil {
			t.Errorf("%s: %v", name, lines)
		}
	}
}

// This machine does not have the file's log, so only the key of a given head can confirm the file.
func TestVouchedBy(t *testing.T) {
	kept, other := signedHead(t, 1, 1), signedHead(t, 2, 1)
	for name, c := range map[string]struct {
		signed *witness.Head
		heads  []*witness.Head
		want   string // part of the error
	}{
		"the same key":      {signedHead(t, 1, 9), []*witness.Head{other, kept}, ""},
		"another key":       {signedHead(t, 2, 9), []*witness.Head{kept}, "but none of the given heads"},
		"no head was kept":  {signedHead(t, 1, 9), nil, "which is unknown here"},
		"nobody has signed": {nil, []*witness.Head{kept}, "no node signed it"},
	} {
		who, err := VerifySigner(&past.Source{Signed: c.signed}, c.heads)
		if (err == nil) != (c.want == "") || err != nil && (!strings.Contains(err.Error(), c.want) || who != "nobody") {
			t.Errorf("%s: %s, %v; want %q", name, who, err, c.want)
		}
	}
}
