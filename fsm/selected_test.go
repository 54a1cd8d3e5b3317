package fsm

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/internal/x/selector"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// drawBackendEvent draws an event that may change backends. It has so few names, labels and
// addresses that most events concern the same service.
func drawBackendEvent(t *rapid.T, v View) *eventpb.Event {
	pick := func(name string, from ...string) string { return rapid.SampledFrom(from).Draw(t, name) }
	one := func(name string, in int) bool { return rapid.IntRange(1, in).Draw(t, name) == in }
	node, name, service := pick("node", "n1", "n2", "n3"), pick("name", "a", "b", "c", "d"), pick("service", "s0", "s1")
	app, address := labels("app", pick("app", "web", "web", "db")), pick("address", "10.1.0.1", "10.1.0.2")
	var ports []*eventpb.NamedPort
	if !one("no port", 3) {
		ports = []*eventpb.NamedPort{{Name: "http", Protocol: 6, Port: uint32(rapid.IntRange(80, 81).Draw(t, "port"))}}
	}
	incarnation, owner := uint64(0), node
	if e, ok := v.Endpoint(EndpointRef{"default", name}); ok {
		incarnation, owner = e.Incarnation, e.Node
	}
	switch pick("event", "create", "create", "create", "update", "update", "delete",
		"workload", "service", "service", "check", "check", "list", "node", "other") {
	case "create":
		return create(node, pick("namespace", "default", "default", "default", "other"),
			name, incarnation+1, address, app, with(func(c *eventpb.EndpointCreated) {
				c.Adopted, c.NamedPorts, c.WorkloadUid = !one("routed", 3), ports, pick("uid", "", "u1")
				if one("IPv6", 3) {
					c.Addresses = append(c.Addresses, ip(pick("address6", "fd00::1", "fd00::2")))
				}
			}))
	case "update":
		e := update(owner, "default", name, incarnation, app)
		e.GetEndpointUpdated().NamedPorts, e.GetEndpointUpdated().NoInterface = ports, one("no interface", 3)
		return e
	case "delete":
		return deleteEndpoint(owner, "default", name, incarnation)
	case "workload":
		e := setWorkload("default", name, pick("uid", "u1", "u1", "u2"), app)
		e.GetWorkloadSet().NamedPorts, e.GetWorkloadSet().Node = ports, node
		return e
	case "service":
		if one("delete", 6) {
			return deleteService(service)
		}
		return plainService(service, func(set *eventpb.ServiceSet) {
			set.SelectEndpoints, set.Selector, set.PublishNotReady = !one("no selector", 6), app, one("publish", 8)
			set.Ports[0].TargetName = pick("target", "", "http")
			if one("UDP", 8) {
				set.Ports[0].Protocol = 17
			}
			if one("zones", 2) {
				set.TrafficDistribution = eventpb.TrafficDistribution_PREFER_SAME_ZONE
			}
			if !one("no check", 6) {
				set.HealthCheck = &eventpb.HealthCheck{}
			}
		})
	case "check":
		e := checked(node, service, []string{address}, nil)
		e.GetBackendsChecked().InPlace = true
		return e
	case "list":
		e := setBackends("l-"+service, service, true, backendAt(address))
		e.GetBackendsChanged().Ports.Ports[0].Name = pick("port name", "", "", "other")
		return e
	case "node":
		if one("leaves", 5) {
			return leave(node)
		}
		e := join(node, nil)
		e.GetNodeJoined().Zone = pick("zone", "", "east", "west")
		return e
	default:
		return drawEvent(t, v)
	}
}

// selection is what a user expects of a selected backend.
type selection struct {
	Name, Zone string
	Nodes      []string // where it runs
	Ready      bool
	Ports      []BackendPort
	ForZones   []string
}

// selectFromScratch defines the backends of a service with a selector, from all endpoints.
func selectFromScratch(v View, x *Service) map[netip.Addr]selection {
	want := map[netip.Addr]selection{}
	// Of several endpoints at one address, one with an interface counts first, then one that all nodes reach.
	for _, pass := range [][2]bool{{false, false}, {false, true}, {true, false}, {true, true}} {
		for e := range v.Endpoints() {
			if e.Ref.Namespace != x.Ref.Namespace || !selector.HasAll(e.Labels, x.Set.Selector) || pass != [2]bool{e.NoInterface, e.Private()} {
				continue
			}
			for _, a := range e.addresses() {
				b, taken := want[a]
				if !taken {
					node, _ := v.Node(e.Node)
					b = selection{Name: e.Ref.Name, Zone: node.Zone, Nodes: []string{e.Node}, Ready: !e.NoInterface, Ports: targetPorts(x.Set, e)}
					d := x.Set.TrafficDistribution
					if b.Zone != "" && (d == eventpb.TrafficDistribution_PREFER_SAME_ZONE || d == eventpb.TrafficDistribution_PREFER_SAME_NODE) {
						b.ForZones = []string{b.Zone}
					}
				}
				first, _ := v.Endpoint(EndpointRef{x.Ref.Namespace, b.Name})
				isOtherCopy := first.Private() && !e.NoInterface && !slices.Contains(b.Nodes, e.Node)
				if isOtherCopy && slices.Equal(b.Ports, targetPorts(x.Set, e)) {
					b.Nodes = slices.Sorted(slices.Values(append(b.Nodes, e.Node)))
				}
				want[a] = b
			}
		}
	}
	return want
}

// wrongBackends returns how the backends of a state differ from their definition.
func wrongBackends(v View) error {
	for x := range v.Services() {
		got, want := map[netip.Addr]selection{}, map[netip.Addr]selection{}
		for l, b := range v.BackendsOf(x.Ref) {
			if l.Ref.Selected() {
				nodes := slices.Sorted(slices.Values(append([]string{b.Node}, b.AlsoOn...)))
				got[b.Addr] = selection{b.Name, b.Zone, nodes, b.Ready, l.PortsOf(b), b.ForZones}
			}
		}
		if x.selects() {
			want = selectFromScratch(v, x)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			return fmt.Errorf("service %s (-want +got):\n%s", x.Ref, diff)
		}
	}
	for l := range v.BackendLists() {
		x, exists := v.Service(l.ServiceRef())
		ready := 0
		for b := range v.BackendsIn(l.Ref) {
			if b.FailedBy != "" && (!exists || x.CheckPort(l, b) == 0) {
				return fmt.Errorf("backend %s of %s has failed, but nobody checks it", b.Addr, l.Ref)
			}
			if b.Usable() {
				ready++
			}
		}
		if ready != l.Ready {
			return fmt.Errorf("list %s counts %d ready backends, but has %d", l.Ref, l.Ready, ready)
		}
	}
	return nil
}

// From the switch on, whatever came before it, each service has the backends of the definition.
func TestBackendsAgainstTheirDefinition(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := New(testCluster)
		apply := func(e *eventpb.Event) {
			b, err := log.Marshal(e)
			if err == nil {
				_, _, err = s.Apply(b)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, node := range []string{"n1", "n2", "n3"} {
			apply(join(node, nil))
		}
		for range rapid.IntRange(0, 60).Draw(t, "events before") {
			apply(drawBackendEvent(t, s.View()))
		}
		apply(enableCorrections(Corrections()...))
		for range 80 {
			if err := wrongBackends(s.View()); err != nil {
				t.Fatalf("revision %d: %v", s.revision, err)
			}
			apply(drawBackendEvent(t, s.View()))
		}
	})
}
