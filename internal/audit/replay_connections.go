package audit

import (
	"cmp"
	"context"
	"net/netip"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// Connection is a recorded connection, with what the log knows of it at its revision.
type Connection struct {
	Src, Dst                 netip.Addr
	SrcIdentity, DstIdentity uint32 // as recorded
	// SrcLabels and DstLabels are those that the endpoints had; nil: no endpoint, or the log has no state for that time.
	SrcLabels, DstLabels policy.Labels
	Protocol             uint8
	Port                 uint16
	// Allowed is the verdict of the server's ingress if AtServer is set, else of the client's egress.
	Allowed, AtServer bool
	// DstNames are the DNS names by which the client had learned Dst, if that is no endpoint.
	DstNames []string
	// DNSRules are the names for which the proxy let queries pass; nil if the connection did not lead to the DNS proxy.
	DNSRules []string
	// Requests are the requests that a proxy let pass, by [policy.Direction]; nil: everything.
	Requests [2]*policy.L7Rules
	// Count says how often it was seen. FirstNS is 0 for an open connection that the period lacks.
	Count           uint64
	FirstNS, LastNS int64
	// Answered and Failed say that the server has answered some, and has refused or ignored some. A record may know neither.
	Answered, Failed bool
}

// Connections calls fn for the connections in a period of a record, at least once for each kind. For each of the
// DstNames, it also calls fn for the connections to the DNS servers that gave the address, even if they are older.
// Those of q.Open that the period lacks are described by the newest state. It ignores q.Override.
func (a *Auditor) Connections(ctx context.Context, q NodeQuery, fn func(*Connection)) error {
	r := &replayRun{Auditor: a, askProxy: q.Learned, progress: q.Progress, connection: fn, open: q.Open}
	return r.replay(ctx, q.Record, q.FromNS, q.ToNS)
}

// describeOpen passes the open connections that are not among the recorded flows to r.connection.
func (r *replayRun) describeOpen(ctx context.Context, recorded []flowCount, keep *recordFilter, nowNS int64) error {
	open := r.unrecorded(recorded, nowNS)
	if len(open) == 0 {
		return nil
	}
	view, err := r.Past.View(ctx, r.Past.Newest())
	if err != nil {
		return err
	}
	for _, ref := range r.endpoints() {
		keep.addEndpoint(ref)
	}
	r.startAt(view, keep, false)
	for _, f := range open {
		f.revision = view.Revision()
		if err := cmp.Or(ctx.Err(), r.describe(f, true)); err != nil {
			return err
		}
	}
	return nil
}

func (r *replayRun) newConnection(f *flowCount) *Connection {
	src, dst := r.ends(f)
	return &Connection{
		Src:         src.addr,
		Dst:         dst.addr,
		SrcIdentity: src.identity,
		DstIdentity: dst.identity,
		Protocol:    f.protocol,
		Port:        f.port,
		Allowed:     f.allowed,
		AtServer:    f.atServer,
		Count:       f.events,
		FirstNS:     f.firstNS,
		LastNS:      f.lastNS,
		Answered:    f.answered,
		Failed:      f.failed,
	}
}

// describe passes a flow to r.connection. It looks for the names of the destination only if withNames is set.
func (r *replayRun) describe(f *flowCount, withNames bool) error {
	c := r.newConnection(f)
	defer r.connection(c)
	var q verdict.Question
	was, ok, err := r.askReal(f, &q)
	if !ok {
		return err
	}
	if f.onlyOpen { // conntrack has no verdict of a server that never answers
		c.Allowed, c.AtServer = was.outcome() == Allowed, true
		c.FirstNS, c.Answered = 0, true
	}
	src, dst := r.ends(f)
	c.SrcLabels, c.DstLabels = r.real.labelsOf(q.From.Endpoint), r.real.labelsOf(q.To.Endpoint)
	if names := was[policy.Egress].DNSRules; names != nil {
		c.DNSRules = append([]string{}, names.Selectors()...)
	}
	c.Requests = was.requests()
	if c.Requests != [2]*policy.L7Rules{} {
		anything := q
		anything.Request = unreadable
		refusing, _, err := r.real.ask(&anything, src, dst)
		if err != nil {
			return err
		}
		for d, side := range refusing {
			if side.Allowed { // in audit mode
				c.Requests[d] = nil
			}
		}
	}
	mayUseName := q.From.Endpoint != nil && dst.name == ""
	if !withNames || !f.allowed || !mayUseName {
		return nil
	}
	for _, l := range verdict.MergeLearned(verdict.LearnedAt(r.real.view, q.From.Endpoint, dst.addr), q.ExtraLearned) {
		if l.ExpiresNS <= f.firstNS {
			continue
		}
		servers, err := r.taughtBy(r.real, f, l.Name, r.dns.client(src.name).serversFor(l.Name))
		if err != nil {
			return err
		}
		for _, server := range servers {
			c.DstNames = appendOnce(c.DstNames, l.Name)
			query := *f
			query.dst, query.atServer = r.parties.of(server.end), false
			query.protocol, query.port = server.protocol, server.port
			query.events, query.answered, query.failed = 0, true, false
			if err := r.describe(&query, false); err != nil {
				return err
			}
		}
	}
	return nil
}
