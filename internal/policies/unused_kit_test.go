package policies_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/policies"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// cluster is a log in memory, with the node n1. The time is set by the test.
type cluster struct {
	*memlog.Log
	addrs map[string]netip.Addr
}

func newCluster(t memlog.T) *cluster {
	c := &cluster{Log: memlog.New(t, "default"), addrs: map[string]netip.Addr{}}
	c.NowNS = 1
	c.Node("n1", testevent.Node("n1", func(n *eventpb.NodeJoined) { n.Addresses = [][]byte{{192, 168, 0, 1}} }))
	return c
}

func (c *cluster) Oldest() log.Revision { return 0 }
func (c *cluster) Newest() log.Revision { return log.Revision(len(c.Records)) }

func (c *cluster) Walk(_ context.Context, revisions []log.Revision, fn func(fsm.View) error) error {
	for _, at := range revisions {
		if err := fn(c.Views[at]); err != nil {
			return err
		}
	}
	return nil
}

// run starts endpoints, each with the label app=NAME.
func (c *cluster) run(names ...string) {
	for _, name := range names {
		last := byte(len(c.addrs) + 1)
		c.addrs[name] = netip.AddrFrom4([4]byte{10, 0, 0, last})
		c.Node("n1", testevent.Endpoint("n1", name, last))
	}
}

func (c *cluster) stop(name string) {
	ref := &eventpb.EndpointRef{Namespace: "default", Name: name}
	c.Node("n1", &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{Ref: ref, Incarnation: 1}}})
}

// policy sets cnp/default/NAME for the endpoints with a label app.
func (c *cluster) policy(t testing.TB, name, app, rules string) {
	c.Admin(testevent.Policies(t, fmt.Sprintf(
		"{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s, namespace: default}, "+
			"spec: {endpointSelector: {matchLabels: {app: %s}}, %s}}",
		name, app, rules))...)
}

// flow returns a forwarded TCP connection between two endpoints or addresses.
func (c *cluster) flow(from, to string, port uint16, atNS int64) *flows.Flow {
	end := func(s string) (netip.Addr, string) {
		if a, ok := c.addrs[s]; ok {
			return a, "default/" + s
		}
		return netip.MustParseAddr(s), ""
	}
	f := &flows.Flow{Key: flows.Key{Protocol: policy.ProtoTCP, Port: port, Verdict: flows.Forwarded}, Count: 1, FirstNS: atNS, LastNS: atNS}
	f.Src, f.SrcName = end(from)
	f.Dst, f.DstName = end(to)
	return f
}

// periodNS is when the period begins.
const periodNS = 100

func (c *cluster) history() *policies.UsageHistory {
	h, err := policies.ReadUsage(context.Background(), c, c.Newest(), 1, periodNS)
	if err != nil {
		c.T.Fatal(err)
	}
	return h
}

// find returns the findings, given the flows and what more tells the judge.
func (c *cluster) find(recorded []*flows.Flow, more ...func(*policies.UsageEvaluator) error) []*varvev1.UnusedRule {
	h := c.history()
	j := h.Evaluator("n1")
	for _, f := range recorded {
		more = append(more, func(j *policies.UsageEvaluator) error { return j.Recorded(f) })
	}
	for _, tell := range more {
		if err := tell(j); err != nil {
			c.T.Fatal(err)
		}
	}
	sum := new(varvev1.RuleUses)
	policies.AddUsage(sum, j.Uses)
	found, err := h.Find(context.Background(), sum)
	if err != nil {
		c.T.Fatal(err)
	}
	return found
}

// expect compares findings with lines of the form "RULE: KIND[ by RULES][ last TIME][ ! CAUTION]...".
func expect(t *testing.T, found []*varvev1.UnusedRule, want ...string) {
	t.Helper()
	var got []string
	for _, r := range found {
		line := r.Rule + ": " + r.Kind
		if len(r.ShadowedBy) > 0 {
			line += " by " + strings.Join(r.ShadowedBy, ", ")
		}
		if r.LastUsedUnixNs != 0 {
			line += fmt.Sprint(" last ", r.LastUsedUnixNs)
		}
		got = append(got, strings.ReplaceAll(strings.Join(append([]string{line}, r.Cautions...), " ! "), "cnp/default/", ""))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func (c *cluster) View(_ context.Context, at log.Revision) (fsm.View, error) { return c.Views[at], nil }
