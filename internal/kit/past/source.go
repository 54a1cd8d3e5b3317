package past

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
)

// Source is a state that was read from a file and checked completely.
type Source struct {
	Header *eventpb.ArchiveHeader
	State  *fsm.State
	Bytes  int64
	// Signed is the signed head that the file contains; nil if no node signed the file.
	// Only a log can say who owns the key.
	Signed *witness.Head

	encoded *bytes.Buffer
}

// Encoded returns the checked bytes from which State was read, in the format of [fsm.View.WriteSnapshot]. It returns nil if
// the file also has records.
func (s *Source) Encoded() []byte { return cmp.Or(s.encoded, new(bytes.Buffer)).Bytes() }

// copiedCheckpoints keeps what is read of the checkpoint that was opened last.
type copiedCheckpoints struct {
	HistoryLog
	read bytes.Buffer
}

// OpenCheckpoint implements [Checkpoints].
func (c *copiedCheckpoints) OpenCheckpoint(at log.Revision) (io.ReadCloser, error) {
	r, err := c.HistoryLog.OpenCheckpoint(at)
	if err != nil {
		return nil, err
	}
	c.read.Reset()
	return struct {
		io.Reader
		io.Closer
	}{io.TeeReader(r, &c.read), r}, nil
}

// ReadSource reads the final state of a saved snapshot or of an export without a filter. It
// checks every byte of the file first, and returns an error for a file that is damaged,
// incomplete, inconsistent or of a later format.
func ReadSource(ctx context.Context, path string) (*Source, error) {
	a, err := OpenArchive(ctx, path, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	defer a.History.Close()
	header := a.History.Exported()
	if header == nil {
		return nil, fmt.Errorf("%s: is a directory; name a file that `varve snapshot save` or `varve log export` wrote", path)
	}
	if err := a.History.Damage(); err != nil {
		return nil, err
	}
	head, chain := a.History.Last()
	copied := &copiedCheckpoints{HistoryLog: HistoryLog{a.History}}
	if a.First() > head {
		a.Checkpoints = copied
	}
	_, state, err := a.verify(ctx, a.History, head)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	view := state.View()
	if view.Chain() != chain || view.Cluster() != header.Cluster || log.Revision(header.Last) != head {
		return nil, fmt.Errorf("%s: %w", path, &log.CorruptError{Revision: head, What: "its state, its records and its description do not match"})
	}
	s := &Source{Header: header, State: state, encoded: &copied.read}
	if s.Signed, err = SignedBy(a.History); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	segments, err := a.History.Segments()
	if err != nil {
		return nil, err
	}
	for _, seg := range segments {
		s.Bytes += seg.Bytes
	}
	return s, nil
}

// SignedBy returns the head by which a node signed an exported file; nil if none did. The
// error is a *log.CorruptError if the file has changed since then.
func SignedBy(h *history.History) (*witness.Head, error) {
	signature, sum, err := h.Signature()
	if err != nil || signature == nil {
		return nil, err
	}
	head, err := witness.Decode(signature)
	if last, chain := h.Last(); err == nil && (head.File != sum || head.Revision != last || head.Chain != chain || head.Cluster != h.Exported().Cluster) {
		err = &log.CorruptError{Revision: last, What: fmt.Sprintf("the file was changed after node %s signed it", head.Node)}
	}
	return head, err
}
