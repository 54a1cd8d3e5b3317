package server

import (
	"context"
	"fmt"
	"io"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/subscription"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
)

// chunkBytes is the size of a file's part in one message.
const chunkBytes = 256 << 10

// Export implements LogService.
func (s logService) Export(ctx context.Context, req *connect.Request[varvev1.ReadRequest], stream *connect.ServerStream[varvev1.ExportChunk]) error {
	keep, err := newFilter(req.Msg.Filter)
	if err != nil {
		return err
	}
	if err := s.awaitRevision(ctx, "first", req.Msg.First, log.Revision(req.Msg.First)); err != nil {
		return err
	}
	first, last, err := s.span(ctx, req.Msg, keep)
	if err != nil {
		return err
	}
	if first > last && (last == 0 || first != last+1 || first != s.Log.First() || last != s.Past.Newest()) { // else all records are deleted
		return invalid("there are no records from revision %d to %d", first, last)
	}
	var before fsm.View
	if err := s.whenFetched(ctx, func() (err error) {
		if before, err = s.Past.View(ctx, first-1); err != nil {
			return pastError(ctx, fmt.Errorf("export: %w", err))
		}
		return nil
	}); err != nil {
		return err
	}
	out := &chunks{send: func(b []byte) error { return stream.Send(&varvev1.ExportChunk{Data: b}) }}
	if err := s.export(ctx, out, before, last, keep); err != nil {
		if asConnect(err) != nil {
			return err
		}
		return pastError(ctx, fmt.Errorf("export: %w", err))
	}
	return out.flush()
}

// export writes a state and the records after it as a file.
func (s logService) export(ctx context.Context, w io.Writer, before fsm.View, last log.Revision, keep subscription.Filter) error {
	first := before.Revision() + 1
	if first > last {
		return s.writeState(w, before)
	}
	end, err := s.Past.Record(ctx, last)
	if err != nil {
		return err
	}
	e, err := history.NewExporter(w, &eventpb.ArchiveHeader{
		Cluster: s.Cluster, Node: s.Node, First: uint64(first), Last: uint64(last), Chain: end.Chain[:],
		CreatedUnixNs: time.Now().UnixNano(), Version: s.Info.Version, Filter: keep.String(),
	}, before.Chain())
	if err != nil {
		return err
	}
	e.Sign = s.signFile(last, end.Chain)
	if first > 1 {
		if err := e.State(before.WriteSnapshot); err != nil {
			return err
		}
	}
	err = s.Log.Read(ctx, first, last, func(r log.Record) error {
		if keep.All() {
			return e.Add(r, true)
		}
		m, err := keep.Keep(r)
		if err != nil {
			return err
		}
		return e.Add(r, m != nil)
	})
	if err != nil {
		return err
	}
	return e.Close()
}

// signFile returns the function that signs a file whose last revision is given. It returns nil in an archive,
// which has no key. If a node has no key, its files are not signed.
func (s *Server) signFile(revision log.Revision, chain log.Hash) func(log.Hash) ([]byte, error) {
	if s.Signer == nil {
		return nil
	}
	return func(sum log.Hash) ([]byte, error) {
		h, err := s.Signer.Sign(witness.Head{Revision: revision, Chain: chain, File: sum})
		if err != nil {
			s.Logger.Warn("an exported file could not be signed", "error", err)
			return nil, nil
		}
		return h.Encode(), nil
	}
}

// writeState writes a state to a file, which is an export without records.
func (s *Server) writeState(w io.Writer, view fsm.View) error {
	version, node := s.Info.Version, s.Node
	chain := view.Chain()
	e, err := history.NewExporter(w, &eventpb.ArchiveHeader{
		Cluster: view.Cluster(), Node: node, First: uint64(view.Revision()) + 1, Last: uint64(view.Revision()), Chain: chain[:],
		CreatedUnixNs: time.Now().UnixNano(), Version: version,
	}, chain)
	if err == nil {
		e.Sign = s.signFile(view.Revision(), chain)
		err = e.State(view.WriteSnapshot)
	}
	if err == nil {
		err = e.Close()
	}
	return err
}

// chunks splits a stream of bytes into messages.
type chunks struct {
	buf  []byte
	send func([]byte) error
}

func (c *chunks) Write(b []byte) (int, error) {
	c.buf = append(c.buf, b...)
	if len(c.buf) >= chunkBytes {
		return len(b), c.flush()
	}
	return len(b), nil
}

func (c *chunks) flush() error {
	if len(c.buf) == 0 {
		return nil
	}
	err := c.send(c.buf)
	c.buf = c.buf[:0]
	return err
}
