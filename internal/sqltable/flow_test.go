package sqltable

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
)

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func request() flows.Flow {
	return flows.Flow{
		Key: flows.Key{
			Src: netip.MustParseAddr("10.0.0.7"), SrcName: "shop/web-7",
			Dst: netip.MustParseAddr("192.0.2.9"), Protocol: 6, Port: 8443,
			Verdict: flows.Forwarded,
			Request: flows.Request{Protocol: "http/2", Method: "GET", Host: "a.example", Path: "/orders/4711"},
		},
		DstNames: []string{"b.example."},
		FirstNS:  noon.UnixNano(),
		LastNS:   noon.UnixNano(),
		Count:    1,
	}
}

// rowsOf returns the rows that a client gets for flows.
func rowsOf(t *testing.T, all ...flows.Flow) (out []Flow) {
	var encoder Encoder
	h := Hours{Node: "n1", Emit: func(rows []Flow) error {
		file, err := encoder.Encode(rows)
		must(t, err)
		rows, err = Decode("n1", file)
		out = append(out, rows...)
		return err
	}}
	for i := range all {
		must(t, h.Add(&all[i]))
	}
	must(t, h.Flush())
	return out
}

func TestNoColumnShowsAnExample(t *testing.T) {
	for example, spread := range map[string]flows.Spread{
		"web-7":     {Varies: flows.VariesSrc},
		"10.0.0.7":  {Varies: flows.VariesSrc},
		"192.0.2.9": {Varies: flows.VariesDst, DstBits: 24},
		"8443":      {Varies: flows.VariesPort, FirstPort: 1, LastPort: 9000},
		"4711":      {Varies: flows.VariesPathIDs},
		"orders":    {Varies: flows.VariesPath},
		"a.example": {Varies: flows.VariesHost},
		"b.example": {Varies: flows.VariesNames},
	} {
		f := request()
		if row := fmt.Sprint(rowsOf(t, f)); !strings.Contains(row, example) {
			t.Errorf("an exact row lacks %s: %s", example, row)
		}
		f.Spread = spread
		if row := fmt.Sprint(rowsOf(t, f)); strings.Contains(row, example) {
			t.Errorf("%s is only an example: %s", example, row)
		}
	}
}

func TestPodsShareTheRowOfAnHour(t *testing.T) {
	other, later := request(), request()
	other.SrcName = "shop/web-8"
	later.FirstNS += int64(time.Hour)
	var got string
	for _, row := range rowsOf(t, request(), other, request(), later) {
		got += fmt.Sprintf("%s %q %d; ", row.SrcWorkload, row.SrcPod, row.Count)
	}
	if want := `web "" 3; web "web-7" 1; `; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAScanIsEmittedInPieces(t *testing.T) {
	var emitted int
	h := Hours{Emit: func(rows []Flow) error {
		emitted += len(rows)
		return nil
	}}
	f := request()
	for f.Port = range 20_000 {
		must(t, h.Add(&f))
	}
	if len(h.rows) > maxHourBytes/rowBytes || emitted+len(h.rows) != 20_000 {
		t.Errorf("%d rows were emitted, and %d are held", emitted, len(h.rows))
	}
}

func TestAConnectionCountsOnce(t *testing.T) {
	const pod = abi.IdentityFirstDynamic
	for name, c := range map[string]struct {
		src, dst uint32
		ends     []abi.Direction
	}{
		"pod to pod":               {pod, pod, []abi.Direction{abi.Egress, abi.Ingress}},
		"pod to world":             {pod, abi.IdentityWorldIPv4, []abi.Direction{abi.Egress}},
		"world to pod":             {abi.IdentityWorldIPv4, pod, []abi.Direction{abi.Ingress}},
		"pod to another cluster":   {pod, abi.IdentityFirstRemote, []abi.Direction{abi.Egress}},
		"pod to a host firewall":   {pod, abi.IdentityHost, []abi.Direction{abi.Egress, abi.Ingress}},
		"world to a host firewall": {abi.IdentityWorldIPv4, abi.IdentityHost, []abi.Direction{abi.Ingress}},
	} {
		var sum int64
		for _, end := range c.ends {
			key := flows.Key{SrcIdentity: c.src, DstIdentity: c.dst, Direction: end, Verdict: flows.Forwarded}
			sum += flowRow("n1", &flows.Flow{Key: key, Count: 1}).Connections
		}
		if sum != 1 {
			t.Errorf("%s counts %d times", name, sum)
		}
	}
}

func FuzzDecode(f *testing.F) {
	file, err := new(Encoder).Encode([]Flow{flowRow("forged", new(request()))})
	must(f, err)
	f.Add(file)
	f.Add(file[len(file)/2:])
	f.Fuzz(func(t *testing.T, file []byte) {
		rows, _ := Decode("n1", file)
		for _, row := range rows {
			if row.Node != "n1" {
				t.Errorf("n1 has sent a row of %q", row.Node)
			}
		}
	})
}
