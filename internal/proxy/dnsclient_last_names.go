//go:build linux

package proxy

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// lastNamesTimeout is how long the deletion of an endpoint waits for the proxy and the log.
const lastNamesTimeout = time.Second

// NamesFirst returns facts that append the new DNS names of an endpoint before its deletion. The log gets names a
// moment after the container, and accepts none for an endpoint that is gone.
func (d *Client) NamesFirst(facts endpoint.Facts) endpoint.Facts {
	return namesFirst{facts: facts, names: d.facts, known: d.client.Known}
}

type namesFirst struct {
	facts endpoint.Facts
	names *dnsFacts
	known func(ctx context.Context, endpoint string, addr netip.Addr, name string) ([]verdict.LearnedAddress, error)
}

// Append implements [endpoint.Facts]. It deletes an endpoint also if its names cannot be appended.
func (f namesFirst) Append(ctx context.Context, actor string, e *eventpb.Event) (log.Revision, error) {
	if deleted := e.GetEndpointDeleted(); deleted != nil {
		ref := fsm.EndpointRef{Namespace: deleted.Ref.GetNamespace(), Name: deleted.Ref.GetName()}
		if err := f.appendNames(ctx, ref); err != nil {
			f.names.logger.Warn("the last flows of a deleted endpoint may lack the DNS names of their destinations", "endpoint", ref, "error", err)
		}
	}
	return f.facts.Append(ctx, actor, e)
}

// appendNames appends the changes that wait in the proxy, if the log lacks an open address of an endpoint.
func (f namesFirst) appendNames(ctx context.Context, ref fsm.EndpointRef) error {
	ctx, cancel := context.WithTimeout(ctx, lastNamesTimeout)
	defer cancel()
	learned, err := f.known(ctx, ref.String(), netip.Addr{}, "")
	if err != nil {
		return err
	}
	view, nowNS := f.names.view(), time.Now().UnixNano()
	isMissing := func(l verdict.LearnedAddress) bool {
		n, ok := view.NameOf(ref, l.Name)
		return l.ExpiresNS > nowNS && (!ok || !slices.ContainsFunc(n.Addresses, func(a fsm.NameAddress) bool { return a.Addr == l.Addr }))
	}
	if !slices.ContainsFunc(learned, isMissing) {
		return nil
	}
	// That list may include an earlier endpoint of the same name. The changes tell the incarnations apart.
	changes, err := f.names.proxy.Changes(ctx, 0, 0)
	if err != nil || changes == nil {
		return cmp.Or(err, ctx.Err())
	}
	_, err = f.names.ship(ctx, changes)
	return err
}
