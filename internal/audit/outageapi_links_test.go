package audit

import (
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

const second = int64(time.Second)

func runAt(seconds int64, revision uint64) *varvev1.FailureRun {
	return &varvev1.FailureRun{FromUnixNs: seconds * second, LastUnixNs: seconds * second, Failed: 1, Revision: revision}
}

func TestWhatEndsARun(t *testing.T) {
	for name, tt := range map[string]struct {
		next *varvev1.FailureRun
		runs int
	}{
		"a short pause":              {runAt(102, 2), 1},
		"a pause without a change":   {runAt(150, 1), 1},
		"a pause with a change":      {runAt(110, 2), 2},
		"a long pause, without more": {runAt(200, 1), 2},
	} {
		l := new(varvev1.LinkHistory)
		addRun(l, runAt(100, 1))
		addRun(l, tt.next)
		if len(l.Runs) != tt.runs || attemptsOf(l.Runs) != 2 {
			t.Errorf("%s: %v", name, l.Runs)
		}
	}
}

func TestManyRunsLoseNoAttempt(t *testing.T) {
	l := new(varvev1.LinkHistory)
	for i := range int64(3 * maxRuns) {
		addRun(l, runAt(100*(i+1), 1))
	}
	if len(l.Runs) != maxRuns || attemptsOf(l.Runs) != 3*maxRuns {
		t.Error(l.Runs)
	}
}

// One node drops what the other sees unanswered.
func TestTwoNodesSeeOneAttempt(t *testing.T) {
	drop := &varvev1.FailureRun{FromUnixNs: 100 * second, LastUnixNs: 100 * second, Dropped: 1, ByLog: true, Server: "shop/db-0"}
	all := links{}
	all.merge([]*varvev1.LinkHistory{{Runs: []*varvev1.FailureRun{drop}}})
	all.merge([]*varvev1.LinkHistory{{Runs: []*varvev1.FailureRun{runAt(101, 1)}}})
	if runs := all[linkKey{}].Runs; len(runs) != 1 || attemptsOf(runs) != 1 || runs[0].Server != "shop/db-0" {
		t.Error(runs)
	}
}

// The lack of a reply is recorded later than its connection.
func TestAConnectionWithoutAReplyHasNotWorked(t *testing.T) {
	if hasWorked(&varvev1.LinkHistory{AllowedUnixNs: 97 * second, Runs: []*varvev1.FailureRun{runAt(100, 1)}}) {
		t.Error("it counts as worked")
	}
}

// It was listed while it was open, ten seconds after its first failure.
func TestAnOutageIsNoShorterAfterItsRepair(t *testing.T) {
	r := &varvev1.FailureRun{FromUnixNs: 100 * second, LastUnixNs: 109 * second, RecoveredUnixNs: 113 * second, Failed: 9}
	l := &varvev1.LinkHistory{LastAnsweredUnixNs: r.RecoveredUnixNs, Runs: []*varvev1.FailureRun{r}}
	b := newBroken(l, r, new(varvev1.WhyRequest), &varvev1.WhyResponse{Reason: "allowed"}, r.LastUnixNs)
	b.Attempts, b.UntilUnixNs = r.Failed, r.RecoveredUnixNs
	if !new(examiner).mayBeOutage(l, r) || !b.lasts(l, 200*second) {
		t.Error("it is gone")
	}
}
