package member

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// Another machine can get the name of a node after 30 seconds of silence, but never the name of the leader.
func TestNamesOfSilentNodes(t *testing.T) {
	namesOfSilentNodes(t, Timers{}, 30*time.Second)
	namesOfSilentNodes(t, Timers{ReportEvery: 200 * time.Millisecond, SilentAfter: time.Second}, 3*time.Second)
}

func namesOfSilentNodes(t *testing.T, timers Timers, nameFreeAfter time.Duration) {
	reportEvery := timers.reportEvery()
	synctest.Test(t, func(t *testing.T) {
		c := &Coordinator{Self: "leader", Timers: timers, reports: map[string]receivedReport{}, leaderSince: time.Now()}
		time.Sleep(time.Hour) //nolint:forbidigo // the bubble's clock
		c.reports["dead"] = receivedReport{at: time.Now()}
		c.reports["alive"] = receivedReport{at: time.Now()}
		reports := time.NewTicker(reportEvery)
		done := make(chan struct{})
		defer close(done)
		go func() {
			for {
				select {
				case <-done:
					return
				case <-reports.C:
				}
				c.mu.Lock()
				c.reports["alive"] = receivedReport{at: time.Now()}
				c.mu.Unlock()
			}
		}()
		for id, want := range map[string]bool{"leader": false, "alive": false, "dead": true, "never heard": true} {
			began := time.Now()
			gone, err := false, ErrAskAgain
			for errors.Is(err, ErrAskAgain) {
				gone, err = c.AwaitSilence(context.Background(), id)
			}
			if gone != want || err != nil {
				t.Errorf("%s: gone: %t, %v", id, gone, err)
			}
			if took := time.Since(began); took > nameFreeAfter+reportEvery {
				t.Errorf("%s: it took %s", id, took)
			}
		}
	})
}

// A free vote must not wait ten minutes for a dead node, only because that is the oldest.
func TestASilentNodeIsPassedOver(t *testing.T) {
	state := fsm.New("test")
	log := testevent.Writer{T: t, Cluster: "test", State: state}
	for _, name := range []string{"leader", "voter", "dead", "young"} {
		log.Node(name, testevent.Node(name, func(n *eventpb.NodeJoined) { n.ServerId = name }))
	}
	c := &Coordinator{Self: "leader", Voters: 3, leaderSince: time.Now().Add(-time.Hour), reports: map[string]receivedReport{
		"voter": {at: time.Now().Add(-time.Minute)}, "dead": {at: time.Now().Add(-time.Minute)}, "young": {at: time.Now()},
	}}
	chosen := c.choose(state.View(), map[string]raftlog.Member{"leader": {Voter: true}, "voter": {Voter: true}})
	if got := slices.Sorted(maps.Keys(chosen)); !slices.Equal(got, []string{"leader", "voter", "young"}) {
		t.Errorf("%v are chosen", got)
	}
}

// The leader's answer to a report tells a node whether to replicate the log with Raft.
func TestWhoIsToldToVote(t *testing.T) {
	chosen, passedOver := map[string]bool{"n": true}, map[string]bool{}
	for name, tc := range map[string]struct {
		chosen               map[string]bool // nil: the leader is new, and has not chosen yet
		member, voter, apart bool
		want                 bool
	}{
		"a worker that is chosen":                           {chosen: chosen, want: true},
		"a worker that is not chosen":                       {chosen: passedOver},
		"a worker, before the leader has chosen":            {},
		"a chosen worker with events that the leader lacks": {chosen: chosen, apart: true},
		"a voter that is not chosen, but still a member":    {chosen: passedOver, member: true, voter: true, want: true},
		"a voter that is no longer a member":                {chosen: passedOver, voter: true},
		"a voter, before the leader has chosen":             {voter: true, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			c := &Coordinator{chosen: tc.chosen, Vocabularies: &Vocabularies{reported: map[string]string{}}}
			if got := c.record("n", Report{Voter: tc.voter}, tc.member, func() bool { return tc.apart }); got != tc.want {
				t.Errorf("told to vote: %t, want %t", got, tc.want)
			}
			if r, _ := c.report("n"); r.Voter != (tc.voter && tc.want) {
				t.Errorf("may be promoted: %t", r.Voter)
			}
		})
	}
}
