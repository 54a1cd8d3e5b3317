//go:build linux

package proxy

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/policy"
)

// service answers users' calls about known DNS names and the log of questions.
type service struct{ proxy *dns.Proxy }

var _ varvev1connect.FQDNServiceHandler = service{}

// filter has the common filters of the calls.
type filter struct {
	endpoint string // "namespace/name"; empty: all
	every    bool   // all names
	names    policy.FQDNSelector
}

func newFilter(endpoint, pattern string) (filter, error) {
	f := filter{endpoint: endpoint, every: pattern == ""}
	if endpoint != "" && !strings.Contains(endpoint, "/") {
		f.endpoint = "default/" + endpoint
	}
	if pattern == "" {
		return f, nil
	}
	var err error
	if f.names, err = policy.ParseFQDN("", pattern); err != nil {
		return f, connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("pattern: %w", err))
	}
	return f, nil
}

func (f *filter) matches(endpoint, name string) bool {
	return (f.endpoint == "" || f.endpoint == endpoint) && (f.every || f.names.Matches(name))
}

// ListNames implements varvev1connect.FQDNServiceHandler.
func (s service) ListNames(_ context.Context, r *connect.Request[varvev1.ListNamesRequest]) (*connect.Response[varvev1.ListNamesResponse],
	error) {
	f, err := newFilter(r.Msg.GetEndpoint(), r.Msg.GetPattern())
	if err != nil {
		return nil, err
	}
	var filter dns.NameFilter
	filter.Namespace, filter.Endpoint, _ = strings.Cut(f.endpoint, "/")
	if text := r.Msg.GetAddress(); text != "" {
		if filter.Addr, err = netip.ParseAddr(text); err != nil {
			return nil, connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("address: %q; give one such as 203.0.113.7", text))
		}
		filter.Addr = filter.Addr.Unmap()
	}
	out := new(varvev1.ListNamesResponse)
	for _, n := range s.proxy.Names(filter) {
		endpoint := n.Namespace + "/" + n.Endpoint
		if !f.matches(endpoint, n.Name) {
			continue
		}
		k := &varvev1.KnownName{Endpoint: endpoint, Name: n.Name, Chain: n.Chain, Selected: n.Selected}
		for _, a := range n.Addresses {
			k.Addresses = append(k.Addresses, &varvev1.KnownAddress{Address: a.Addr.String(), ExpiresUnixNs: a.ExpiresUnixNS})
		}
		out.Names = append(out.Names, k)
	}
	return connect.NewResponse(out), nil
}

var verdicts = map[string]bool{"": true, "allowed": true, "denied": true, "malformed": true}

// ReadQuestions implements varvev1connect.FQDNServiceHandler.
func (s service) ReadQuestions(ctx context.Context, r *connect.Request[varvev1.ReadQuestionsRequest],
	out *connect.ServerStream[varvev1.Question]) error {
	f, err := newFilter(r.Msg.GetEndpoint(), r.Msg.GetPattern())
	if err != nil {
		return err
	}
	verdict := r.Msg.GetVerdict()
	if !verdicts[verdict] {
		return connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("verdict: %q is not one of allowed, denied, malformed", verdict))
	}
	since := time.Unix(0, r.Msg.GetSinceUnixNs())
	wanted := func(e *dns.Entry) bool {
		return f.matches(e.Endpoint, e.Name) && (verdict == "" || verdict == e.Verdict)
	}
	return stream(ctx, s.proxy.Log(), since, int(r.Msg.GetLast()), r.Msg.GetFollow(), wanted, func(e *dns.Entry) error {
		if e == nil {
			return out.Send(nil)
		}
		return out.Send(question(e))
	})
}

// stream sends the wanted entries of a log: those after since, but only the last ones if last is not 0, and
// new ones if follow is set. It first calls send with nil, to send the header, so that a follower knows that
// the stream is active.
func stream(ctx context.Context, log *dns.Log, since time.Time, last int, follow bool, wanted func(*dns.Entry) bool,
	send func(*dns.Entry) error) error {
	if err := send(nil); err != nil {
		return err
	}
	each := func(e *dns.Entry) error {
		if !wanted(e) {
			return nil
		}
		return send(e)
	}
	var newest []*dns.Entry
	read := each
	if last > 0 {
		read = func(e *dns.Entry) error {
			if wanted(e) {
				newest = append(newest, e)
				if len(newest) >= 2*last {
					newest = append(newest[:0], newest[len(newest)-last:]...)
				}
			}
			return nil
		}
	}
	at, err := log.Read(since, read)
	if err != nil {
		return err
	}
	defer at.Close()
	for _, e := range newest[max(0, len(newest)-last):] {
		if err := send(e); err != nil {
			return err
		}
	}
	if !follow {
		return nil
	}
	return ended(ctx, log.Follow(ctx, at, each))
}

// ended returns nil if the client ended the stream.
func ended(ctx context.Context, err error) error {
	if ctx.Err() != nil || errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func question(e *dns.Entry) *varvev1.Question {
	return &varvev1.Question{
		TimeUnixNs: e.Time.UnixNano(), Endpoint: e.Endpoint, Client: e.Client, Server: e.Server, Protocol: e.Protocol,
		Name: e.Name, Type: uint32(e.Type), Verdict: e.Verdict, Row: e.Row, Rule: e.Rule, Rcode: uint32(e.RCode), Problem: e.Problem,
		Chain: e.Chain, Addresses: e.Addresses, TtlSeconds: e.TTLSeconds, UpstreamNs: e.UpstreamNS, TotalNs: e.TotalNS,
	}
}
