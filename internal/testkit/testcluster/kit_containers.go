package testcluster

import (
	"net/netip"
	"path"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// Container is a network namespace that a node has connected.
type Container struct {
	*testns.NS

	IPv4, IPv6 netip.Addr
}

// Addrs returns the IPv4 and the IPv6 address.
func (c *Container) Addrs() []netip.Addr { return []netip.Addr{c.IPv4, c.IPv6} }

// Connect makes a container with the label app, and connects it with `varve endpoint add`. ref is NAME or
// NAMESPACE/NAME.
func (k *Kit) Connect(m *Machine, ref, app string, flags ...string) *Container {
	k.Helper()
	ns := k.NewNS(path.Base(ref))
	k.Varve(m, append([]string{"endpoint", "add", ref, "--netns", ns.Path(), "--labels", "app=" + app}, flags...)...)
	var got struct{ Endpoint Container }
	k.VarveJSON(m, &got, "endpoint", "get", ref)
	got.Endpoint.NS = ns
	return &got.Endpoint
}

// ConnectByAPI makes a container, and connects it with one call of the API. It returns the IPv4 address, too.
func (k *Kit) ConnectByAPI(m *Machine, name string, labels map[string]string) (*testns.NS, netip.Addr) {
	k.Helper()
	ns := k.NewNS(name)
	request := &varvev1.AddEndpointRequest{Name: name, Labels: labels, Netns: ns.Path()}
	added, err := m.Client.Endpoints.Add(k.Context(), connect.NewRequest(request))
	k.Must(err)
	return ns, netip.MustParseAddr(added.Msg.GetEndpoint().GetIpv4())
}
