package fit

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// product returns a policy that needs n*n rows for the endpoint with a label app.
func product(name, app string, n int) string {
	var cidrs, ports []string
	for i := range n {
		cidrs = append(cidrs, fmt.Sprintf("{ipBlock: {cidr: 20.0.%d.0/24}}", i))
		ports = append(ports, fmt.Sprintf("{port: %d}", 1+2*i))
	}
	return fmt.Sprintf("{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %s}, spec: {podSelector: "+
		"{matchLabels: {app: %s}}, policyTypes: [Egress], egress: [{to: [%s], ports: [%s]}]}}",
		name, app, strings.Join(cidrs, ","), strings.Join(ports, ","))
}

// cluster has the endpoint here on node n1, and there on node n2.
func cluster(t *testing.T, manifests ...string) fsm.View {
	t.Helper()
	state := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	w.Node("n1", testevent.Node("n1"), testevent.Endpoint("n1", "here", 1))
	w.Node("n2", testevent.Node("n2", func(n *eventpb.NodeJoined) { n.Labels = map[string]string{"name": "n2"} }),
		testevent.Endpoint("n2", "there", 2))
	for _, m := range manifests {
		w.Admin(testevent.Policies(t, m)...)
	}
	return state.View()
}

func TestPoliciesAndStatesGetTheSameAnswer(t *testing.T) {
	t.Parallel()
	ports := make([]string, 1001)
	for i := range ports {
		ports[i] = fmt.Sprintf(`{ports: [{port: "%d", protocol: TCP}]}`, 1+2*i)
	}
	forNode2 := "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: p}, " +
		"spec: {nodeSelector: {matchLabels: {name: n2}}, egress: [{toPorts: [" + strings.Join(ports, ",") + "]}]}}"
	for name, c := range map[string]struct {
		has      []string
		adds     string
		prepares bool
		want     error
		prefix   string
	}{
		"it fits":                     {adds: product("p", "here", 10), prepares: true},
		"the map grows later":         {adds: product("p", "here", 20)},
		"the map grows first":         {adds: product("p", "here", 20), prepares: true, want: ErrGrowing},
		"another node's map grows":    {adds: product("p", "there", 20), prepares: true},
		"the largest map is full":     {adds: product("p", "here", 21), prepares: true, want: datapath.ErrMapFull},
		"too large to compute":        {adds: product("p", "here", 40), want: projections.ErrTooLarge, prefix: "egress of default/here:"},
		"another node's map is full":  {adds: product("p", "there", 21), want: datapath.ErrMapFull, prefix: "node n2,"},
		"too large for another node":  {adds: product("p", "there", 40), want: projections.ErrTooLarge, prefix: "node n2,"},
		"another node itself":         {adds: forNode2, want: projections.ErrTooLarge, prefix: "node n2,"},
		"it selects nobody":           {adds: product("p", "nobody", 40)},
		"the endpoint is locked down": {has: []string{product("old", "here", 40)}, adds: product("p", "here", 1)},
	} {
		t.Run(name, func(t *testing.T) {
			var grown projections.Need
			checker := (&Checker{
				Node: "n1", Tables: func() *projections.Tables { return nil }, Grow: func(n projections.Need) { grown = n },
				Room: func() Room {
					return Room{Sizes: map[string]int{"policy": 100}, Largest: map[string]int{"policy": 400}, MaxRows: 1000}
				},
			}).Preparing(c.prepares)
			before, after := cluster(t, c.has...), cluster(t, append(c.has, c.adds)...)
			policies, _, err := policy.Parse("", []byte(c.adds), policy.Options{})
			if err != nil {
				t.Fatal(err)
			}
			for way, err := range map[string]error{"policies": checker.Policies(before, policies), "state": checker.State(before, after)} {
				if !errors.Is(err, c.want) || (err != nil && !strings.HasPrefix(err.Error(), c.prefix)) {
					t.Errorf("%s: %v; want %v", way, err, c.want)
				}
			}
			if (grown["policy"] == 400) != errors.Is(c.want, ErrGrowing) {
				t.Errorf("the maps grow for %v", grown)
			}
		})
	}
}
