package raftlog

import (
	"slices"
	"testing"
)

// A cluster grows to five voters while one server is away. Then the first two fail, so each vote is needed.
func TestAServerThatHasMissedAChangeOfMembersVotes(t *testing.T) {
	t.Parallel()
	const all = 5
	for _, c := range []struct {
		missed           string
		voters, learners int // before the change
		away             int
	}{
		{missed: "two promotions", voters: 3, learners: 2, away: 2},
		{missed: "two new members", voters: 3, away: 2},
		{missed: "its own promotion", voters: 2, learners: 3, away: 4},
	} {
		t.Run(c.missed, func(t *testing.T) {
			t.Parallel()
			vs := newVoters(t, c.voters, nil)
			for i := c.voters; i < all; i++ {
				vs.startNew(nil)
			}
			for i := range c.learners {
				vs.addLearner(c.voters + i)
			}
			acknowledged := vs.acknowledge("before", 1)
			vs.wait(c.away, vs.leader().View().Revision())
			old := vs.all[c.away].log.Members()

			vs.connect(c.away, false)
			for i := c.voters; i < all; i++ {
				if i >= c.voters+c.learners {
					vs.addLearner(i)
				}
				vs.promote(i)
			}
			acknowledged = append(acknowledged, vs.acknowledge("meanwhile", 1)...)
			vs.kill(0)
			vs.kill(1)
			if got := vs.all[c.away].log.Members(); !slices.Equal(got, old) {
				t.Fatalf("it has learned of the members %v", got)
			}

			vs.connect(c.away, true)
			vs.wantNamespaces(append(acknowledged, vs.acknowledge("after", 1)...))
		})
	}
}

func TestWhichStrangersCountAsVoters(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		voters int
		ahead  uint64 // entries that the stranger has more
		lost   uint64 // entries that the server has lost
		counts bool
	}{
		{name: "one with more entries", voters: 2, ahead: 1, counts: true},
		{name: "not one with the same entries", voters: 2},
		{name: "none at the only voter, as after a recovery", voters: 1, ahead: 1},
		{name: "one with the lost entries", voters: 2, ahead: 2, lost: 2, counts: true},
		{name: "not one without the lost entries", voters: 2, ahead: 1, lost: 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l := newVoters(t, c.voters, nil).leader()
			l.shutdownRaft() // so that the log stays as it is
			must(t, l.shutdown.Error())
			last, err := l.lastPosition()
			must(t, err)
			in := inbox{log: l}
			if c.lost > 0 {
				in.loss = &loss{had: position{last.Term, last.Index + c.lost}}
			}
			id := in.candidateID([]byte("stranger"), position{last.Term, last.Index + c.ahead})
			if counts := string(id) != "stranger"; counts != c.counts {
				t.Errorf("Raft gets the id %s", id)
			}
		})
	}
}
