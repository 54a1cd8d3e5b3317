package trust

import (
	"bytes"
	"slices"
	"testing"
)

func TestNoWrongByteGivesAnotherAuthority(t *testing.T) {
	t.Parallel()
	a, err := NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	intact, err := a.Encode()
	if err != nil {
		t.Fatal(err)
	}
	for i := range intact {
		damaged := slices.Clone(intact)
		damaged[i] ^= 1
		read, err := ParseAuthority(damaged)
		if err != nil {
			continue
		}
		if again, err := read.Encode(); err != nil || !bytes.Equal(again, intact) {
			t.Errorf("byte %d gives another authority: %v", i, err)
		}
	}
}
