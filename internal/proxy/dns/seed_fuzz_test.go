package dns

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/x/frame"
	"github.com/varve-net/varve/log/eventpb"
)

// A seed file is read whole, or is reported as damaged.
func FuzzReadSeed(f *testing.F) {
	observed, err := proto.Marshal(&eventpb.DnsObserved{Name: "example.com."})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(observed, []byte{})
	f.Add(observed, []byte{9, 0, 0, 0, 1, 2, 3, 4, 't', 'o', 'r', 'n'})
	path := filepath.Join(f.TempDir(), "seed")
	f.Fuzz(func(t *testing.T, first, rest []byte) {
		file := append([]byte(seedMagic), make([]byte, 8)...)
		file = frame.Format{BodyOnly: true}.End(append(frame.Begin(file), first...), len(file))
		if err := os.WriteFile(path, append(file, rest...), 0o600); err != nil {
			t.Fatal(err)
		}
		known, err := readSeed(path)
		if err != nil {
			if !errors.Is(err, errSeed) || known != nil {
				t.Errorf("%v, %v", known, err)
			}
			return
		}
		want := new(eventpb.DnsObserved)
		if err := proto.Unmarshal(first, want); err != nil || !proto.Equal(known[0], want) || (len(known) > 1) != (len(rest) > 0) {
			t.Errorf("read %v, want %v and what %x has; %v", known, want, rest, err)
		}
	})
}
