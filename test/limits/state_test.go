package limits

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func labels(n int) map[string]string {
	out := map[string]string{}
	for i := range n {
		out[fmt.Sprint("k", i)] = "v"
	}
	return out
}

func TestContainers(t *testing.T) {
	t.Parallel()
	endpoint := func(c *cluster, change func(*eventpb.EndpointCreated)) error {
		return c.append(eventpb.Role_ROLE_NODE, testevent.Endpoint(node, "full", 4, change))
	}
	for _, c := range []struct {
		name          string
		limit         int
		fill          func(c *cluster, n int) error
		rule, allowed string // an egress rule of the client that needs the last item, and its destination
	}{
		{"labels of an endpoint", 8192, func(c *cluster, n int) error {
			return endpoint(c, func(e *eventpb.EndpointCreated) { e.Labels = labels(n) })
		}, "{toEndpoints: [{matchLabels: {k8191: v}}]}", "full 80"},
		{"labels of a namespace", 8192, func(c *cluster, n int) error { // varve adds its name
			return c.append(eventpb.Role_ROLE_ADMIN, &eventpb.Event{
				Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: "default", Labels: labels(n - 1)}},
			})
		}, "{toEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.k8190: v}}]}", "server 80"},
		{"named ports", 256, func(c *cluster, n int) error {
			return endpoint(c, func(e *eventpb.EndpointCreated) {
				for i := range uint32(n) { //nolint:gosec // it is small
					e.NamedPorts = append(e.NamedPorts, &eventpb.NamedPort{Name: fmt.Sprintf("p%03d", i), Protocol: 6, Port: 1000 + i})
				}
			})
		}, "{toPorts: [{ports: [{port: p255}]}]}", "full 1255"},
		{"local addresses", 16384, func(c *cluster, n int) error {
			return c.append(eventpb.Role_ROLE_NODE, testevent.Node(node, func(joined *eventpb.NodeJoined) {
				for i := range n {
					joined.LocalAddresses = append(joined.LocalAddresses, netip.MustParseAddr(ipv4(i)).AsSlice())
				}
			}))
		}, "{toEntities: [host]}", ipv4(16383) + " 80"},
	} {
		t.Run(c.name, func(t *testing.T) {
			full := atAndPast(t, c.limit, c.fill)
			must(t, full.applyPolicies(egress(c.rule)))
			full.expect("client "+c.allowed, true)
			full.expect("client 192.0.2.1 80", false)
		})
	}
}

func TestIdentities(t *testing.T) {
	t.Parallel()
	full := atAndPast(t, 65280, func(c *cluster, n int) error {
		const other = "other"
		c.Node(other, testevent.Node(other))
		for i := range n - 2 { // the client and the server have one each
			e := testevent.Endpoint(other, fmt.Sprint("e", i), 0, func(e *eventpb.EndpointCreated) {
				e.Addresses, e.Mac = [][]byte{{10, 1, byte(i >> 8), byte(i)}}, []byte{2, 1, 0, 0, byte(i >> 8), byte(i)} //nolint:gosec // the low bytes
			})
			if _, result := c.Try(eventpb.Role_ROLE_NODE, other, e); result.Reason != "" {
				return fmt.Errorf("endpoint %d: %s", i, result.Reason)
			}
		}
		return c.applyPolicies(egress("{toEndpoints: [{matchLabels: {app: e65277}}]}"))
	})
	full.expect("client e65277 80", true)
	full.expect("client e65276 80", false)
}

func TestScopeOfADelegate(t *testing.T) {
	t.Parallel()
	names := func(n int) []string { return strings.Split(numbered(n, "n%d"), ",") }
	must(t, fsm.CheckScope(eventpb.Role_ROLE_DELEGATE, &eventpb.Scope{Namespaces: names(64), Streams: names(64)}))
	for _, scope := range []*eventpb.Scope{{Namespaces: names(65)}, {Streams: names(65)}} {
		if err := fsm.CheckScope(eventpb.Role_ROLE_DELEGATE, scope); err == nil || !strings.Contains(err.Error(), "at most 64") {
			t.Errorf("%d namespaces, %d streams: %v", len(scope.Namespaces), len(scope.Streams), err)
		}
	}
}
