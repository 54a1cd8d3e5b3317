package past

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"runtime"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// rewritten returns a snapshot with another header or other records, and with correct checksums.
func rewritten(t *testing.T, snapshot []byte, header func(*eventpb.SnapshotHeader), record func(*eventpb.SnapshotRecord)) []byte {
	t.Helper()
	const magic = 8
	out, rest := bytes.Clone(snapshot[:magic]), snapshot[magic:]
	for rest[0] != 0 {
		size, n := binary.Uvarint(rest)
		var m log.Message = new(eventpb.SnapshotRecord)
		if len(out) == magic {
			m = new(eventpb.SnapshotHeader)
		}
		if err := m.UnmarshalVT(rest[n+4:][:size]); err != nil {
			t.Fatal(err)
		}
		if h, ok := m.(*eventpb.SnapshotHeader); ok && header != nil {
			header(h)
		} else if r, ok := m.(*eventpb.SnapshotRecord); ok && record != nil {
			record(r)
		}
		b, err := log.MarshalMessage(m)
		if err != nil {
			t.Fatal(err)
		}
		out = append(binary.LittleEndian.AppendUint32(binary.AppendUvarint(out, uint64(len(b))), log.Checksum(b)), b...)
		rest = rest[n+4:][size:]
	}
	out = append(out, rest[:len(rest)-sha256.Size]...)
	sum := sha256.Sum256(out)
	return append(out, sum[:]...)
}

// storedWith is a Verifier that finds one error, or none.
type storedWith struct{ err error }

func (s storedWith) Verify(context.Context, log.Revision) error { return s.err }

// onCores calls fn with different numbers of cores. The test must not be parallel.
func onCores(fn func(cores int)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, cores := range []int{1, 2, 3, 16} {
		runtime.GOMAXPROCS(cores)
		fn(cores)
	}
}

func TestVerifyGivesOneResultOnAnyNumberOfCores(t *testing.T) {
	f, views := everyKind(t, 1, 50)
	last := views[len(views)-1]
	want := Verified{First: 1, Last: last.Revision(), Chain: last.Chain(), Digest: last.Digest(), Checkpoints: len(f.Snapshots)}
	verify := func(cores int) {
		p := pastOf(f)
		if n := len(p.stretches(0, want.Last)); n < min(cores, len(f.Snapshots)) {
			t.Errorf("%d cores have %d stretches", cores, n)
		}
		if got, err := p.Verify(t.Context(), storedWith{}, want.Last); got != want || err != nil {
			t.Errorf("%d cores: got %+v, %v, want %+v", cores, got, err, want)
		}
		damage := &log.CorruptError{Revision: 7}
		if _, err := p.Verify(t.Context(), storedWith{damage}, want.Last); !errors.Is(err, damage) {
			t.Errorf("%d cores: got %v, want the error of the files", cores, err)
		}
	}
	onCores(verify)

	reworded := 0
	for at, real := range f.Snapshots { // as if another version had written them
		f.Snapshots[at] = rewritten(t, real, nil, func(r *eventpb.SnapshotRecord) {
			if r.GetRequest().GetReason() != "" {
				r.GetRequest().Reason, reworded = "other words", reworded+1
			}
		})
	}
	if reworded == 0 {
		t.Fatal("no checkpoint has a rejected request")
	}
	onCores(verify)
}

func TestVerifyFindsTheFirstForgedCheckpointThatIsConsistent(t *testing.T) {
	const events, every = 400, 100
	f, other := churning(t, 1, 300+events, every), churning(t, 2, 300+events, every)
	for at := log.Revision(300 + events); at > 300; at -= every { // the later ones stay forged, and agree with each other
		f.Snapshots[at] = rewritten(t, other.Snapshots[at], func(h *eventpb.SnapshotHeader) { h.Chain = f.Records[at-1].Chain[:] }, nil)
		if _, err := fsm.ReadSnapshot(bytes.NewReader(f.Snapshots[at])); err != nil {
			t.Fatal(err)
		}
		onCores(func(cores int) {
			got, err := pastOf(f).Verify(t.Context(), storedWith{}, 300+events)
			if bad, ok := errors.AsType[*log.CorruptError](err); !ok || bad.Revision != at || got.Checkpoints != int(at/every)-1 {
				t.Errorf("%d cores, checkpoint %d: got %+v, %v", cores, at, got, err)
			}
		})
	}
}
