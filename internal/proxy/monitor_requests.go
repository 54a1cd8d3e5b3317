//go:build linux

package proxy

import (
	"cmp"
	"context"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/flows"
	dnsproxy "github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/internal/proxy/l7"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// followRequests publishes each request that the node's proxy handles from now on. Requests from times
// without an agent are only in the proxy's own log.
func (x *MonitorEvents) followRequests(ctx context.Context) {
	dir := filepath.Join(x.cfg.ProxyDir, RequestsDir)
	var lines l7.Reader
	r := requests{MonitorEvents: x}
	for ctx.Err() == nil {
		err := dnsproxy.FollowLog(ctx, dir, func(line []byte) error {
			var e l7.Entry
			if lines.Read(line, &e) == nil { // otherwise the line is incomplete, after a crash
				r.request(&e)
			}
			return nil
		})
		if err == nil {
			return
		}
		x.cfg.Logger.Warn("some requests are missing in the flow record; it continues with new ones", "error", err)
		timing.Sleep(ctx, requestsPause)
	}
}

// requestsPause is the pause before a log of requests that could not be read is opened again.
const requestsPause = 5 * time.Second

// requests publishes the entries of the log of requests. The agent shares the processors with the proxy, so it
// explains a connection only once for each state.
type requests struct {
	*MonitorEvents
	revision  log.Revision        // of the state for which explained is valid
	tables    *projections.Tables // of that state
	explained map[judgedConnection]*flows.ExplainedEvent
	dialled   recentlyDialled
	// The current request. They are fields so that recording it allocates little.
	event flows.ExplainedEvent
	asked flows.ExplainRequest
}

// judgedConnection has the fields of an entry that its explanation depends on.
type judgedConnection struct {
	client, server, verdict string
	direction               abi.Direction
	peer, row               uint64
	dialled                 netip.AddrPort
}

// maxExplained is how many explanations are remembered.
const maxExplained = 4096

// request publishes an entry as an event of its connection.
func (r *requests) request(e *l7.Entry) {
	dialled := r.dialled.find(r.MonitorEvents, e.Client, e.Server, e.Time.Add(time.Duration(e.LatencyNS)))
	c := judgedConnection{e.Client, e.Server, e.Verdict, e.Direction, e.Peer, e.Row, dialled}
	connection := r.explain(c)
	if connection == nil {
		return
	}
	explained := &r.event
	*explained = *r.asOf(e.Time.UnixNano(), connection, c.explain)
	// The record uses the time of the answer, since a stream may have begun hours ago.
	explained.TimeNS = e.Time.UnixNano() + e.LatencyNS
	explained.Request = &r.asked
	r.asked = flows.ExplainRequest{Verdict: e.Verdict, LatencyNS: e.LatencyNS, Request: flows.Request{
		Protocol: e.Protocol, Method: e.Method, Path: e.Path, Host: e.Host, Status: uint16(e.Status), Rule: e.Rule, Problem: e.Problem,
	}}
	if e.HasQuery {
		explained.Request.Query = flows.WithQuery
	} else if e.NoQuery {
		explained.Request.Query = flows.WithoutQuery
	}
	if r.counter.Load() != nil || r.hasListeners() { // they may keep the event
		kept := r.event
		kept.Request = new(r.asked)
		r.dispatch(&kept, holderOf(&kept))
	} else if r.cfg.Recorded != nil && !r.probes.has(explained) {
		if f, ok := explained.Flow(); ok {
			r.record(explained, &f, holderOf(explained))
		}
	}
}

// explain returns the event of a connection, without time and request, or nil if an address is invalid.
func (r *requests) explain(c judgedConnection) *flows.ExplainedEvent {
	view, tables := r.cfg.InForce()
	outdated := view.Revision() != r.revision || tables != r.tables
	if r.explained == nil || outdated || len(r.explained) >= maxExplained {
		r.revision, r.tables, r.explained = view.Revision(), tables, map[judgedConnection]*flows.ExplainedEvent{}
	}
	if known := r.explained[c]; known != nil {
		return known
	}
	r.explained[c] = c.explain(r.explainer, tables)
	return r.explained[c]
}

// explain is an [explainFunc]. It returns nil if an address is invalid.
func (c judgedConnection) explain(with *flows.Explainer, tables *projections.Tables) *flows.ExplainedEvent {
	client, err := netip.ParseAddrPort(c.client)
	server, err2 := netip.ParseAddrPort(c.server)
	if err != nil || err2 != nil {
		return nil
	}
	of := datapath.Event{
		Type:      abi.EventNewFlow,
		Direction: c.direction,
		Protocol:  policy.ProtoTCP,
		Src:       client.Addr(),
		SrcPort:   client.Port(),
		Dst:       server.Addr(),
		DstPort:   server.Port(),
		Row:       c.row,
		Dialled:   c.dialled,
	}
	setVerdict(&of, c.verdict)
	if tables != nil {
		of.SrcPeer, of.DstPeer = cmp.Or(c.peer, tables.PeerOf(of.Src)), tables.PeerOf(of.Dst)
	}
	explained := with.Explain(of)
	explained.Subject = explained.Source.Endpoint
	if c.direction == abi.Ingress {
		explained.Subject = explained.Dest.Endpoint
	}
	return explained
}

// setVerdict sets type and reason of an event from a verdict in one of the proxy's logs.
func setVerdict(of *datapath.Event, verdict string) {
	switch verdict {
	case l7.VerdictDenied:
		of.Type, of.Reason = abi.EventDrop, abi.PolicyDefaultDeny
	case l7.VerdictMalformed:
		of.Type, of.Reason = abi.EventDrop, abi.Malformed
	case l7.VerdictAudited:
		of.Type, of.Reason = abi.EventAudited, abi.PolicyDefaultDeny
	}
}

// holderOf returns the share of the flow record for an event of the proxy: that of the client.
func holderOf(e *flows.ExplainedEvent) int {
	if e.Source.Endpoint == nil {
		return 0
	}
	return -int(e.Source.Endpoint.ID) // negative, to distinguish it from interface numbers
}
