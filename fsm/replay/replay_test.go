package replay

import (
	"context"
	"errors"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log"
)

func records(t testing.TB, events int) *memlog.Log {
	l := memlog.New(t, "bench")
	l.Views = nil
	return l.Fill(genhistory.Standard(events).All())
}

func TestReplayReachesTheDigest(t *testing.T) {
	all := records(t, 14_000)
	want := all.View().Digest()
	s := fsm.New("bench")
	// Replay in two parts. The second part asks for more records than there are.
	for _, last := range []log.Revision{5000, 99_999} {
		if err := Run(t.Context(), all, last, s); err != nil {
			t.Fatal(err)
		}
	}
	if got := s.View().Digest(); got != want {
		t.Errorf("digest %s, want %s", got, want)
	}
}

func TestReplayNamesTheRecordThatDiffers(t *testing.T) {
	all := records(t, 3000)
	all.Records[2500].TimeNS++
	err := Run(t.Context(), all, 3000, fsm.New("bench"))
	corrupt, ok := errors.AsType[*log.CorruptError](err)
	if !ok || corrupt.Revision != 2501 {
		t.Errorf("got %v, want revision 2501 corrupt", err)
	}
}

func TestReplayEndsWithItsContext(t *testing.T) {
	all := records(t, 3000)
	all.IgnoreContext = true
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Run(ctx, all, 3000, fsm.New("bench")); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
