package server

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/health"
	"github.com/varve-net/varve/internal/kit/fit"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

// A policy that does not fit into the maps is not recorded.
func TestAPolicyThatDoesNotFit(t *testing.T) {
	k := newKit(t)
	k.endpoint(t, "w", "web", "10.1.0.2", 2)
	k.endpoint(t, "c", "client", "10.1.0.3", 3)
	before := k.log.View().Revision()
	// rows returns a policy that needs n rows: one for each port.
	rows := func(n int) string {
		text := manifest("many", "1000")
		for i := range n - 1 - 1 { // the local host needs one, too
			if i%40 == 0 {
				text += "  - fromEndpoints: [{matchLabels: {app: client}}]\n    toPorts:\n    - ports:\n"
			}
			text += fmt.Sprintf("      - {port: \"%d\", protocol: TCP}\n", 1001+2*i)
		}
		return text
	}
	many := rows(122)
	_, err := k.apply(t, many) // the kit's policy map has room for 100 rows
	codeIs(t, err, connect.CodeFailedPrecondition)
	for _, want := range []string{"map policy: no room for 22 rows", "the map holds 100", "bpf-policy-map-max"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error %q lacks %q", err, want)
		}
	}
	if after := k.log.View().Revision(); after != before {
		t.Errorf("revision %d after a refusal, want %d", after, before)
	}

	// A policy that selects no endpoint on this node needs no rows.
	if _, err := k.apply(t, strings.ReplaceAll(many, "app: web", "app: elsewhere")); err != nil {
		t.Error(err)
	}
	check := func() *varvev1.Check {
		resp, err := k.Agent.Status(t.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range resp.Msg.Checks {
			if c.Name == "maps" {
				return c
			}
		}
		t.Fatal("no check of the maps")
		return nil
	}
	for _, c := range []struct {
		rows    int
		ok      bool
		message string
	}{{82, true, "fullest is policy, 82%"}, {95, false, "map policy is 95% full, 95 of 100 rows"}} {
		if _, err := k.apply(t, rows(c.rows)); err != nil {
			t.Fatal(err)
		}
		if got := check(); got.Ok != c.ok || !strings.Contains(got.Message, c.message) {
			t.Errorf("%d rows: check %v", c.rows, got)
		}
		// During a change, the map needs room for the old and the new rows.
		_, err := k.apply(t, rows(c.rows-1))
		codeIs(t, err, connect.CodeFailedPrecondition)
		if _, err := k.Policies.Delete(t.Context(), connect.NewRequest(&varvev1.DeletePolicyRequest{Ref: &eventpb.PolicyRef{
			Kind: eventpb.PolicyKind_CILIUM_NETWORK_POLICY, Namespace: "default", Name: "many",
		}})); err != nil {
			t.Fatal(err)
		}
	}
}

// busy is a kernel whose conntrack is nearly full.
type busy struct{ kernel }

func (busy) MapUses() []datapath.MapUse {
	return []datapath.MapUse{{Map: "ct4", Used: 95, Room: 100}, {Map: "ct6", Used: 1, Room: 100}, {Map: "held", Used: 9, Room: 9}}
}

func TestAFullConntrackIsNoHealth(t *testing.T) {
	checks := (&health.Checker{Kernel: busy{}}).All(fsm.View{}, new(projections.Tables))
	maps := checks[slices.IndexFunc(checks, func(c Check) bool { return c.Name == "maps" })]
	if text, err := maps.Run(t.Context()); err == nil || !strings.HasPrefix(err.Error(), "map ct4 is 95% full") || strings.Contains(err.Error(), "held") {
		t.Errorf("%q, %v", text, err)
	}
}

// An admin's append is checked like any other change. The client repeats a change until the maps have grown.
func TestAppendsAreCheckedAndChangesWaitForGrowth(t *testing.T) {
	var size atomic.Int64
	size.Store(1)
	k := newKit(t, func(c *Config) {
		c.Fit.Grow = func(projections.Need) { size.Add(1) }
		c.Fit.Room = func() fit.Room {
			return fit.Room{Sizes: map[string]int{"policy": int(size.Load())}, Largest: map[string]int{"policy": 4}}
		}
	})
	k.endpoint(t, "w", "web", "10.1.0.2", 2)
	const ports = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p},
  spec: {podSelector: {}, ingress: [{ports: [{port: 1}, {port: 3}%s]}]}}`
	set := &eventpb.PolicySet{Manifest: fmt.Sprintf(ports, ", {port: 5}, {port: 7}")}
	_, err := k.Log.Append(t.Context(), connect.NewRequest(&varvev1.AppendRequest{
		Events: []*eventpb.Event{{Payload: &eventpb.Event_PolicySet{PolicySet: set}}},
	}))
	codeIs(t, err, connect.CodeFailedPrecondition)
	if _, err := k.apply(t, fmt.Sprintf(ports, "")); err != nil || size.Load() != 3 {
		t.Errorf("with %d rows: %v", size.Load(), err)
	}
}
