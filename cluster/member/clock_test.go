package member

import (
	"testing"
	"time"

	"github.com/varve-net/varve/log/raftlog"
)

// A leader notices if its clock differs from those of most voters. A single other voter with a wrong clock
// does not matter.
func TestClockOfTheLeader(t *testing.T) {
	now := time.Now()
	members := map[string]raftlog.Member{"a": {Voter: true}, "b": {Voter: true}, "c": {Voter: true}, "learner": {}}
	for _, test := range []struct {
		since   time.Duration // how long it has been the leader
		reports map[string]time.Duration
		want    time.Duration // difference to one hour, which the last leader had reported
	}{
		{time.Second, map[string]time.Duration{"b": 0}, time.Hour},
		{time.Minute, map[string]time.Duration{"b": 0}, 0},
		{time.Minute, map[string]time.Duration{"b": -2 * time.Hour}, 0},
		{time.Minute, map[string]time.Duration{"b": 2 * time.Hour}, 0},
		{time.Minute, nil, 0},
		{time.Second, map[string]time.Duration{"b": 0, "c": -2 * time.Hour}, 0},
		{time.Second, map[string]time.Duration{"b": -2 * time.Hour, "c": -2 * time.Hour}, 2 * time.Hour},
		{time.Second, map[string]time.Duration{"b": 2 * time.Hour, "c": 2 * time.Hour}, -2 * time.Hour},
	} {
		c := &Coordinator{Self: "a", Clock: new(Clock), leaderSince: now.Add(-test.since), reports: map[string]receivedReport{}}
		c.Clock.set(time.Hour, now)
		for id, differs := range test.reports {
			c.reports[id] = receivedReport{Report: Report{Time: now.Add(differs)}, at: now}
		}
		c.compareClocks(members)
		if got := c.Clock.Ahead().Round(time.Minute); got != test.want {
			t.Errorf("%+v: ahead by %s", test, got)
		}
	}
}

// A node notices at once that its clock was set, and gives no event a time that is ahead of the cluster's.
func TestClockThatIsSet(t *testing.T) {
	for by, corrected := range map[time.Duration]time.Duration{time.Hour: -time.Hour, -time.Hour: 0, 2 * time.Second: 0} {
		// A clock that was set by this much after the last comparison is like one that was wrong by as much before.
		now := time.Now()
		c := new(Clock)
		c.last.Store(&reading{now.Round(0).Add(-by), now})
		if got := c.Ahead().Round(time.Second); got != by {
			t.Errorf("set by %s: ahead by %s", by, got)
		}
		if got := time.Until(time.Unix(0, c.Now())).Round(time.Second); got != corrected {
			t.Errorf("set by %s: the time of events is corrected by %s, want %s", by, got, corrected)
		}
	}
}

// A late answer of the leader does not make this node's clock look wrong.
func TestClockAndLateAnswers(t *testing.T) {
	now := time.Now()
	asked := now.Add(-time.Minute)
	for ago, want := range map[time.Duration]time.Duration{0: 0, 30 * time.Second: 0, time.Minute: 0, time.Hour: 59 * time.Minute, -time.Minute: -time.Minute} {
		c := new(Clock)
		c.compareWith(now.Round(0).Add(-ago), asked)
		if got := c.Ahead().Round(time.Second); got != want {
			t.Errorf("the leader's time is from %s ago: ahead by %s, want %s", ago, got, want)
		}
	}
}
