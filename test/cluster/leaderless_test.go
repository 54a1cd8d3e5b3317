package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// connect adds an endpoint with a new network namespace on a node.
func (w *testCluster) connect(m *testcluster.Machine, name, app string) *pod {
	w.Helper()
	ns, addr := w.ConnectByAPI(m, name, map[string]string{"app": app})
	return &pod{ns, netip.AddrPortFrom(addr, 80)}
}

// pod is an endpoint with its network namespace.
type pod struct {
	*testns.NS
	web netip.AddrPort // address of its server
}

// Two of three voters are gone. Everything in force must stay in force, also after a restart. New containers
// with known labels must be connected. Users must see what does not work. When there is a quorum again, the
// log must have all events once.
func TestWithoutAQuorum(t *testing.T) {
	w := newTestCluster(t)
	w.Settings = "" // with the default timers, the leader must notice within a second
	w.Start(w.machine("n1"))
	for i := range 3 {
		w.join(fmt.Sprintf("n%d", i+2))
	}
	w.voters(3)
	voter, worker := w.nodes[0], w.nodes[3]
	clients, others := map[*testcluster.Machine]*pod{}, map[*testcluster.Machine]*pod{}
	for _, m := range w.nodes {
		clients[m], others[m] = w.connect(m, "client-"+m.Name, "client"), w.connect(m, "web-"+m.Name, "web")
	}
	w.apply(voter, "web")
	w.equal()
	w.nodes[1].Agent.Kill()
	w.nodes[2].Agent.Kill()

	for _, m := range []*testcluster.Machine{voter, worker} {
		w.withoutAQuorum(m, "first", clients[m], others[m])
		m.Agent.Kill()
		w.Restart(m)
		w.withoutAQuorum(m, "second", clients[m], others[m])
	}
	for _, m := range w.nodes[1:3] {
		w.Restart(m)
	}
	w.Eventually("all endpoints", func(ctx context.Context) error {
		for _, m := range w.nodes {
			r, err := m.Client.Endpoints.List(ctx, connect.NewRequest(&varvev1.ListEndpointsRequest{}))
			if err != nil {
				return err
			}
			if n := len(r.Msg.Endpoints); n != 2*4+4 {
				return fmt.Errorf("%s knows of %d endpoints", m.Name, n)
			}
		}
		return nil
	})
	w.equal()
	w.verified()
	created := map[string]int{}
	stream, err := voter.Client.Log.Read(t.Context(), connect.NewRequest(&varvev1.ReadRequest{Filter: &varvev1.Filter{StreamPrefixes: []string{"endpoint/"}}}))
	w.Must(err)
	defer stream.Close()
	for stream.Receive() {
		if c := stream.Msg().Event.GetEndpointCreated(); c != nil {
			created[c.Ref.Name]++
		}
	}
	for name, n := range created {
		if n != 1 {
			t.Errorf("endpoint %s was created %d times", name, n)
		}
	}
	if len(created) != 12 {
		t.Errorf("created: %v", created)
	}
}

// withoutAQuorum connects a container on a node without a quorum. It checks that policy allows only one of
// two pods to connect to it, and that the node reports what does not work.
func (w *testCluster) withoutAQuorum(m *testcluster.Machine, name string, client, other *pod) {
	w.Helper()
	web := w.connect(m, name+"-"+m.Name, "web")
	echo, err := web.EchoTCP(web.web)
	w.Must(err)
	defer echo.Close()
	if err := client.ExchangeTCP(web.web, patience); err != nil {
		w.Errorf("%s: policy allows it: %v", m.Name, err)
	}
	if err := other.ExchangeTCP(web.web, time.Second); err == nil {
		w.Errorf("%s: policy denies it", m.Name)
	}
	status, err := m.ClusterStatus(w.Context())
	w.Must(err)
	if !slices.ContainsFunc(status.Problems, func(p string) bool { return strings.Contains(p, "nothing can be appended") }) {
		w.Errorf("%s does not say that nothing can be appended: %q", m.Name, status.Problems)
	}
	w.Eventually("a status that says it", func(ctx context.Context) error {
		s, err := m.Status(ctx)
		if err == nil && !slices.ContainsFunc(s.Checks, func(c *varvev1.Check) bool { return !c.Ok && strings.Contains(c.Message, "nothing can be appended") }) {
			err = fmt.Errorf("%v", s.Checks)
		}
		return err
	})
}
