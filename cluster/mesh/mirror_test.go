package mesh

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// fold is a log without nodes: it only computes a state.
type fold struct {
	*fsm.State
	t interface{ Fatal(...any) }
}

func (f fold) apply(role eventpb.Role, node string, e *eventpb.Event) log.Outcome {
	_, r := testevent.Writer{T: f.t, Cluster: f.View().Cluster(), State: f.State}.Try(role, node, e)
	return r.Outcome
}

func (f fold) admin(e *eventpb.Event) log.Outcome { return f.apply(eventpb.Role_ROLE_ADMIN, "", e) }

func (f fold) join(name string, number byte) log.Outcome {
	at := [][]byte{{192, 0, 2, number}}
	return f.apply(eventpb.Role_ROLE_NODE, name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{
		Name: name, Addresses: at, TunnelAddresses: at, EndpointCidrs: []string{fmt.Sprintf("10.8.%d.0/24", number)},
	}}})
}

func (f fold) run(node string, number byte, name string, incarnation uint64, host byte, app string) log.Outcome {
	return f.apply(eventpb.Role_ROLE_NODE, node, testevent.Endpoint(node, name, host, func(e *eventpb.EndpointCreated) {
		e.Ref.Namespace, e.Incarnation, e.Labels["app"], e.Addresses = "shop", incarnation, app, [][]byte{{10, 8, number, host}}
		e.NamedPorts = []*eventpb.NamedPort{{Name: "http", Protocol: 6, Port: 80}}
	}))
}

func (f fold) serve(global string) log.Outcome {
	return f.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "shop", Name: "web"}, Type: eventpb.ServiceType_CLUSTER_IP, Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
		Annotations: map[string]string{"service.cilium.io/global": global}, Selector: map[string]string{"app": "a"}, SelectEndpoints: true,
	}}})
}

// told is what a cluster has received from another one.
type told struct {
	from, to fold
	was      fsm.View
	mirror   *mirror
}

func newTold(t interface{ Fatal(...any) }) *told {
	x := &told{from: fold{fsm.New("default"), t}, to: fold{fsm.New("default"), t}}
	x.to.connectWest()
	return x
}

func (f fold) connectWest() {
	if f.admin(&eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
		Name: "west", OwnName: "default", Authority: []byte{1}, Addresses: []string{"a:1"}, Ranges: []string{"10.8.0.0/16"},
	}}}) != log.OutcomeApplied {
		f.t.Fatal("not connected")
	}
}

// hear sends the newest changes to the listening cluster, and returns them.
func (x *told) hear() (pieces []*eventpb.ClusterChanged) {
	is, ok := x.from.View(), false
	if x.mirror != nil {
		pieces, ok = ExportChanges(x.was, is, nil)
	}
	if !ok {
		pieces, x.mirror = ExportAll(is, nil), newMirror()
	}
	x.was = is
	for _, p := range pieces {
		t, err := x.mirror.apply(p, "default", "west")
		if err != nil {
			x.to.t.Fatal(err)
		}
		if !ok {
			t = x.mirror.everything(x.to.View(), "west")
		}
		x.record(p, t)
	}
	return pieces
}

func (x *told) record(p *eventpb.ClusterChanged, t touched) {
	for _, c := range x.mirror.difference(x.to.View(), "west", t) {
		c.Name, c.Revision, c.Chain = "west", p.Revision, p.Chain
		if x.to.admin(&eventpb.Event{Payload: &eventpb.Event_ClusterChanged{ClusterChanged: c}}) != log.OutcomeApplied {
			x.to.t.Fatal("what the cluster said was not applied")
		}
	}
}

// summary describes a cluster in a View, with the same words for both clusters.
func summary(v fsm.View, cluster string) string {
	var out []string
	prefix := ""
	if cluster != "" {
		prefix = cluster + "/"
	}
	for n := range v.AllNodes() {
		if n.Cluster() == cluster && !n.Left {
			out = append(out, fmt.Sprint("node ", strings.TrimPrefix(n.Name, prefix), n.TunnelAddresses, n.EndpointCIDRs))
		}
	}
	for e := range v.AllEndpoints() {
		if e.Cluster() == cluster {
			i, _ := v.Identity(e.Identity)
			out = append(out, fmt.Sprint("endpoint ", strings.TrimPrefix(e.Ref.String(), prefix), e.IPv4, e.NamedPorts, strings.ReplaceAll(i.Labels.String(), "cluster=west", "cluster=default")))
		}
	}
	for l := range v.BackendLists() {
		if x, ok := v.Service(l.ServiceRef()); l.Cluster() != cluster || cluster == "" && !(ok && x.Shared()) {
			continue
		}
		out = append(out, fmt.Sprint("list ", strings.TrimPrefix(l.Ref.Name, prefix), l.Ports))
		for b := range v.BackendsIn(l.Ref) {
			out = append(out, fmt.Sprint("backend ", b.Addr, b.Ready, strings.TrimPrefix(b.Node, prefix)))
		}
	}
	slices.Sort(out)
	return strings.Join(out, "\n")
}

