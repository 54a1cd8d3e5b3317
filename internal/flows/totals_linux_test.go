package flows

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/kit/metrics"
)

func TestMetricsCountEachConnectionOnce(t *testing.T) {
	t.Parallel()
	now := time.Now()
	s, err := Open(Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	out := connectionTo(1, now)
	out.Direction, out.Zones, out.Volume = abi.Egress, Zones{"a", "b"}, sent(1)
	s.Observe(out, 1)
	stall := transferOf(out, now, sent(10))
	stall.Replies.Stalled.Count = 1
	s.AddReplies(&stall, 1)
	atServer, atFirewall := out, out
	atServer.Direction, atServer.Replies.AtServer = abi.Ingress, true
	atServer.Replies.Stalled.Count = 1
	atFirewall.Direction, atFirewall.DstName = abi.Ingress, ""
	s.Observe(atServer, 1)
	s.Observe(atFirewall, 1)

	names := map[*metrics.Series]string{
		descTrafficBytes: "bytes", descTrafficPackets: "packets", descTrafficStalls: "stalls", descZoneBytes: "zones",
	}
	got := map[string]float64{}
	scrapeTotals(s, metrics.Scrape{Set: func(series *metrics.Series, value float64, labels ...string) {
		got[names[series]+" "+strings.Join(labels, " ")] = value
	}})
	want := map[string]float64{
		"bytes shop client shop web sent": 1100, "bytes shop client shop web received": 33000,
		"packets shop client shop web sent": 11, "packets shop client shop web received": 22,
		"stalls shop client shop web": 2, "zones a b": 1100, "zones b a": 33000,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestMetricsHaveALimitAndForgetIdlePairs(t *testing.T) {
	t.Parallel()
	var all pairTotals
	more := pairTotal{lastNS: int64(time.Hour), volume: sent(1)}
	for i := range maxPairs + 7 {
		all.add(endPair{fmt.Sprint(i), "world"}, more)
	}
	if others := all.byPair[endPair{otherEnd, otherEnd}]; len(all.byPair) != maxPairs+1 || others.volume != sent(7) {
		t.Errorf("%d pairs, and %+v for the others", len(all.byPair), others)
	}
	more.lastNS += forgetAfter + 1
	all.add(endPair{"new", "world"}, more)
	if len(all.byPair) != 1 || all.byPair[endPair{"new", "world"}].volume != sent(1) {
		t.Errorf("%d pairs after a pause", len(all.byPair))
	}
}
