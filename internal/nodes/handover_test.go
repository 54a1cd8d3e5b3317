package nodes

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newKey(t *testing.T) HandoverKey {
	k, err := NewKey()
	check(t, err)
	return k
}

func TestOnlyTheNamedKeysConnect(t *testing.T) {
	t.Parallel()
	receiver := newKey(t)
	sender := newKey(t)
	other := newKey(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	got := make(chan string, 1)
	go func() {
		defer close(got)
		if c, err := receiver.Accept(t.Context(), l, sender.Pin()); err == nil {
			text, _ := io.ReadAll(c)
			c.Close()
			got <- string(text)
		}
	}()
	if _, err := sender.Dial(t.Context(), l.Addr().String(), other.Pin()); !errors.Is(err, errOtherKey) {
		t.Errorf("a receiver with another key: %v", err)
	}
	for _, k := range []HandoverKey{other, sender} {
		c, err := k.Dial(t.Context(), l.Addr().String(), receiver.Pin())
		check(t, err)
		io.WriteString(c, k.Pin())
		c.Close()
	}
	if <-got != sender.Pin() {
		t.Error("the receiver has not read the sender's bytes")
	}
}

func TestTheHistoryArrives(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	logger := slog.New(slog.DiscardHandler)
	l, facts := testlog.Open(t)
	early := l.View()
	_, err := facts.Append(ctx, "test", testlog.Joined(9))
	check(t, err)
	view := l.View()
	records := func(h *history.History, first log.Revision) error {
		return l.Read(ctx, first, view.Revision(), func(r log.Record) error { return h.Append([]log.Record{r}) })
	}
	for name, c := range map[string]struct {
		first log.Revision
		fill  func(*history.History) error
	}{
		"whole": {1, func(h *history.History) error { return records(h, 1) }},
		"after retention": {view.Revision(), func(h *history.History) error {
			return errors.Join(h.Begin(early.Revision(), early.Chain()),
				h.WriteCheckpoint(early.Revision(), early.WriteSnapshot), records(h, view.Revision()))
		}},
		"without its first state": {view.Revision() + 1, func(h *history.History) error {
			return errors.Join(h.Begin(early.Revision(), early.Chain()),
				records(h, view.Revision()), h.WriteCheckpoint(view.Revision(), view.WriteSnapshot))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			from, to := t.TempDir(), t.TempDir()
			h, err := history.Open(filepath.Join(from, "log", "history"), 0, logger)
			check(t, err)
			defer h.Close()
			check(t, c.fill(h))
			var sent bytes.Buffer
			check(t, WriteHandover(ctx, &sent, from, logger))
			if _, err := ReadHandover(ctx, bytes.NewReader(sent.Bytes()[:sent.Len()-1]), to, "w"); !errors.Is(err, log.ErrCorrupt) {
				t.Errorf("a log that is cut off: %v", err)
			}
			got, err := ReadHandover(ctx, &sent, to, "w")
			check(t, err)
			defer got.Close()
			left, _ := os.ReadDir(to)
			if len(left) > 0 || got.State.View().Digest() != view.Digest() {
				t.Errorf("the state differs, or files are left: %v", left)
			}
			check(t, got.WriteHistory(filepath.Join(to, "log", "history"), logger))
			a, err := past.OpenArchive(ctx, to, logger)
			check(t, err)
			defer a.History.Close()
			replayed, err := a.ViewOnce(ctx, view.Revision())
			check(t, err)
			if a.History.First() != c.first || replayed.Digest() != view.Digest() {
				t.Errorf("the history begins at %d, want %d and the same state", a.History.First(), c.first)
			}
		})
	}
}
