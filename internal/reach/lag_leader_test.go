package reach

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/lagnote"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// lagCluster has the nodes n1 and n2. n1 confirms each revision at once, and n2 unless it is stopped.
type lagCluster struct {
	*memlog.Log
	watcher *lagWatcher
	records *past.Past
	now     time.Time
	leads   bool
	stopped bool
	report  log.Revision // of n2
	notes   []lagnote.Note
}

func newLagCluster(t *testing.T) *lagCluster {
	c := &lagCluster{Log: memlog.New(t, "default"), now: time.Unix(1e9, 0), leads: true}
	for i, name := range []string{"n1", "n2"} {
		c.Node(name, testevent.Node(name, func(j *eventpb.NodeJoined) {
			j.Addresses, j.ServerId = [][]byte{{192, 168, 0, byte(1 + i)}}, "server-"+name
		}))
	}
	enable := &eventpb.CorrectionsEnabled{Corrections: c.View().MissingCorrections()}
	c.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enable}})
	c.records = past.New(past.Config{Log: c, Cluster: "default"})
	c.watcher = &lagWatcher{
		view:  c.View,
		leads: func() bool { return c.leads },
		enforced: func(n *fsm.Node) log.Revision {
			if n.Name == "n2" {
				return c.report
			}
			return c.View().Revision()
		},
		read: func(ctx context.Context, at log.Revision) (lagnote.Note, error) { return readLag(ctx, c.records, at) },
		append: func(_ context.Context, n lagnote.Note) error {
			e := n.Event()
			e.TimeUnixNs, c.notes = c.now.UnixNano(), append(c.notes, n)
			c.Node("n1", e)
			return nil
		},
	}
	return c
}

func (c *lagCluster) pass(t *testing.T, seconds int) {
	for range seconds {
		if !c.stopped {
			c.report = c.View().Revision()
		}
		c.now = c.now.Add(time.Second)
		if err := c.watcher.round(t.Context(), c.now); err != nil {
			t.Fatal(err)
		}
	}
}

// change returns a row that a new event has closed at both nodes.
func (c *lagCluster) change() *timeline.Row {
	set := &eventpb.NamespaceSet{Name: fmt.Sprint("ns", c.View().Revision())}
	c.Admin(&eventpb.Event{TimeUnixNs: c.now.UnixNano(), Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}})
	return &timeline.Row{Nodes: []string{"n1", "n2"}, Closed: timeline.Stamp{Revision: c.View().Revision(), TimeNS: c.View().TimeNS()}}
}

func (c *lagCluster) lateAt(t *testing.T, r *timeline.Row) (all []string) {
	found, err := findLags(t.Context(), c.records, c.View(), 1)
	if err != nil {
		t.Fatal(err)
	}
	for _, late := range found.lateNodes(r) {
		all = append(all, fmt.Sprint(late.Node, " ", late.UntilUnixNs != notYet))
	}
	return all
}

func TestTheLeaderNotesANodeThatLags(t *testing.T) {
	t.Parallel()
	c := newLagCluster(t)
	inTime := c.change()
	c.pass(t, 20)
	c.stopped = true
	if c.pass(t, 60); c.notes != nil {
		t.Errorf("a node that has missed nothing has the notes %v", c.notes)
	}
	missed := c.change()
	c.pass(t, 60)
	lasting := c.lateAt(t, missed)
	c.stopped = false
	c.pass(t, 20)
	later := c.change()
	c.pass(t, 20)
	want := []lagnote.Note{{Node: "n2", Confirmed: inTime.Closed.Revision}, {Node: "n2", IsCurrent: true, Confirmed: inTime.Closed.Revision}}
	if diff := cmp.Diff(want, c.notes); diff != "" {
		t.Error(diff)
	}
	got := [][]string{c.lateAt(t, inTime), lasting, c.lateAt(t, missed), c.lateAt(t, later)}
	if diff := cmp.Diff([][]string{nil, {"n2 false"}, {"n2 true"}, nil}, got); diff != "" {
		t.Error(diff)
	}
}

func TestANewLeaderDoubtsTheLastChangesOfASilentNode(t *testing.T) {
	t.Parallel()
	c := newLagCluster(t)
	c.leads = false
	old := c.change()
	c.pass(t, 60)
	last := c.change()
	c.pass(t, 2)
	c.leads, c.stopped, c.report = true, true, 0
	if c.pass(t, 3); c.notes != nil {
		t.Errorf("before any report could come: %v", c.notes)
	}
	c.pass(t, 10)
	if diff := cmp.Diff([][]string{nil, {"n2 false"}}, [][]string{c.lateAt(t, old), c.lateAt(t, last)}); diff != "" {
		t.Error(diff)
	}
}
