package faults

import (
	"context"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// ahead appends an event like an agent whose clock is hours ahead. The test cannot change the agent's clock
// without changing that of the whole machine.
func (n *node) ahead(by time.Duration) {
	n.Helper()
	id, err := cluster.LoadOrCreateIdentity(n.state, "default", "node")
	n.Must(err)
	l, err := raftlog.Open(n.Context(), raftlog.Config{
		Dir: filepath.Join(n.state, "log"), Cluster: id.Cluster, Raft: cluster.RaftConfig(id),
		Clock: func() int64 { return time.Now().Add(by).UnixNano() },
	})
	n.Must(err)
	_, err = l.Append(n.Context(), &eventpb.Event{
		Actor:  &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"},
		Origin: &eventpb.Origin{Cluster: id.Cluster, Node: "node"}, Stream: "namespace/ahead",
		Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: "ahead"}},
	})
	n.Must(err)
	n.Must(l.Close(n.Context()))
}

// check returns one of the checks in the status.
func (n *node) check(name string) *varvev1.Check {
	n.Helper()
	resp, err := n.client.Agent.Status(n.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
	n.Must(err)
	for _, c := range resp.Msg.Checks {
		if c.Name == name {
			return c
		}
	}
	n.Fatalf("status has no check %s", name)
	return nil
}

// times returns the times of all records, in order.
func (n *node) times() (all []int64) {
	n.Helper()
	stream, err := n.client.Log.Read(n.Context(), connect.NewRequest(&varvev1.ReadRequest{}))
	n.Must(err)
	defer stream.Close()
	for stream.Receive() {
		all = append(all, stream.Msg().TimeUnixNs)
	}
	n.Must(stream.Err())
	return all
}

// The agent's clock was hours ahead, and was then corrected. The agent must still accept appends, and set
// the log's time back. Policies must work as before.
func TestClockThatWentBack(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	a := n.start()
	if c := n.check("clock"); !c.Ok {
		t.Errorf("with a clock that is right: %s", c.Message)
	}
	acked := n.appendMany("before", 3)
	tr := n.traffic()
	n.stop(a)
	n.ahead(3 * time.Hour)
	a = n.start()
	maps.Copy(acked, n.appendMany("after", 3))
	if err := n.holds(acked); err != nil {
		t.Error(err)
	}
	if !strings.Contains(a.Log(), "the clock is behind the log's time") {
		t.Errorf("the agent's log does not say it:\n%s", a.Log())
	}
	testwait.True(t, "a check that is ok", func() bool { return n.check("clock").Ok })
	if all := n.times(); time.Until(time.Unix(0, all[len(all)-1])) > 0 {
		t.Errorf("the last event is in the future: %v", all)
	}
	tr.goesOn("clock behind")
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if _, err := n.client.Policies.Delete(ctx, connect.NewRequest(&varvev1.DeletePolicyRequest{Ref: &eventpb.PolicyRef{
		Kind: eventpb.PolicyKind_CILIUM_NETWORK_POLICY, Namespace: "default", Name: "p",
	}})); err != nil {
		t.Fatal(err)
	}
	if err := tr.stranger.ExchangeTCP(tr.server, patience); err != nil {
		t.Errorf("a policy that was deleted is still in force: %v", err)
	}
}
