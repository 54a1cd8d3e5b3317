package raftlog

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/eventpb"
)

func TestAVoterThatRaftCannotReachFollowsAnother(t *testing.T) {
	t.Parallel()
	vs := newVoters(t, 3, nil)
	leader := vs.leader()
	joined := testevent.Node("n9", func(j *eventpb.NodeJoined) { j.ServerId = "server-9" })
	joined.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "test"}
	joined.Origin = &eventpb.Origin{Cluster: testCluster, Node: "n9"}
	joined.Stream = "node/n9"
	i := slices.IndexFunc(vs.all, func(v *voter) bool { return v.log != leader })
	vs.wait(i, mustAppend(t, leader, joined)[0].Revision)
	vs.connect(i, false)
	cut := vs.all[i].log
	cut.bypassed.Store(&bypass{last: time.Now()})
	testwait.True(t, "a stuck voter", func() bool { return cut.stuck() != nil })

	ctx, cancel := context.WithCancel(t.Context())
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	following.Go(func() {
		cut.FollowWhileStuck(ctx, func() (Source, func()) { return direct{leader}, func() {} })
	})
	revision, err := appendSurely(ctx, leader, "a", "later")
	if err != nil {
		t.Fatal(err)
	}
	testwait.True(t, "the later event", func() bool { return cut.View().Revision() >= revision })
}
