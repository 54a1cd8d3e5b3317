package replay

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
)

func TestReadSnapshotAgreesWithOneGoroutine(t *testing.T) {
	t.Parallel()
	h, err := genhistory.EveryKind(1, 600)
	if err != nil {
		t.Fatal(err)
	}
	view := h.Views[len(h.Views)-1]
	var file bytes.Buffer
	if err := view.WriteSnapshot(&file); err != nil {
		t.Fatal(err)
	}
	state, err := ReadSnapshot(bytes.NewReader(file.Bytes()))
	if err != nil || state.View().Digest() != view.Digest() {
		t.Fatalf("the state differs: %v", err)
	}
	for at := 0; at < file.Len(); at += 97 {
		damaged := bytes.Clone(file.Bytes())
		damaged[at]++
		for _, b := range [][]byte{damaged, damaged[:at]} {
			_, got := ReadSnapshot(bytes.NewReader(b))
			_, want := fsm.ReadSnapshot(bytes.NewReader(b))
			if got == nil || fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("byte %d: %v, want %v", at, got, want)
			}
		}
	}
}
