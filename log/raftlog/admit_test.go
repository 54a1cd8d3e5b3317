package raftlog

import (
	"errors"
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func TestANewLeaderAdmitsItsEarlierRequests(t *testing.T) {
	t.Parallel()
	vs := newVoters(t, 2, func(_ int, c *Config) {
		c.Admit = func(e *eventpb.Event) error {
			if e.GetNamespaceSet().GetName() == "refused" {
				return log.ErrInvalid
			}
			return nil
		}
	})
	leader := vs.leader()
	follower := vs.all[1-vs.index(leader)].log
	for name, want := range map[string]error{"refused": log.ErrInvalid, "admitted": nil} {
		r, err := follower.request(t.Context(), []*eventpb.Event{namespaceSet(name, name)}, false)
		if err != nil {
			t.Fatal(err)
		}
		if err := leader.queue.put(r); err != nil { // as if the follower were elected now
			t.Fatal(err)
		}
		if _, err := r.Wait(t.Context()); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
}
