package flows

import (
	"fmt"
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
)

// In these records, "5" is a flow at that time, and "2-4" is a gap.
func TestGapsAmongTheNewestFlows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		record, want string
		last         uint64
	}{
		"between":          {"1 2-4 5", "1 2-4 5", 2},
		"after":            {"1 2 3-4", "2 3-4", 1},
		"before":           {"1 2-4 4 6", "4 6", 2},
		"around the first": {"1 2-6 4 5", "2-6 5", 1},
		"too few flows":    {"2-4 5", "2-4 5", 2},
		"no flow":          {"2-4", "2-4", 2},
		"too many gaps":    {"1 2-3 4-5 6-7", "1 4-5 6-7", 2},
		"no limit":         {"1-2 3 4-5", "1-2 3 4-5", 0},
	} {
		var got []string
		o := flowSender{view: fsm.New("default").View, last: c.last, withGaps: true, send: func(r *varvev1.ObserveResponse) error {
			if g := r.GetGap(); g != nil {
				got = append(got, fmt.Sprint(g.FromUnixNs, "-", g.ToUnixNs))
			} else {
				got = append(got, fmt.Sprint(r.GetFlow().FirstUnixNs))
			}
			return nil
		}}
		for item := range strings.FieldsSeq(c.record) {
			var from, to int64
			var err error
			if n, _ := fmt.Sscanf(item, "%d-%d", &from, &to); n == 2 {
				err = o.gap(Gap{FromNS: from, ToNS: to})
			} else {
				err = o.flow(&Flow{FirstNS: from, LastNS: from})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := o.flush(); err != nil || strings.Join(got, " ") != c.want {
			t.Errorf("%s: %v, %v; want %s", name, got, err, c.want)
		}
	}
}
