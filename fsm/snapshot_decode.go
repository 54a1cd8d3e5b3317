package fsm

import (
	"fmt"
	"io"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

const (
	// A batch ends after batchRows records or batchBytes.
	batchRows  = 64
	batchBytes = 64 << 10
)

// snapshotRow is a record on its way to the loader. Its messages are used again for later records.
type snapshotRow struct {
	bytes  []byte
	record *eventpb.SnapshotRecord // nil until it is decoded
	// policy is the compiled policy of such a record; nil if it does not compile.
	policy *policy.Policy

	decoder log.Decoder
	request eventpb.SnapshotRecord_Request
	reused  eventpb.SnapshotRecord
}

// decode does all that needs no other row.
func (r *snapshotRow) decode() (err error) {
	if num, _, _ := protowire.ConsumeTag(r.bytes); num == recordRequest {
		if r.request.Request == nil {
			r.request.Request = new(eventpb.SnapshotRequest)
		}
		*r.request.Request = eventpb.SnapshotRequest{Fingerprint: r.request.Request.Fingerprint[:0]}
		r.reused.Record, r.record = &r.request, &r.reused
		return log.UnmarshalMessage(r.bytes, r.record)
	}
	r.record, err = r.decoder.SnapshotRecord(r.bytes)
	if p := r.record.GetPolicy(); p != nil && err == nil {
		r.policy, _ = policy.Compile(p.Set) // the loader gets the error again, and reports it
	}
	return err
}

// SnapshotBatch has some records of a snapshot. The zero value is ready, and it can be used again after Add.
type SnapshotBatch struct {
	rows []*snapshotRow
	used int
	last bool
	err  error // of the record after them
}

// Last reports whether no batch follows.
func (b *SnapshotBatch) Last() bool { return b.last }

// SnapshotLoad is [ReadSnapshot] in steps. One goroutine may call Decode while another calls Add for earlier batches.
type SnapshotLoad struct {
	reader *snapshotReader
	loader *loader
}

// BeginSnapshot reads the header.
func BeginSnapshot(r io.Reader) (*SnapshotLoad, error) { return newSnapshotReader(r, 1<<16).begin() }

func (sr *snapshotReader) begin() (*SnapshotLoad, error) {
	header, err := sr.header()
	if err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	l, err := newLoader(header)
	if err != nil {
		return nil, fmt.Errorf("snapshot: header: %w", err)
	}
	return &SnapshotLoad{sr, l}, nil
}

// Finish makes the checks that need all records. Call it after Add has taken the last batch.
func (s *SnapshotLoad) Finish() (state *State, err error) {
	if err = s.reader.trailer(); err == nil {
		state, err = s.loader.finish()
	}
	if err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	return state, nil
}

// Decode fills a batch with the next records. Add reports its errors.
func (s *SnapshotLoad) Decode(b *SnapshotBatch) {
	sr := s.reader
	b.used = 0
	for size := 0; b.used < batchRows && size < batchBytes; b.used++ {
		frame, err := sr.frame("frame")
		if err != nil || frame == nil {
			b.last, b.err = true, err
			return
		}
		if b.used == len(b.rows) {
			b.rows = append(b.rows, new(snapshotRow))
		}
		row := b.rows[b.used]
		if cap(row.bytes) > batchBytes {
			row.bytes = nil
		}
		row.bytes, row.record, row.policy = append(row.bytes[:0], frame...), nil, nil
		size += len(frame)
		if sr.others == nil { // otherwise most records are skipped
			b.err = row.decode()
		}
		if b.err != nil {
			b.last = true
			return
		}
	}
}

// Add checks the records of the next batch, and adds them to the state.
func (s *SnapshotLoad) Add(b *SnapshotBatch) (err error) {
	sr, l := s.reader, s.loader
	for _, row := range b.rows[:b.used] {
		sr.count++
		if sr.others != nil && sr.others.skip(l.s, row.bytes) {
			continue
		}
		if row.record == nil {
			err = row.decode()
		}
		if err == nil {
			l.compiled = row.policy
			err = l.add(row.record)
		}
		if err != nil {
			return fmt.Errorf("snapshot: record %d: %w", sr.count, err)
		}
	}
	if b.err != nil {
		return fmt.Errorf("snapshot: record %d: %w", sr.count+1, b.err)
	}
	return nil
}
