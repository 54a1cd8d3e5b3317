package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/events/logapi"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// revisions returns those of the records that a request reads.
func (k *kit) revisions(t *testing.T, req *varvev1.ReadRequest) (all []uint64, _ error) {
	t.Helper()
	stream, err := k.Log.Read(t.Context(), connect.NewRequest(req))
	if err != nil {
		return nil, err
	}
	for stream.Receive() {
		all = append(all, stream.Msg().Revision)
	}
	return all, errors.Join(stream.Err(), stream.Close())
}

// withRareNotes appends up to revision 1000. Each hundredth record is a note in the stream "rare".
func withRareNotes(t *testing.T, k *kit) *varvev1.Filter {
	t.Helper()
	req := new(varvev1.AppendRequest)
	for revision := 2; revision <= 1000; revision++ {
		if revision%100 != 0 {
			req.Events = append(req.Events, noteEvent("common", revision))
			continue
		}
		req.Events = append(req.Events, noteEvent("rare", revision))
		k.appendOne(t, req)
		req.Events = nil
	}
	return &varvev1.Filter{StreamPrefixes: []string{"note/rare"}}
}

func TestTailCountsTheRecordsThatMatch(t *testing.T) {
	t.Parallel()
	k := newKit(t)
	rare := withRareNotes(t, k)
	for want, req := range map[string]*varvev1.ReadRequest{
		"[800 900 1000]":             {Tail: 3, Filter: rare},
		"[400 500 600 700 800 900]":  {Tail: 6, Last: 999, Filter: rare},
		"[900 1000]":                 {Tail: 5, First: 801, Filter: rare},
		"[999 1000]":                 {Tail: 5, First: 999},
		"[300 400]":                  {Tail: 5, Since: "200", Until: "450", Filter: rare},
		"[449 450]":                  {Tail: 5, Since: "448", Until: "450"},
		"[1]":                        {Tail: 2, Filter: &varvev1.Filter{Kinds: []string{"node-joined"}}},
		"[]":                         {Tail: 2, Filter: &varvev1.Filter{Kinds: []string{"policy-set"}}},
		"[600 700 800 900 1000]":     {Tail: 1<<64 - 1, First: 600, Filter: rare},
		"[995 996 997 998 999 1000]": {Tail: 6},
	} {
		if got, err := k.revisions(t, req); err != nil || fmt.Sprint(got) != want {
			t.Errorf("%v: %v, %v; want %s", req, got, err, want)
		}
	}
	if r, err := k.firstOf(t, &varvev1.SubscribeRequest{Tail: new(uint64(3)), Filter: rare}); err != nil || r.Revision != 800 {
		t.Errorf("a subscription begins with %v, %v", r, err)
	}

	// A read of the whole log would fail now.
	files, _ := filepath.Glob(filepath.Join(filepath.Dir(k.socket), "log", "history", "*1.*"))
	if err := os.Truncate(files[0], 100); err != nil {
		t.Fatal(err)
	}
	got, err := k.revisions(t, &varvev1.ReadRequest{Tail: 3, Filter: &varvev1.Filter{Kinds: []string{"note"}}})
	if err != nil || len(got) != 3 {
		t.Errorf("%v, %v", got, err)
	}
}

// gappedLog has the history of a voter that lacks some records of its log.
type gappedLog struct {
	Log
	history atomic.Pointer[history.History]
}

func (l *gappedLog) History() *history.History {
	if h := l.history.Load(); h != nil {
		return h
	}
	return l.Log.History()
}

func (l *gappedLog) First() log.Revision { return l.History().First() }

func (l *gappedLog) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return l.History().Read(ctx, first, last, fn)
}

func TestRecordsThatAreBeingFetchedAreNotLost(t *testing.T) {
	for _, tt := range []struct {
		had   log.Revision
		never connect.Code
	}{{100, connect.CodeDataLoss}, {0, connect.CodeOutOfRange}} {
		l := new(gappedLog)
		k := newKit(t, func(c *Config) { l.Log, c.Log, c.Past.Log = c.Log, l, l })
		k.server.wired().api.Use[*logapi.Service]().FetchPatience = 0
		rare := withRareNotes(t, k)
		h, err := history.Open(t.TempDir(), 0, k.server.Logger)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = h.Close() })
		h.AwaitGaps(0)
		h.AwaitOlder(true)
		var chain150 log.Hash
		if err := k.log.Read(t.Context(), 1, 1000, func(r log.Record) error {
			switch {
			case r.Revision <= tt.had || r.Revision > 850:
				return h.Append([]log.Record{r})
			case r.Revision == 150:
				chain150 = r.Chain
			case r.Revision == 850 && tt.had == 0:
				return h.Begin(850, r.Chain)
			case r.Revision == 850:
				return h.Skip(850, r.Chain)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		l.history.Store(h)

		if got, err := k.revisions(t, &varvev1.ReadRequest{Tail: 2, Filter: rare}); err != nil || len(got) != 2 {
			t.Errorf("the records after the gap: %v, %v", got, err)
		}
		for _, req := range []*varvev1.ReadRequest{{}, {First: 150}, {Since: "150"}, {Tail: 3, Filter: rare}} {
			_, err := k.revisions(t, req)
			codeIs(t, err, connect.CodeUnavailable)
			export, err := k.Log.Export(t.Context(), connect.NewRequest(req))
			if err == nil {
				export.Receive()
				err = errors.Join(export.Err(), export.Close())
			}
			codeIs(t, err, connect.CodeUnavailable)
		}
		resume := &varvev1.SubscribeRequest{After: 150, AfterChain: chain150[:]}
		_, err = k.firstOf(t, resume)
		codeIs(t, err, connect.CodeUnavailable)
		_, err = k.Log.Verify(t.Context(), connect.NewRequest(&varvev1.VerifyRequest{}))
		codeIs(t, err, connect.CodeUnavailable)

		h.AwaitGaps(1000)
		h.AwaitOlder(false)
		_, err = k.revisions(t, &varvev1.ReadRequest{First: 150})
		codeIs(t, err, tt.never)
		_, err = k.firstOf(t, resume)
		codeIs(t, err, tt.never)
	}
}
