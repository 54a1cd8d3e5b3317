package preflight

import (
	"errors"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// stalled is a node that has nothing in force. Its map of policies has this many rows.
type stalled int

func (stalled) Current() *projections.Tables { return nil }
func (s stalled) Capacities() map[string]int { return map[string]int{"policy": int(s)} }

func TestANodeWithoutTablesStillChecks(t *testing.T) {
	const manifest = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p},
  spec: {podSelector: {}, ingress: [{ports: [{port: 1}, {port: 3}, {port: 5}, {port: 7}, {port: 9}]}]}}`
	state := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	w.Node("n1", testevent.Node("n1"))
	w.Node("n1", testevent.Endpoint("n1", "web", 1))
	before := state.View()
	w.Admin(testevent.Policies(t, manifest)[0])
	policies, _, err := policy.Parse("", []byte(manifest), policy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	for size, wantFull := range map[stalled]bool{2: true, 1000: false} {
		c := Checker{Node: "n1", Projector: size, Kernel: size}
		for name, err := range map[string]error{"policies": c.Policies(before, policies), "state": c.State(state.View())} {
			if _, full := errors.AsType[*datapath.FullError](err); full != wantFull || (!full && err != nil) {
				t.Errorf("%s with %d rows: %v", name, size, err)
			}
		}
	}
}
