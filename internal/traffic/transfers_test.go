package traffic

import (
	"net/netip"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
)

// The connections were opened before the period, and their pods are gone. Two nodes have clients.
func TestLineHasVolumeStallsServicesAndZones(t *testing.T) {
	view, nowNS := fsm.New("test").View(), time.Now().UnixNano()
	transfer := func(service, zone string, change func(*flows.Flow)) flows.Flow {
		f := flows.Flow{LastNS: nowNS, Zones: flows.Zones{Src: zone, Dst: "b"}}
		f.Key = flows.Key{
			Src: netip.MustParseAddr("10.0.0.1"), Dst: netip.MustParseAddr("10.0.0.2"), SrcName: "shop/web", DstName: "shop/db",
			Protocol: 6, Port: 5432, Verdict: flows.Forwarded, Direction: abi.Egress, Dialled: flows.Dialled{Service: service, Port: 80},
		}
		f.Volume = flows.Volume{Sent: flows.Amount{Packets: 1, Bytes: 10}, Received: flows.Amount{Packets: 2, Bytes: 200}}
		change(&f)
		return f
	}
	stalls := func(f *flows.Flow) { f.Replies.Stalled = flows.Tally{Count: 1, LastNS: nowNS} }
	atServer := func(f *flows.Flow) {
		f.Direction, f.Replies.AtServer, f.Dialled = abi.Ingress, true, flows.Dialled{}
		stalls(f)
	}
	whole := newTrafficMap()
	for _, rows := range [][]flows.Flow{
		{transfer("shop/writer", "a", stalls), transfer("shop/reader", "a", stalls)},
		{transfer("shop/reader", "b", stalls), transfer("", "a", atServer)},
	} {
		record, err := flows.Open(flows.Config{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { record.Close() })
		for i := range rows {
			record.AddReplies(&rows[i], 1)
		}
		names, toNS := flows.NewNames("n1", view), time.Now().UnixNano()
		lines, err := Map(t.Context(), record, names, view, nowNS, toNS)
		if err != nil {
			t.Fatal(err)
		}
		own := newTrafficMap()
		for way, line := range lines {
			own.add(way, line)
			if sample, err := Sample(t.Context(), record, names, way, nowNS, toNS); sample == nil {
				t.Errorf("the line has no flow that explains it: %v", err)
			}
		}
		whole.merge(own.out)
	}
	times := func(n uint64) *varvev1.Volume {
		return &varvev1.Volume{SentPackets: n, SentBytes: 10 * n, ReceivedPackets: 2 * n, ReceivedBytes: 200 * n}
	}
	want := &varvev1.TrafficLine{
		To: 1, Port: "5432/tcp", Volume: times(3), Stalled: 4, StalledUnixNs: nowNS,
		Dialled: []*varvev1.LineService{{Name: "shop/reader", Port: "80/tcp"}, {Name: "shop/writer", Port: "80/tcp"}},
		Zones: []*varvev1.ZoneVolume{
			{ClientZone: "a", ServerZone: "b", Volume: times(2)}, {ClientZone: "b", ServerZone: "b", Volume: times(1)},
		},
	}
	if len(whole.out.Lines) != 1 || !proto.Equal(whole.out.Lines[0], want) {
		t.Errorf("got %v, want %v", whole.out.Lines, want)
	}
}