// Whatever happens in one cluster, and whenever the other one receives it, both finally have the same
// objects.
func TestBothKnowTheSame(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		x := newTold(t)
		small := func(name string, most int) byte { return byte(rapid.IntRange(0, most).Draw(t, name)) }
		for i := range rapid.IntRange(1, 40).Draw(t, "events") {
			number := 1 + small("node", 2)
			node := fmt.Sprint("w", number)
			switch small("event", 9) {
			case 0, 1:
				x.from.join(node, number)
			case 2:
				x.from.admin(&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: node}}})
			case 3, 4, 5:
				x.from.run(node, number, fmt.Sprint("p", small("pod", 3)), uint64(i)+1, 1+small("host", 3), []string{"a", "b"}[small("app", 1)])
			case 6:
				x.from.serve([]string{"true", "false"}[small("global", 1)])
			case 7:
				x.mirror = nil // the connection was lost
			default:
				x.hear()
			}
		}
		x.hear()
		if got, want := summary(x.to.View(), "west"), summary(x.from.View(), ""); got != want {
			t.Fatalf("there is\n%s\nand known is\n%s", want, got)
		}
		if more := x.mirror.difference(x.to.View(), "west", x.mirror.everything(x.to.View(), "west")); len(more) > 0 {
			t.Fatalf("what is known is appended again: %v", more)
		}
		if one, _ := x.to.View().RemoteCluster("west"); len(x.mirror.refused(x.to.View(), one, x.mirror.everything(x.to.View(), "west"))) > 0 {
			t.Fatal("something was refused")
		}
	})
}

// One change sends one object, however many there are.
func TestOneBackendOfMany(t *testing.T) {
	x := newTold(t)
	x.from.join("w1", 1)
	x.from.join("w2", 2)
	for i := range 400 {
		x.from.run(fmt.Sprint("w", 1+i/250), byte(1+i/250), fmt.Sprint("p", i), 1, byte(1+i%250), "a")
	}
	x.from.serve("true")
	x.to.serve("true")
	x.hear()
	if n := len(slices.Collect(x.to.View().Backends())); n != 400 {
		t.Fatalf("%d backends are known, want 400", n)
	}
	x.from.run("w1", 1, "p0", 2, 1, "b")
	pieces := x.hear()
	if len(pieces) != 1 || len(pieces[0].Backends) != 1 || len(pieces[0].Backends[0].Removed) != 1 || len(pieces[0].Endpoints) != 1 {
		t.Errorf("one that is no backend any more is told as %v", pieces)
	}
}

// If a cluster reports objects with addresses of others, it is named, and they are ignored.
func TestNonsenseIsNamed(t *testing.T) {
	x := newTold(t)
	x.from.join("w1", 1)
	x.from.run("w1", 1, "p", 1, 5, "a")
	x.hear()
	bad := &eventpb.ClusterChanged{
		Revision: 9, Chain: make([]byte, 32),
		Nodes:      []*eventpb.RemoteNode{{Name: "all", TunnelAddresses: [][]byte{{192, 0, 2, 9}}, EndpointCidrs: []string{"0.0.0.0/0"}}},
		Identities: []*eventpb.LabelSet{{Labels: []string{"k8s:app=a"}}},
		Endpoints:  []*eventpb.RemoteEndpoint{{Ref: &eventpb.EndpointRef{Namespace: "shop", Name: "thief"}, Node: "w1", Addresses: [][]byte{{8, 8, 8, 8}}}},
	}
	touched, err := x.mirror.apply(bad, "default", "west")
	if err != nil {
		t.Fatal(err)
	}
	x.record(bad, touched)
	one, _ := x.to.View().RemoteCluster("west")
	refused := strings.Join(x.mirror.refused(x.to.View(), one, touched), "\n")
	if !strings.Contains(refused, `node "all"`) || !strings.Contains(refused, `"shop/thief"`) {
		t.Errorf("refused is\n%s", refused)
	}
	if e, ok := x.to.View().Endpoint(fsm.EndpointRef{Namespace: "west/shop", Name: "p"}); !ok || e.IPv4 != netip.MustParseAddr("10.8.1.5") {
		t.Error("what was right before is gone")
	}
}

// Not even the names of objects in a hidden namespace may reach the other cluster.
func TestHiddenNamespace(t *testing.T) {
	f, to := fold{fsm.New("default"), t}, &fsm.Cluster{Name: "west", Namespaces: []string{"other"}}
	f.join("n1", 1)
	was := f.View()
	check := func(after string, outcome log.Outcome) {
		t.Helper()
		changes, ok := ExportChanges(was, f.View(), to)
		if was = f.View(); !ok || outcome != log.OutcomeApplied {
			t.Fatalf("%s: %v, %t", after, outcome, ok)
		}
		if text := fmt.Sprint(changes, ExportAll(was, to)); strings.Contains(text, "shop") {
			t.Errorf("after %s: %s", after, text)
		}
	}
	check("a new endpoint", f.run("n1", 1, "secret", 1, 5, "a"))
	check("a global service", f.serve("true"))
	check("a new address", f.run("n1", 1, "secret", 2, 6, "a"))
	check("a local service", f.serve("false"))
}
