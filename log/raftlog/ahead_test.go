package raftlog

import (
	"testing"

	"github.com/hashicorp/raft"
)

// Entries that were sent ahead are not sent again. Raft itself updates a follower that
// lacks some.
func TestAhead(t *testing.T) {
	sent := make(chan uint64, 10)
	a := &earlySender{followers: map[raft.ServerID]*followerProgress{}, send: func(_ raft.ServerID, _ raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
		last := req.PrevLogEntry
		if n := len(req.Entries); n > 0 {
			last = req.Entries[n-1].Index
		}
		sent <- last
		resp.Success, resp.LastLog = true, last
		return nil
	}}
	entries := func(term, first, last uint64) (all []*raft.Log) {
		for i := first; i <= last; i++ {
			all = append(all, &raft.Log{Term: term, Index: i})
		}
		return all
	}
	ask := func(term, before uint64, all []*raft.Log) {
		t.Helper()
		resp := new(raft.AppendEntriesResponse)
		if err := a.appendEntries("f", "address", &raft.AppendEntriesRequest{Term: term, PrevLogEntry: before, PrevLogTerm: term, Entries: all}, resp); err != nil || !resp.Success {
			t.Fatalf("answer %+v, %v", resp, err)
		}
	}
	expect := func(last ...uint64) {
		t.Helper()
		for _, want := range last {
			if got := <-sent; got != want {
				t.Fatalf("sent entries up to %d, want %d", got, want)
			}
		}
		if len(sent) > 0 {
			t.Fatalf("%d more requests were sent", len(sent))
		}
	}
	if a.start(entries(2, 5, 5), 4) {
		t.Error("no follower is known, but entries were sent")
	}
	ask(2, 4, entries(2, 5, 5))
	expect(5)
	if !a.start(entries(2, 6, 6), 5) {
		t.Error("the follower has all earlier entries, but nothing was sent")
	}
	ask(2, 5, entries(2, 6, 6))
	expect(6)
	a.start(entries(2, 7, 7), 6)
	expect(7)
	ask(2, 6, entries(2, 7, 8)) // now Raft has one more entry
	expect(8)
	if a.start(entries(2, 10, 10), 8) || a.start(entries(3, 9, 9), 8) {
		t.Error("sent to a follower that lacks an entry, or that follows another leader")
	}
	expect()
}
