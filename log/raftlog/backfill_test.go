package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// peer is a voter that has the records of a puppet.
type peer struct {
	noState
	*memlog.Log
	lacks   [2]log.Revision // from and to
	deleted log.Revision    // its retention has deleted the records up to here
	down    atomic.Bool
}

func (p *peer) Oldest(context.Context) (io.ReadCloser, error) {
	return written(p.Views[p.deleted]), nil
}

// copyFrom gives the peer the records of all entries, and returns it.
func (p *peer) copyFrom(leader *puppet) *peer {
	p.Log = memlog.New(leader.t, testCluster).Fill(func(yield func([]byte, error) bool) {
		for _, e := range leader.log[1:] {
			events, _, err := log.DecodeBatch(e.Data)
			yield(events[0], err)
		}
	})
	p.DropUpTo(p.deleted)
	p.Fault = func(at log.Revision) error {
		if p.down.Load() {
			return errNobody
		}
		return memlog.Lacks(p.lacks[0], p.lacks[1])(at)
	}
	return p
}

// errorCounter counts the messages of the level Error.
type errorCounter struct {
	atomic.Int32
	last atomic.Value // its text
}

func (c *errorCounter) Write(b []byte) (int, error) {
	c.Add(1)
	c.last.Store(string(b))
	return len(b), nil
}

func (c *errorCounter) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(c, &slog.HandlerOptions{Level: slog.LevelError}))
}

// voterWith returns a puppet with 100 records, whose voter has the first of them and fetches from peers.
func voterWith(t *testing.T, records uint64, peers ...*peer) (*puppet, *errorCounter) {
	t.Helper()
	p, errs := newPuppet(t), new(errorCounter)
	p.write(1, 1, 101)
	if records > 0 {
		all := p.log
		p.log = all[:records+1]
		p.send(1, 0, records+1)
		p.checkState(records + 1)
		p.log = all
	}
	p.to.config.Logger = errs.logger()
	// The puppet sends no heartbeats, and an election would log errors.
	p.to.config.Raft.HeartbeatTimeout, p.to.config.Raft.ElectionTimeout = time.Hour, time.Hour
	p.restartWith(peers...)
	return p, errs
}

func (p *puppet) restartWith(peers ...*peer) {
	closeLog(p.t, p.to.log)
	var sources []Source
	for _, s := range peers {
		sources = append(sources, s.copyFrom(p))
	}
	if len(sources) > 0 {
		p.to.config.Sources = slices.Values(sources)
	}
	p.start()
}

// catchUp sends a snapshot of 90 records, and the rest as entries.
func (p *puppet) catchUp() {
	p.t.Helper()
	if err := p.install(1, 91); err != nil {
		p.t.Fatal(err)
	}
	p.send(1, 91, 101)
	p.checkState(101)
}

// settled waits until the voter awaits no record, and describes its history.
func (p *puppet) settled() string {
	p.t.Helper()
	h := p.to.log.History()
	testwait.True(p.t, "no awaited record", func() bool { return len(h.Awaited()) == 0 })
	text := fmt.Sprint("from ", h.First())
	for _, l := range h.Lost() {
		text += fmt.Sprintf(", lost %d to %d", l.First, l.Last)
	}
	if err := h.Verify(p.t.Context(), 1); (err != nil) != (len(h.Lost()) > 0) {
		p.t.Errorf("%s, but verify says %v", text, err)
	}
	return text
}

func TestAVoterFillsTheGapOfASnapshot(t *testing.T) {
	t.Parallel()
	type lacks = [2]log.Revision
	for name, tt := range map[string]struct {
		had    uint64
		peers  []*peer
		keep   bool
		want   string
		errors int32
	}{
		"one has all":              {had: 10, peers: []*peer{{}}, want: "from 1"},
		"the first has the gap":    {had: 10, peers: []*peer{{lacks: lacks{11, 90}}, {}}, want: "from 1"},
		"each has a part":          {had: 10, peers: []*peer{{lacks: lacks{70, 80}}, {lacks: lacks{20, 40}}}, want: "from 1"},
		"the first has deleted it": {had: 10, peers: []*peer{{deleted: 50}, {}}, want: "from 1"},
		"nobody has a part": {
			had: 10, peers: []*peer{{lacks: lacks{11, 50}}, {lacks: lacks{11, 60}}}, want: "from 1, lost 11 to 51", errors: 1,
		},
		"all have deleted a part":  {had: 10, peers: []*peer{{deleted: 60}, {deleted: 50}}, want: "from 51"},
		"and it keeps everything":  {had: 10, peers: []*peer{{deleted: 50}}, keep: true, want: "from 1, lost 11 to 50", errors: 1},
		"a new voter":              {peers: []*peer{{}}, want: "from 1"},
		"and the first is new too": {peers: []*peer{{deleted: 95}, {}}, want: "from 1"},
		"a new voter, retention":   {peers: []*peer{{deleted: 50}}, want: "from 51"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, errs := voterWith(t, tt.had, tt.peers...)
			if tt.keep {
				p.to.config.KeepHistory = true
				p.restartWith()
			}
			p.catchUp()
			got := p.settled()
			closeLog(t, p.to.log)
			if got != tt.want || errs.Load() != tt.errors {
				t.Errorf("%s, with %d errors in the log; want %s, with %d; the last error: %v", got, errs.Load(), tt.want, tt.errors, errs.last.Load())
			}
		})
	}
}

