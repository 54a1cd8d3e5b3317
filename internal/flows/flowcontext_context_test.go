package flows

import (
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

type cluster struct {
	testevent.Writer
	*ContextTracker
}

func newCluster(t testing.TB) cluster {
	c := cluster{testevent.Writer{T: t, Cluster: "test", State: fsm.New("test")}, NewContextTracker("one")}
	for _, node := range []string{"one", "two", "three"} {
		c.Node(node, testevent.Node(node))
	}
	c.Node("audits", testevent.Node("audits", func(n *eventpb.NodeJoined) { n.PolicyAuditMode = true }))
	c.Node("one", testevent.Endpoint("one", "db", 10))
	c.Node("two", testevent.Endpoint("two", "web-0", 11, isWeb))
	return c
}

func isWeb(e *eventpb.EndpointCreated) { e.Labels = map[string]string{"app": "web"} }

// call returns what describes a flow from a pod to the database, in the present state.
func (c cluster) call(client string) func() uint32 {
	view := c.State.(*fsm.State).View()
	src, _ := view.Endpoint(fsm.EndpointRef{Namespace: "default", Name: client})
	dst, _ := view.Endpoint(fsm.EndpointRef{Namespace: "default", Name: "db"})
	f := Flow{Key: Key{Src: src.IPv4, Dst: dst.IPv4, Port: 80}}
	return func() uint32 {
		c.Describe(&f, view, src, dst)
		return f.Context
	}
}

func TestContextsDifferOnlyIfAVerdictCan(t *testing.T) {
	t.Parallel()
	const spec = "spec: {endpointSelector: {}, ingress: [{}]}}"
	const cnp = "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p, namespace: "
	for name, x := range map[string]struct {
		node, policy string
		ports        []*eventpb.NamedPort
		same         bool
	}{
		"another node":                  {node: "three", same: true},
		"a policy of another namespace": {node: "two", policy: cnp + "other}, " + spec, same: true},
		"this node":                     {node: "one"},
		"a node in audit mode":          {node: "audits"},
		"a named port":                  {node: "two", ports: []*eventpb.NamedPort{{Name: "http", Protocol: 6, Port: 80}}},
		"a policy of the namespace":     {node: "two", policy: cnp + "default}, " + spec},
		"a policy of the cluster": {
			node: "two", policy: "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: p}, " + spec,
		},
	} {
		c := newCluster(t)
		first := c.call("web-0")
		before := first()
		c.Node(x.node, testevent.Endpoint(x.node, "web-1", 12, isWeb, func(e *eventpb.EndpointCreated) { e.NamedPorts = x.ports }))
		if x.policy != "" {
			c.Admin(testevent.Policies(t, x.policy)...)
		}
		after := c.call("web-1")()
		if (after == before) != x.same {
			t.Errorf("%s: contexts %d and %d", name, before, after)
		}
		if first() == after {
			t.Errorf("%s: a late event has the newest context", name)
		}
	}
}

// Each event pays for its context, and for being counted.
func BenchmarkDescribe(b *testing.B) {
	b.Run("context", func(b *testing.B) {
		describe := newCluster(b).call("web-0")
		for b.Loop() {
			describe()
		}
	})
	b.Run("counting", func(b *testing.B) {
		store, err := Open(Config{Dir: b.TempDir()})
		if err != nil {
			b.Fatal(err)
		}
		for b.Loop() {
			store.Observe(Flow{Key: Key{SrcName: "default/web-0", DstName: "default/db"}, Count: 1}, 0)
		}
	})
}
