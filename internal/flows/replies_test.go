package flows

import (
	"fmt"
	"math"
	"net/netip"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/flows/flowpb"
	"github.com/varve-net/varve/log"
)

func connectionTo(backend byte, at time.Time) Flow {
	f := Flow{Count: 1, FirstNS: at.UnixNano(), LastNS: at.UnixNano(), FirstRevision: 7, LastRevision: 7, Context: 1}
	f.Key = Key{
		Src: netip.MustParseAddr("10.0.0.1"), SrcName: "shop/client",
		Dst: netip.AddrFrom4([4]byte{10, 0, 1, backend}), DstName: fmt.Sprint("shop/web-", backend),
		Protocol: 6, Port: 80, Verdict: Forwarded,
	}
	return f
}

func TestRepliesReachDetailsAndSummaries(t *testing.T) {
	now := time.Unix(3600, 0)
	s, err := Open(Config{Dir: t.TempDir(), now: func() time.Time { return now }, Changed: func(_, _ log.Revision) bool { return false }})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var all []Flow
	for backend := range byte(3) {
		now = now.Add(time.Second)
		all = append(all, connectionTo(backend, now))
		s.Observe(all[backend], 1)
	}
	all[0].Replies.Answered = all[0].allConnections()
	s.AddReplies(&all[0], 1)
	now = now.Add(time.Second)
	s.write(false)
	all[1].Replies.Answered = all[1].allConnections()
	all[2].Replies.Unanswered = all[2].allConnections()
	s.AddReplies(&all[1], 1)
	s.AddReplies(&all[2], 1)
	now = now.Add(time.Second)
	s.write(true)

	check := func(what string, rows []Flow) {
		t.Helper()
		var sum Replies
		opened := uint64(0)
		for _, f := range rows {
			sum.Add(&f.Replies)
			opened += f.Count
			if f.Replies.Unanswered.Count > 0 && (f.DstName != "shop/web-2" || f.Spread.Varies != 0) {
				t.Errorf("%s: the failure is at %s, %+v", what, f.DstName, f.Spread)
			}
		}
		want := Replies{Answered: Tally{2, all[1].LastNS, 7}, Unanswered: Tally{1, all[2].LastNS, 7}}
		if sum != want || opened != 3 {
			t.Errorf("%s: %d connections with %+v, want 3 with %+v", what, opened, sum, want)
		}
	}
	read := func(client string) (rows []Flow) {
		q := ReplyQuery{ToNS: math.MaxInt64, Client: func(pod string) bool { return pod == client }}
		if err := s.ReadReplies(t.Context(), q, func(f *Flow) error { rows = append(rows, *f); return nil }, nil); err != nil {
			t.Fatal(err)
		}
		return rows
	}
	check("details", read("shop/client"))
	if rows := read("shop/other"); rows != nil {
		t.Errorf("another client has %+v", rows)
	}
	summary, _, err := s.Summaries(t.Context(), 0, true, s.Changed)
	if err != nil {
		t.Fatal(err)
	}
	file, err := summary.Encode()
	if err == nil {
		summary, err = ParseSummary(file)
	}
	if err != nil {
		t.Fatal(err)
	}
	check("summary", summary.blocks[0].flows)
	err = s.ReadFinest(t.Context(), 0, math.MaxInt64, func(f *Flow) error {
		if f.Count == 0 {
			t.Errorf("other readers get the late row %+v", f)
		}
		return nil
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
}

// Earlier releases read only the field flows.
func TestLateRowsAreNoFlows(t *testing.T) {
	late := connectionTo(1, time.Unix(1, 0))
	late.Replies.Refused, late.Count = late.allConnections(), 0
	raw, err := (&block{flows: []Flow{late}}).encode()
	pb := new(flowpb.Block)
	if err == nil {
		err = proto.Unmarshal(raw, pb)
	}
	if err != nil || len(pb.Flows) != 0 || len(pb.Late) != 1 {
		t.Errorf("got %v, %v", pb, err)
	}
}

// BenchmarkOneClient decodes a block of 5,000 flows: all of them, and those of one client among 100.
func BenchmarkOneClient(b *testing.B) {
	whole := new(block)
	for i := range 5000 {
		f := connectionTo(byte(i/100), time.Unix(1, 0))
		f.SrcName = fmt.Sprint("shop/client", i%100)
		whole.flows = append(whole.flows, f)
	}
	raw, err := whole.encode()
	if err != nil {
		b.Fatal(err)
	}
	for name, client := range map[string]func(string) bool{"all": nil, "one": func(pod string) bool { return pod == "shop/client7" }} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := (&block{encoded: raw}).loadOf(client); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
