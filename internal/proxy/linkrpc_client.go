package proxy

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// changesWait is how long the proxy waits for changes before it answers a call. Then the client calls again.
const changesWait = 10 * time.Second

// LinkClient calls the proxy from another process. Calls fail while no proxy runs, and work again when there is
// one.
type LinkClient struct {
	rpc       varvev1connect.DNSProxyServiceClient
	names     varvev1connect.FQDNServiceClient
	transport *http.Transport
}

var _ link.Proxy = (*LinkClient)(nil)

// NewLinkClient returns a client of the proxy at a unix socket. It does not connect.
func NewLinkClient(socket string) *LinkClient {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	return &LinkClient{
		rpc: varvev1connect.NewDNSProxyServiceClient(&http.Client{Transport: transport}, "http://dns-proxy",
			connect.WithAcceptCompression("gzip", nil, nil)), // on a unix socket, compression costs more than it saves
		names:     varvev1connect.NewFQDNServiceClient(&http.Client{Transport: transport}, "http://dns-proxy"),
		transport: transport,
	}
}

// Close closes unused connections.
func (c *LinkClient) Close() { c.transport.CloseIdleConnections() }

// failure returns the error of a call, with the same sentinel as on the server's side.
func failure(err error) error {
	if connect.CodeOf(err) == connect.CodeFailedPrecondition {
		return fmt.Errorf("DNS proxy: %w", link.ErrOtherNode)
	}
	return fmt.Errorf("DNS proxy: %w", err)
}

// Status implements link.Proxy.
func (c *LinkClient) Status(ctx context.Context) (link.Status, error) {
	r, err := c.rpc.Status(ctx, connect.NewRequest(&varvev1.DNSProxyStatusRequest{}))
	if err != nil {
		return link.Status{}, failure(err)
	}
	m := r.Msg
	s := link.Status{
		Cluster: m.Cluster, Node: m.Node, PID: int(m.Pid), Version: m.Version, Rules: m.RulesRevision, Last: m.Last, Err: m.Error, Lost: m.Lost,
		FollowsMaps: m.FollowsMaps,
	}
	for _, o := range m.Overuses {
		s.Overuses = append(s.Overuses, link.Overuse{
			Namespace: o.Namespace, Name: o.Name, Of: o.Of, Addresses: int(o.Addresses), Limit: int(o.Limit), Refused: o.Refused,
		})
	}
	return s, nil
}

// LoadRules implements link.Proxy.
func (c *LinkClient) LoadRules(ctx context.Context, r *link.Rules) error {
	text, err := json.Marshal(r)
	if err == nil {
		_, err = c.rpc.Load(ctx, connect.NewRequest(&varvev1.DNSProxyLoadRequest{Rules: text}))
	}
	if err != nil {
		return failure(err)
	}
	return nil
}

// Seed implements link.Proxy.
func (c *LinkClient) Seed(ctx context.Context, known []*eventpb.DnsObserved) error {
	m := new(varvev1.DNSProxySeedRequest)
	for _, o := range known {
		b, err := o.MarshalVT()
		if err != nil {
			return fmt.Errorf("DNS proxy: name %s: %w", o.Name, err)
		}
		m.Observed = append(m.Observed, b)
	}
	if _, err := c.rpc.Seed(ctx, connect.NewRequest(m)); err != nil {
		return failure(err)
	}
	return nil
}

// Changes implements link.Proxy.
func (c *LinkClient) Changes(ctx context.Context, after uint64, linger time.Duration) (*link.Changes, error) {
	for {
		r, err := c.rpc.Changes(ctx, connect.NewRequest(&varvev1.DNSProxyChangesRequest{
			After: after, WaitMilliseconds: uint32(changesWait.Milliseconds()), LingerMilliseconds: uint32(linger.Milliseconds()),
		}))
		if err != nil {
			if ctx.Err() != nil {
				return nil, nil
			}
			return nil, failure(err)
		}
		if r.Msg.Last == 0 {
			continue
		}
		out := &link.Changes{Last: r.Msg.Last, Whole: r.Msg.Whole}
		for _, x := range r.Msg.Endpoints {
			names := new(eventpb.DnsNames)
			if err := names.UnmarshalVT(x.Names); err != nil {
				return nil, fmt.Errorf("DNS proxy: changes: %w", err)
			}
			out.Endpoints = append(out.Endpoints, link.Names{DnsNames: names, Whole: x.Whole})
		}
		return out, nil
	}
}

// HandOver implements link.Proxy.
func (c *LinkClient) HandOver(ctx context.Context) error {
	if _, err := c.rpc.HandOver(ctx, connect.NewRequest(&varvev1.DNSProxyHandOverRequest{})); err != nil {
		return failure(err)
	}
	return nil
}

// Learn implements link.Proxy.
func (c *LinkClient) Learn(ctx context.Context, l link.Answer) error {
	m := &varvev1.DNSProxyLearnRequest{Endpoint: l.Endpoint, Name: l.Name, Chain: l.Chain, TtlSeconds: l.TTLSeconds}
	for _, a := range l.Addresses {
		m.Addresses = append(m.Addresses, a.AsSlice())
	}
	if _, err := c.rpc.Learn(ctx, connect.NewRequest(m)); err != nil {
		return failure(err)
	}
	return nil
}

// Known returns what an endpoint ("namespace/name") learned from DNS about a name, or, if name is empty,
// about an address.
func (c *LinkClient) Known(ctx context.Context, endpoint string, addr netip.Addr, name string) ([]verdict.LearnedAddress, error) {
	req := &varvev1.ListNamesRequest{Endpoint: endpoint, Pattern: name}
	if addr.IsValid() {
		req.Address = addr.String()
	}
	r, err := c.names.ListNames(ctx, connect.NewRequest(req))
	if err != nil {
		return nil, failure(err)
	}
	var out []verdict.LearnedAddress
	for _, n := range r.Msg.Names {
		for _, a := range n.Addresses {
			if at, err := netip.ParseAddr(a.Address); err == nil {
				out = append(out, verdict.LearnedAddress{Name: n.Name, Addr: at, Chain: n.Chain, ExpiresNS: a.ExpiresUnixNs})
			}
		}
	}
	return out, nil
}

// Repair implements link.Proxy.
func (c *LinkClient) Repair(ctx context.Context) (int, []link.Difference, error) {
	return c.compare(ctx, &varvev1.DNSProxyRepairRequest{})
}

// Verify implements link.Proxy.
func (c *LinkClient) Verify(ctx context.Context) (int, []link.Difference, error) {
	return c.compare(ctx, &varvev1.DNSProxyRepairRequest{DryRun: true})
}

func (c *LinkClient) compare(ctx context.Context, req *varvev1.DNSProxyRepairRequest) (int, []link.Difference, error) {
	r, err := c.rpc.Repair(ctx, connect.NewRequest(req))
	if err != nil {
		return 0, nil, failure(err)
	}
	var told []link.Difference
	for _, d := range r.Msg.Differences {
		addr, ok := netip.AddrFromSlice(d.Address)
		if !ok {
			return 0, nil, fmt.Errorf("DNS proxy: an address of %d bytes", len(d.Address))
		}
		told = append(told, link.Difference{Endpoint: d.Endpoint, Addr: addr, Have: rowOf(d.Have), Want: rowOf(d.Want)})
	}
	return int(r.Msg.Differed), told, nil
}
