package traffic

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
)

// A summary of an archive has one flow for many minutes. A count must not claim to be that of a shorter period.
func TestMapSaysWhenItCountsALongerTime(t *testing.T) {
	at := func(seconds int64) int64 { return time.Unix(1_800_000_000+seconds, 0).UnixNano() }
	dir := t.TempDir()
	file, err := os.Create(filepath.Join(dir, flows.FileName(at(0))))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	key := flows.Key{
		Src: netip.MustParseAddr("10.0.0.1"), Dst: netip.MustParseAddr("10.0.0.2"),
		SrcName: "shop/web", DstName: "shop/db", Protocol: 6, Port: 80, Verdict: flows.Dropped,
	}
	if err := flows.NewWriter(file).Write(at(0), at(900), []flows.Flow{{Key: key, Count: 720, FirstNS: at(60), LastNS: at(780)}}); err != nil {
		t.Fatal(err)
	}
	record, err := flows.OpenReadOnly(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer record.Close()
	view := fsm.New("test").View()
	for _, c := range []struct {
		from, to int64
		want     bool
	}{{0, 900, false}, {65, 775, false}, {600, 900, true}, {0, 300, true}} {
		lines, err := Map(t.Context(), record, flows.NewNames("n1", view), view, at(c.from), at(c.to))
		if err != nil || len(lines) != 1 {
			t.Fatal(lines, err)
		}
		for _, l := range lines {
			if l.Refused != 720 || l.LongerTime != c.want {
				t.Errorf("from second %d to %d: %+v, want LongerTime %v", c.from, c.to, l, c.want)
			}
		}
	}
}
