package flows

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/flows/flowpb"
	"github.com/varve-net/varve/log"
)

func neverChanged(_, _ log.Revision) bool { return false }

// sent returns a volume in which each number differs from the others.
func sent(packets uint64) Volume {
	return Volume{Amount{packets, 100 * packets}, Amount{2 * packets, 3000 * packets}}
}

// transferOf returns the late row for what a flow has carried until a time.
func transferOf(f Flow, at time.Time, v Volume) Flow {
	f.Count, f.Replies, f.Volume = 0, Replies{}, v
	f.FirstNS, f.LastNS = at.UnixNano(), at.UnixNano()
	return f
}

type rowTotal struct {
	Opened, Stalled uint64
	Volume          Volume
}

func totalsByDialled(rows []Flow) map[Dialled]rowTotal {
	totals := map[Dialled]rowTotal{}
	for _, f := range rows {
		total := totals[f.Dialled]
		total.Opened += f.Count
		total.Stalled += f.Replies.Stalled.Count
		total.Volume.Add(f.Volume)
		totals[f.Dialled] = total
	}
	return totals
}

func collect(t *testing.T, read func(flow func(*Flow) error) error) (rows []Flow) {
	t.Helper()
	err := read(func(f *Flow) error {
		rows = append(rows, *f)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return rows
}

func reparsed(t *testing.T, s *Summary) *Summary {
	t.Helper()
	file, err := s.Encode()
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := ParseSummary(file)
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

func TestRecordKeepsDialledVolumeAndStalls(t *testing.T) {
	now := time.Unix(3600, 0)
	s, err := Open(Config{Dir: t.TempDir(), now: func() time.Time { return now }, Changed: neverChanged})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	web, canary := connectionTo(1, now), connectionTo(1, now)
	web.Dialled, web.Volume = Dialled{"shop/web", 8080}, sent(1)
	canary.Dialled = Dialled{"shop/canary", 80}
	s.Observe(web, 1)
	s.Observe(canary, 1)
	for range 3 {
		now = now.Add(10 * time.Minute)
		s.write(false)
		s.AddReplies(new(transferOf(web, now, sent(10))), 1)
	}
	stall := transferOf(canary, now, Volume{})
	stall.Replies.Stalled = Tally{1, now.UnixNano(), 7}
	s.AddReplies(&stall, 1)
	stalledNS := now.UnixNano()
	now = now.Add(time.Second)
	s.write(true)

	want := map[Dialled]rowTotal{web.Dialled: {Opened: 1, Volume: sent(31)}, canary.Dialled: {Opened: 1, Stalled: 1}}
	check := func(what string, read func(flow func(*Flow) error) error) {
		t.Helper()
		rows := collect(t, read)
		if diff := cmp.Diff(want, totalsByDialled(rows)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
		if !slices.ContainsFunc(rows, func(f Flow) bool { return f.Replies.Stalled == stall.Replies.Stalled }) {
			t.Errorf("%s: no row has the stall %+v", what, stall.Replies.Stalled)
		}
	}
	q := ReplyQuery{ToNS: math.MaxInt64, Client: func(pod string) bool { return pod == web.SrcName }}
	check("details", func(flow func(*Flow) error) error { return s.ReadReplies(t.Context(), q, flow, nil) })

	summary, _, err := s.Summaries(t.Context(), 0, true, neverChanged)
	if err != nil {
		t.Fatal(err)
	}
	only := func(yield func(*Summary, error) bool) { yield(reparsed(t, summary), nil) }
	check("summary", func(flow func(*Flow) error) error { return ReadSummariesWithLate(only, 0, math.MaxInt64, flow, nil) })

	last := collect(t, func(flow func(*Flow) error) error {
		return ReadSummariesWithLate(only, stalledNS, math.MaxInt64, flow, nil)
	})
	if got := totalsByDialled(last)[web.Dialled]; got != (rowTotal{Volume: sent(31)}) {
		t.Errorf("the end of the summary has %+v, want the whole transfer without its connection", got)
	}
}

// Release cbdaf750 would take a late row without replies for a flow.
func TestTransfersAreInAFieldOfTheirOwn(t *testing.T) {
	at := time.Unix(1, 0)
	stall := transferOf(connectionTo(1, at), at, Volume{})
	stall.Replies.Stalled.Count = 1
	pb := (&block{flows: []Flow{stall, transferOf(connectionTo(2, at), at, sent(1))}}).flowsProto()
	if len(pb.Flows)+len(pb.Late) != 0 || len(pb.Transfers) != 2 {
		t.Errorf("got %v", pb)
	}
}

func TestDialledServiceMustBeAString(t *testing.T) {
	raw, err := proto.Marshal(&flowpb.Block{Flows: []*flowpb.Flow{{DialledService: 1}}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := decodeBlock(raw); err == nil {
		t.Error("a block without strings has a flow with string 1")
	}
}

// Replays and suggestions read a summary's connections, which must not depend on the transfers beside them.
func TestTransfersLeaveTheConnectionsOfASummaryAlone(t *testing.T) {
	at := time.Unix(3600, 0)
	var connections, transfers []Flow
	for i := range 300 {
		f := connectionTo(1, at)
		f.Port = uint16(1000 + i)
		if i < 50 {
			connections = append(connections, f)
		}
		f.SrcName = fmt.Sprint("shop/client-", i%2)
		transfers = append(transfers, transferOf(f, at.Add(time.Second), sent(1)))
		f.SrcName = "shop/client"
		transfers = append(transfers, transferOf(f, at.Add(time.Second), sent(1)))
	}
	sumUp := func(rows []Flow) *block {
		s := new(Summary)
		s.add(&block{fromNS: at.UnixNano(), toNS: at.Add(time.Minute).UnixNano(), summed: true, flows: rows}, neverChanged)
		return reparsed(t, s).blocks[0]
	}
	without, with := sumUp(connections), sumUp(slices.Concat(connections, transfers))
	if got := totalsByDialled(with.flows)[Dialled{}]; got.Volume != sent(600) {
		t.Errorf("the summary has %+v, want %+v", got.Volume, sent(600))
	}
	if len(with.flows) > len(connections)+3 {
		t.Errorf("%d rows: the crowd of transfers is not joined", len(with.flows))
	}
	lines := func(b *block) (all []string) {
		for _, f := range b.flows {
			if !f.isLate() {
				all = append(all, fmt.Sprintf("%+v coarse:%v", f, b.coarse))
			}
		}
		slices.Sort(all)
		return all
	}
	if diff := cmp.Diff(lines(without), lines(with)); diff != "" {
		t.Errorf("(-without +with):\n%s", diff)
	}
}

func TestShrinkingDropsTransfersFirstAndSaysSo(t *testing.T) {
	at := time.Unix(3600, 0)
	b := &block{fromNS: at.UnixNano(), toNS: at.UnixNano() + 1}
	for i := range byte(3) {
		b.flows = append(b.flows, connectionTo(i, at), transferOf(connectionTo(i, at), at, sent(1)))
		b.flows[2*i].Port, b.flows[2*i+1].Port = uint16(i), uint16(i)
	}
	s := new(Summary)
	s.add(b, neverChanged)
	s.shrink(5)
	got := totalsByDialled(s.blocks[0].flows)[Dialled{}]
	if got != (rowTotal{Opened: 3, Volume: sent(2)}) || s.blocks[0].overflowed != 1 {
		t.Errorf("got %+v and %d missing events", got, s.blocks[0].overflowed)
	}
}

func TestRowsAfterThePeriodGiveItTheirStallsButNoVolume(t *testing.T) {
	end := time.Unix(3600, 0)
	f := connectionTo(1, end.Add(time.Second))
	f.Volume, f.Replies.Stalled = sent(1), Tally{1, end.UnixNano(), 7}
	rows := collect(t, func(flow func(*Flow) error) error {
		w := newWindow(0, end.UnixNano(), flow, nil)
		w.withAfter = true
		return w.earlierReplies(&f)
	})
	if got := totalsByDialled(rows)[Dialled{}]; got != (rowTotal{Stalled: 1}) {
		t.Errorf("got %+v", got)
	}
}