// A voter that has just started may get a snapshot before it has learned who the other voters are.
func TestAGapWaitsForTheListOfVoters(t *testing.T) {
	t.Parallel()
	p, errs := voterWith(t, 10)
	source := new(peer).copyFrom(p)
	var known atomic.Bool
	closeLog(t, p.to.log)
	p.to.config.Sources = func(yield func(Source) bool) { _ = known.Load() && yield(source) }
	p.start()
	p.catchUp()
	if _, err := p.to.log.backfillFrom(t.Context(), p.to.config.Sources); err == nil {
		t.Error("a round without a source has ended the wait")
	}
	known.Store(true)
	got := p.settled()
	closeLog(t, p.to.log)
	if got != "from 1" || errs.Load() != 0 {
		t.Errorf("%s, with %d errors in the log", got, errs.Load())
	}
}

// Without Sources, the voter leaves the gap as older versions did.
func TestAGapIsFilledAfterARestart(t *testing.T) {
	t.Parallel()
	p, _ := voterWith(t, 10)
	p.catchUp()
	p.restartWith(&peer{})
	if got := p.settled(); got != "from 1" {
		t.Error(got)
	}
}

func TestReadersWaitForAVoterThatIsDown(t *testing.T) {
	t.Parallel()
	for _, had := range []uint64{0, 10} {
		has := new(peer)
		has.down.Store(true)
		p, _ := voterWith(t, had, &peer{lacks: [2]log.Revision{1, 90}}, has)
		p.catchUp()
		l := p.to.log
		if _, err := l.backfillFrom(t.Context(), l.config.Sources); !errors.Is(err, errNobody) {
			t.Fatal(err)
		}
		if _, err := l.History().Record(t.Context(), 50); !errors.Is(err, history.ErrNotFetched) || l.HistoryLost() > 0 {
			t.Errorf("%v, and %d revisions count as lost", err, l.HistoryLost())
		}
		go has.down.Store(false)
		next := log.Revision(1)
		err := l.Subscribe(t.Context(), 0, func(r log.Record) error {
			if r.Revision != next || next == 100 {
				return io.EOF
			}
			next++
			return nil
		})
		if next != 100 {
			t.Errorf("the subscription ended before revision %d: %v", next, err)
		}
	}
}

// The worker's first round of fetching is over when it takes the state.
func TestAWorkerFetchesOlderRecordsAfterALaterState(t *testing.T) {
	t.Parallel()
	voter := open(t, testConfig(t.TempDir()))
	worker := follow(t, workerConfig(t.TempDir()), direct{voter})
	checkHistory(t, worker, voter, 1)
	closeLog(t, worker)
	fill(t, voter, "a", 30)
	c := worker.config
	c.Sources = slices.Values([]Source{direct{voter}})
	worker = follow(t, c, onlyState{direct: direct{voter}})
	sameLog(t, worker, voter)
	testwait.True(t, "the older records", func() bool { return worker.First() == 1 })
}

// onlyState is a voter that has just joined.
type onlyState struct{ direct }

func (onlyState) Read(context.Context, log.Revision, log.Revision, func(log.Record) error) error {
	return log.ErrCompacted
}

func TestALeaderThatSendsASnapshotLogsNoError(t *testing.T) {
	errs := new(errorCounter)
	l := newLogger(errs.logger())
	l.Error("failed to get log", "index", 7, "error", raft.ErrLogNotFound)
	l.Error("failed to get log", "index", 7, "error", io.ErrUnexpectedEOF)
	last, _ := errs.last.Load().(string)
	if errs.Load() != 1 || !strings.Contains(last, io.ErrUnexpectedEOF.Error()) {
		t.Errorf("%d errors, want only the second; the last: %s", errs.Load(), last)
	}
}
