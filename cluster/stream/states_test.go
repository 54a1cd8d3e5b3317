package stream

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/encoded"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// slowLog takes longer to encode its state than a follower waits for an answer.
type slowLog struct {
	Log
	encodings atomic.Int32
}

func (*slowLog) View() fsm.View { return fsm.New("test").View() }

func (l *slowLog) EncodedStates() *encoded.Cache {
	l.encodings.Add(1)
	timing.Sleep(context.Background(), 2*answerTime)
	return nil
}

// Requests for records queue behind those for a state, so these must not wait for the encoding.
func TestSlowStateIsEncodedOnceAndHoldsUpNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := new(slowLog), time.Now()
		s := stateCache{log: l}
		for range 20 {
			if _, err := s.get(stateRequest{}); !errors.Is(err, errBusy) {
				t.Fatalf("during the encoding: %v", err)
			}
		}
		if waited := time.Since(began); waited > encodeWait {
			t.Errorf("twenty requests took %s", waited)
		}
		s.running.Wait()
		for range 20 {
			if _, err := s.get(stateRequest{}); err != nil || l.encodings.Load() != 1 {
				t.Fatalf("%d encodings: %v", l.encodings.Load(), err)
			}
		}
	})
}

// largeVoter has a state of several pieces.
func largeVoter(t *testing.T) *raftlog.Log {
	voter := openVoter(t)
	for group := range 30 {
		var events []*eventpb.Event
		for i := range 100 {
			e := namespaceSet(fmt.Sprint("ns", group, "-", i), "x")
			for label := range 30 {
				e.GetNamespaceSet().Labels[fmt.Sprint("l", label)] = rand.Text()
			}
			events = append(events, e)
		}
		if _, err := voter.Append(t.Context(), events...); err != nil {
			t.Fatal(err)
		}
	}
	return voter
}

// fragile is a connection that breaks when it has read more than one piece.
type fragile struct {
	net.Conn
	read int
}

func (c *fragile) Read(b []byte) (int, error) {
	if c.read > answerBytes*3/2 {
		return 0, errors.Join(net.ErrClosed, c.Close())
	}
	n, err := c.Conn.Read(b)
	c.read += n
	return n, err
}

// No connection lasts for the whole state. The worker must also store the voter's bytes, not encode them again.
func TestAJoinContinuesAndSharesTheBytesOfASnapshot(t *testing.T) {
	voter := largeVoter(t)
	if err := voter.Snapshot(t.Context()); err != nil {
		t.Fatal(err)
	}
	ofRaft := voter.EncodedStates().Last()
	if len(ofRaft.Compressed) < 2*answerBytes {
		t.Fatalf("the state has only %d bytes", len(ofRaft.Compressed))
	}
	s := newStation(t, voter)
	source := NewSource(Config{Logger: slog.New(slog.DiscardHandler), Dial: func(ctx context.Context) (net.Conn, error) {
		c, err := s.dial(ctx)
		return &fragile{Conn: c}, err
	}})
	defer source.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	worker, err := raftlog.Follow(ctx, config(t.TempDir(), "w1"), source)
	if err != nil {
		t.Fatal(err)
	}
	defer closeLog(t, worker)
	if got, want := worker.View().Digest(), voter.View().Digest(); got != want {
		t.Errorf("digest %s, want %s", got, want)
	}
	if voter.EncodedStates().Last() != ofRaft {
		t.Error("the voter has encoded its state again")
	}
	size, err := worker.History().CheckpointBytes(ofRaft.Revision)
	if err != nil || size != int64(len(ofRaft.Compressed)) {
		t.Errorf("the worker's checkpoint has %d bytes, want %d: %v", size, len(ofRaft.Compressed), err)
	}
}

// countedLog counts the records that are read.
type countedLog struct {
	*raftlog.Log
	read atomic.Int64
}

func (l *countedLog) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return l.Log.Read(ctx, first, last, func(r log.Record) error { l.read.Add(1); return fn(r) })
}

func TestTwentyFollowersCostAsMuchAsOne(t *testing.T) {
	voter := &countedLog{Log: largeVoter(t)}
	s, head := newStation(t, voter), voter.View().Revision()
	for range 20 {
		source, got := NewSource(Config{Dial: s.dial}), log.Revision(0)
		err := source.Read(t.Context(), 1, head, func(log.Record) error { got++; return nil })
		source.Close()
		if err != nil || got != head {
			t.Fatalf("%d of %d records: %v", got, head, err)
		}
	}
	if read := voter.read.Load(); read > 2*int64(head) {
		t.Errorf("the voter has read %d records, but has only %d", read, head)
	}
}
