package nftcomment

import (
	"slices"
	"testing"

	"github.com/google/nftables/userdata"
)

// The comment is the one that the library finds. Data on which the library panics has none.
func FuzzOf(f *testing.F) {
	f.Add(userdata.AppendString(userdata.AppendUint32(nil, 1, 7), userdata.TypeComment, "allow ssh"))
	f.Add([]byte("allow-ssh"))
	library := func(data []byte) (text string) {
		defer func() { _ = recover() }()
		text, _ = userdata.GetString(slices.Clip(data), userdata.TypeComment)
		return text
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if got, want := Of(data), library(data); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
