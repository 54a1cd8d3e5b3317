package history

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"

	"github.com/varve-net/varve/log"
)

// An exported file can be signed. Then the block before its end mark contains a signature
// for all bytes before that block. History only stores the bytes.

// sign writes a signature for everything that was written so far, if Sign is set.
func (e *Exporter) sign() error {
	if e.Sign == nil || e.err != nil {
		return e.err
	}
	signature, err := e.Sign(log.Hash(e.sum.Sum(nil)))
	if err != nil || signature == nil {
		return err
	}
	next := log.Revision(e.header.Last) + 1
	e.write(e.block.pack(blockHeader{kind: blockSignature, first: next, before: e.block.chain, chain: e.block.chain}, signature))
	return e.err
}

// Signature returns the signature of an exported file and the SHA-256 of the signed bytes,
// or nil if there is none. The error is a *log.CorruptError if the signature does not cover
// the whole file.
func (h *History) Signature() (signature []byte, sum log.Hash, err error) {
	if h.meta == nil {
		return nil, sum, nil
	}
	f, err := os.Open(h.dir)
	if err != nil {
		return nil, sum, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, sum, err
	}
	at := int64(0)
	err = walkBlocks(f, info.Size(), func(b *blockHeader, offset int64) bool {
		if b.kind == blockSignature {
			at = offset
		}
		return at == 0
	})
	if err != nil || at == 0 {
		return nil, sum, err
	}
	blocks := blockReader{f: f, size: info.Size(), offset: at}
	head, payload, got := blocks.load()
	if got.ok() {
		signature, got.problem = head.unpack(payload, nil)
	}
	if got.ok() {
		blocks.offset += blockHeaderSize + int64(head.payload)
		if head, _, got = blocks.load(); got.ok() && (head.kind != blockEnd || blocks.offset+blockHeaderSize+int64(head.payload) != info.Size()) {
			got.problem = "there is something between the signature and the end of the file"
		}
	}
	if got.err != nil {
		return nil, sum, got.err
	}
	if got.problem != "" {
		return nil, sum, &log.CorruptError{What: fmt.Sprintf("%s at offset %d: %s", h.dir, blocks.offset, got.problem)}
	}
	hash := sha256.New()
	if _, err := io.Copy(hash, io.NewSectionReader(f, 0, at)); err != nil {
		return nil, sum, err
	}
	return signature, log.Hash(hash.Sum(nil)), nil
}
