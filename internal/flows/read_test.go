package flows

import (
	"context"
	"errors"
	"log/slog"
	"testing"
)

// The time that Follow needs to start is no gap.
func TestFollowBeginsWithoutAGap(t *testing.T) {
	t.Parallel()
	s, err := Open(Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	gap := func(g Gap) error {
		t.Errorf("a gap of %d ns", g.ToNS-g.FromNS)
		return nil
	}
	err = s.Follow(t.Context(), s.Now().UnixNano(), func(*Flow) error { return nil }, gap, func() error { return context.Canceled })
	if !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
