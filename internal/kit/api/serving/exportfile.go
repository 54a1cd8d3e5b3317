package serving

import (
	"io"
	"log/slog"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/encoded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
)

// This file writes the files that clients download: snapshots and exported logs.

// Signer is the part of server.Signer that this package calls.
type Signer interface {
	Sign(h witness.Head) (*witness.Head, error)
}

// Writer writes and signs the files of one node.
type Writer struct {
	Node    string
	Version string
	Signer  Signer // nil: the server signs nothing
	Logger  *slog.Logger
	States  *encoded.Cache // may be nil
}

// chunkBytes is the size of a file's part in one message.
const chunkBytes = 256 << 10

// Sign returns the function that signs a file whose last revision is given. It returns nil in an archive,
// which has no key. If a node has no key, its files are not signed.
func (wr *Writer) Sign(revision log.Revision, chain log.Hash) func(log.Hash) ([]byte, error) {
	if wr.Signer == nil {
		return nil
	}
	return func(sum log.Hash) ([]byte, error) {
		h, err := wr.Signer.Sign(witness.Head{Revision: revision, Chain: chain, File: sum})
		if err != nil {
			wr.Logger.Warn("an exported file could not be signed", "error", err)
			return nil, nil
		}
		return h.Encode(), nil
	}
}

// WriteState writes a state to a file, which is an export without records.
func (wr *Writer) WriteState(w io.Writer, view fsm.View) error {
	version, node := wr.Version, wr.Node
	chain := view.Chain()
	e, err := history.NewExporter(w, &eventpb.ArchiveHeader{
		Cluster: view.Cluster(), Node: node, First: uint64(view.Revision()) + 1, Last: uint64(view.Revision()), Chain: chain[:],
		CreatedUnixNs: time.Now().UnixNano(), Version: version,
	}, chain)
	if err == nil {
		e.Sign = wr.Sign(view.Revision(), chain)
		err = e.State(wr.States.Writer(view))
	}
	if err == nil {
		err = e.Close()
	}
	return err
}

// Chunks splits a stream of bytes into messages.
type Chunks struct {
	buf  []byte
	Send func([]byte) error
}

// Write implements io.Writer.
func (c *Chunks) Write(b []byte) (int, error) {
	c.buf = append(c.buf, b...)
	if len(c.buf) >= chunkBytes {
		return len(b), c.Flush()
	}
	return len(b), nil
}

// Flush sends the rest.
func (c *Chunks) Flush() error {
	if len(c.buf) == 0 {
		return nil
	}
	err := c.Send(c.buf)
	c.buf = c.buf[:0]
	return err
}
