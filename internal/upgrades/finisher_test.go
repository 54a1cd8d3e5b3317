//go:build linux

package upgrades

import (
	"context"
	"log/slog"
	"math"
	"os"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const day = 24 * time.Hour

// voter is a log in memory with a calendar, and its Finisher.
type voter struct {
	*memlog.Log
	t        *testing.T
	today    int64 // days since 1970
	follows  bool  // it is not the leader
	dir      string
	waits    map[string]time.Duration // by node, if not the default
	silent   string                   // a node that does not report
	finisher *Finisher
}

// newVoter returns a cluster whose nodes n1 and n2 have had v1 since day 1. Its Finisher is of v2.
func newVoter(t *testing.T) *voter {
	t.Helper()
	v := &voter{Log: memlog.New(t, "c"), t: t, dir: t.TempDir()}
	v.join(1, "n1", "v1")
	v.join(1, "n2", "v1")
	v.restart()
	return v
}

func (v *voter) restart() {
	v.finisher = &Finisher{
		Author:     self.Author{Identity: cluster.Identity{Cluster: "c", Node: "n1"}, Log: v},
		History:    past.New(past.Config{Log: v.Log, Cluster: "c", Checkpoints: v.Log}),
		StateDir:   v.dir,
		Version:    "v2",
		Nodes:      v.nodes,
		CheckClock: func() error { return nil },
		Now:        func() time.Time { return time.Unix(0, v.today*int64(day)) },
		Logger:     slog.New(slog.DiscardHandler),
	}
	v.finisher.loadMark()
}

func (v *voter) setAll(after time.Duration, atVersion string) {
	wait := Wait(after, atVersion, "v2")
	v.waits = map[string]time.Duration{"n1": wait, "n2": wait}
}

func (v *voter) nodes() (all []member.State) {
	if v.follows {
		return nil
	}
	for n := range v.View().Nodes() {
		wait, given := v.waits[n.Name]
		if !given {
			wait = Wait(upgrade.DefaultFinishAfter, "", "v2")
		}
		state := member.State{Node: n, Report: member.Report{UpgradeWait: wait}}
		if n.Name != v.silent {
			state.Heard = time.Now().Add(time.Hour) // so a slow test makes no node silent
		}
		all = append(all, state)
	}
	return all
}

func (v *voter) add(role eventpb.Role, node string, e *eventpb.Event) log.Result {
	e.TimeUnixNs = v.today * int64(day)
	v.Must(role, node, e)
	return log.Result{Outcome: log.OutcomeApplied, Revision: v.View().Revision()}
}

func (v *voter) join(today int64, name, version string) {
	v.today = today
	v.add(eventpb.Role_ROLE_NODE, name, testevent.Node(name, func(j *eventpb.NodeJoined) {
		j.ServerId = "server-" + name
		j.Version = version
	}))
}

func (v *voter) upgradeAll(today int64) {
	v.join(today, "n1", "v2")
	v.join(today, "n2", "v2")
}

func (v *voter) deleteHistory() {
	v.Checkpoint(v.View())
	v.DropUpTo(v.View().Revision())
}

func (v *voter) Append(_ context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	return []log.Result{v.add(eventpb.Role_ROLE_ADMIN, "n1", events[0])}, nil
}

// finishesOn runs a round, and reports whether the upgrade is finished then.
func (v *voter) finishesOn(today int64) bool {
	v.t.Helper()
	v.today = today
	if err := v.finisher.round(v.t.Context()); err != nil {
		v.t.Fatal(err)
	}
	return v.View().FinishedUpgrade().Revision != 0
}

func TestTheDayOfTheFinish(t *testing.T) {
	t.Parallel()
	const never = 100
	for name, c := range map[string]struct {
		after func(*voter) // both nodes were upgraded on day 10, and the Finisher has seen it
		want  int64
	}{
		"nothing happens":         {func(*voter) {}, 17},
		"a node joins":            {func(v *voter) { v.join(12, "n3", "v2") }, 17},
		"a node describes itself": {func(v *voter) { v.join(12, "n2", "v2") }, 17},
		"a node goes back":        {func(v *voter) { v.join(12, "n2", "v1") }, never},
		"another setting":         {func(v *voter) { v.setAll(2*day, "") }, 12},
		"never by itself":         {func(v *voter) { v.setAll(0, "") }, never},
		"the longest setting":     {func(v *voter) { v.setAll(math.MaxInt64-1, "") }, never},
		"at this version":         {func(v *voter) { v.setAll(upgrade.DefaultFinishAfter, "v2") }, 10},
		"at the last version":     {func(v *voter) { v.setAll(upgrade.DefaultFinishAfter, "v1") }, 17},
		"no leader":               {func(v *voter) { v.follows = true }, never},
		"a node is silent":        {func(v *voter) { v.silent = "n2" }, never},
		"one node waits longer":   {func(v *voter) { v.waits = map[string]time.Duration{"n2": 9 * day} }, 19},
		"a backup is restored": {func(v *voter) {
			v.today = 30
			recovered := &eventpb.ClusterRecovered{Epoch: 1, Node: "n1", Revision: 4, Known: 4}
			v.add(eventpb.Role_ROLE_ADMIN, "n1", &eventpb.Event{Payload: &eventpb.Event_ClusterRecovered{ClusterRecovered: recovered}})
		}, 37},
		"back and forth unseen": {func(v *voter) {
			v.join(11, "n2", "v1")
			v.join(30, "n2", "v2")
			v.restart()
		}, 37},
		"back for longer than the history": {func(v *voter) {
			v.join(11, "n1", "v1")
			v.deleteHistory()
			v.join(30, "n1", "v2")
			v.restart()
		}, 37},
		"the last old node is removed": {func(v *voter) {
			v.join(11, "n2", "v1")
			v.today = 30
			v.add(eventpb.Role_ROLE_ADMIN, "n1", &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n2"}}})
		}, 37},
		"the history is deleted": {func(v *voter) {
			v.join(12, "n3", "v2")
			v.deleteHistory()
			v.restart()
		}, 17},
		"a new voter": {func(v *voter) {
			v.join(12, "n3", "v2")
			v.dir = v.t.TempDir()
			v.restart()
		}, 17},
		"a new voter without history": {func(v *voter) {
			v.today = 12
			v.deleteHistory()
			v.dir = v.t.TempDir()
			v.restart()
		}, 19},
		"the file of another log": {func(v *voter) {
			dir := v.dir
			*v = *newVoter(v.t)
			v.upgradeAll(30)
			v.dir = dir
			v.restart()
		}, 37},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := newVoter(t)
			v.upgradeAll(10)
			if v.finishesOn(10) || v.finisher.EndsNS() != int64(17*day) {
				t.Fatalf("the upgrade ends at %d, want day 17", v.finisher.EndsNS())
			}
			c.after(v)
			today := v.today
			for today < never && !v.finishesOn(today) {
				today++
			}
			if today != c.want {
				t.Errorf("the upgrade is finished on day %d, want %d", today, c.want)
			}
			finished := v.finishesOn(today)
			if _, err := os.Stat(v.finisher.markPath()); finished && err == nil {
				t.Error("the file stays after the finish")
			}
		})
	}
}

func TestDescribe(t *testing.T) {
	t.Parallel()
	s := upgrade.Status{Version: "v2", Unfinished: true, Previous: "v1", Features: []string{"A.b"}, Corrections: []string{"c"}}
	for ends, until := range map[int64]string{
		int64(day):         " until 1970-01-02T00:00:00Z, or until `varve cluster upgrade finish`",
		1:                  " only until all nodes report to the leader, because the time is over",
		upgrade.EndManual:  " until you run `varve cluster upgrade finish`",
		upgrade.EndUnknown: "; no leader has said yet until when",
	} {
		got := Describe(s, ends, time.Unix(1, 0), "")
		want := "not finished: you can go back to v1" + until + "; waiting: A.b, c"
		if got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
