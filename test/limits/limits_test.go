// Package limits tests the figures of docs/reference/limits.md: input at a limit works, and one item more is refused with the figure.
package limits

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

const node = "node"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%.1000v", err)
	}
}

// list joins n items with commas.
func list(n int, item func(i int) string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = item(i)
	}
	return strings.Join(items, ",")
}

// numbered joins n items with commas. format gets the item's number, from 0.
func numbered(n int, format string) string {
	return list(n, func(i int) string { return fmt.Sprintf(format, i) })
}

func ipv4(i int) string { return fmt.Sprintf("%d.%d.%d.200", 100+i>>16, (100+i>>8)&255, i&255) }

// cluster is the state of a node with the endpoints client and server, and the node's tables.
type cluster struct {
	testevent.Writer
	t          *testing.T
	state      *fsm.State
	projection *projections.Projection
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	state := fsm.New("default")
	c := &cluster{testevent.Writer{T: t, Cluster: "default", State: state}, t, state, projections.New(node)}
	c.Node(node, testevent.Node(node), testevent.Endpoint(node, "server", 3),
		testevent.Endpoint(node, "client", 2, func(e *eventpb.EndpointCreated) {
			e.Addresses = append(e.Addresses, netip.MustParseAddr("fd00::2").AsSlice())
		}))
	c.Admin(&eventpb.Event{
		Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.View{}.MissingCorrections()}},
	})
	_, _, err := c.projection.Update(state.View())
	must(t, err)
	return c
}

// append applies events until the state rejects one.
func (c *cluster) append(role eventpb.Role, events ...*eventpb.Event) error {
	for _, e := range events {
		if _, result := c.Try(role, node, e); result.Outcome != log.OutcomeApplied {
			return errors.New(result.Reason)
		}
	}
	return nil
}

// expect checks the verdict of a connection, given as "FROM TO PORT[/PROTOCOL] [DNS NAME]".
func (c *cluster) expect(connection string, allowed bool) {
	c.t.Helper()
	view, words := c.state.View(), strings.Fields(connection)
	tables, _, err := c.projection.Update(view)
	must(c.t, err)
	var q verdict.Question
	q.From, err = verdict.ParseParty(view, words[0])
	must(c.t, err)
	q.To, err = verdict.ParseParty(view, words[1])
	must(c.t, err)
	if !strings.Contains(words[2], "/") {
		words[2] += "/tcp"
	}
	q.Protocol, q.Port, err = verdict.ParsePort(words[2])
	must(c.t, err)
	if len(words) > 3 {
		q.DNSName = words[3]
	}
	a, err := verdict.Reach(view, func(e *fsm.Endpoint) (*projections.Tables, error) {
		if e.Node == node {
			return tables, nil
		}
		return verdict.Projected(view)(e)
	}, q)
	must(c.t, err)
	if a.Allowed() != allowed {
		c.t.Errorf("%s: allowed is %t (%s, %s, %s)", connection, a.Allowed(), a.Egress.Reason, a.Ingress.Reason, finding.Text(a.Conclusion...))
	}
}

// atAndPast calls fill for a new cluster with the limit, and for another with one item more. It returns the first.
func atAndPast(t *testing.T, limit int, fill func(c *cluster, n int) error) *cluster {
	t.Helper()
	c := newCluster(t)
	must(t, fill(c, limit))
	tables, _, err := c.projection.Update(c.state.View())
	must(t, err)
	var snapshot bytes.Buffer
	must(t, c.state.View().WriteSnapshot(&snapshot))
	restored, err := fsm.ReadSnapshot(&snapshot)
	must(t, err)
	built, err := projections.Build(restored.View(), node)
	must(t, err)
	if built.Digest() != tables.Digest() {
		t.Error("the tables differ after a snapshot")
	}
	if err := fill(newCluster(t), limit+1); err == nil || !strings.Contains(err.Error(), strconv.Itoa(limit)) {
		t.Errorf("one item more gives %.500v, want an error that names %d", err, limit)
	}
	return c
}
