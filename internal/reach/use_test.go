package reach

import (
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/lagnote"
	"github.com/varve-net/varve/internal/kit/timeline"
)

func TestNeverNeedsTheFlowsOfTheWholeRow(t *testing.T) {
	t.Parallel()
	stop := &varvev1.FlowGap{FromUnixNs: 40, ToUnixNs: 60, Stopped: true}
	for name, c := range map[string]struct {
		gap            *varvev1.FlowGap
		closed, lateTo int64
		node           string
		isComplete     bool
	}{
		"open after the restart":     {stop, 80, 0, "n1", true},
		"closed before the stop":     {stop, 30, 0, "n1", true},
		"closed during the stop":     {stop, 50, 0, "n1", false},
		"another node has stopped":   {stop, 50, 0, "n2", true},
		"still open on a late node":  {&varvev1.FlowGap{FromUnixNs: 40, ToUnixNs: 60, Gone: true}, 30, 70, "n1", false},
		"the last flows are to come": {&varvev1.FlowGap{FromUnixNs: 70, ToUnixNs: 100}, 80, 0, "n2", false},
		"before the node joined":     {&varvev1.FlowGap{ToUnixNs: 20}, 80, 0, "n1", true},
	} {
		row := &varvev1.ReachRow{Opened: &varvev1.Moment{TimeUnixNs: 10}, Closed: &varvev1.Moment{TimeUnixNs: c.closed}}
		if c.lateTo != 0 {
			row.Late = []*varvev1.LateNode{{Node: c.node, UntilUnixNs: c.lateTo}}
		}
		covered := &varvev1.Coverage{ToUnixNs: 100, Nodes: []*varvev1.NodeCoverage{{Node: "n1", Gaps: []*varvev1.FlowGap{c.gap}}}}
		gaps := newUses(1).fill([]*timeline.Row{{Nodes: []string{c.node}}}, []*varvev1.ReachRow{row}, covered)
		if needsGap := !c.isComplete && !c.gap.Gone; row.Use.Complete != c.isComplete || needsGap != (len(gaps) > 0) {
			t.Errorf("%s: %v, with the gaps %v", name, row.Use, gaps)
		}
	}
}

func TestALagThatEndsSoonAfterTheBeginningIsAGap(t *testing.T) {
	t.Parallel()
	found := lags{all: []lag{{lagnote.Note{Node: "n1", Confirmed: 3}, int64(time.Minute + time.Second)}}}
	if gaps := found.atBeginning(period{first: 9, sinceNS: int64(time.Minute)}); len(gaps) != 1 {
		t.Errorf("gaps: %v", gaps)
	}
}
