package audit

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
)

// distinctFlows are the flows of a record, each once, in little memory.
type distinctFlows struct {
	flows    []flowCount // after compact, sorted by revision
	parties  numbered[flowEnd]
	requests numbered[flows.Request]
	texts    int // bytes in requests
}

// maxPartBytes limits the memory of the flows that are judged together.
const maxPartBytes = 24 << 20

// size estimates the memory that judging the flows needs.
func (d *distinctFlows) size() int {
	const flowBytes, partyBytes, requestBytes = 100, 300, 400
	return len(d.flows)*flowBytes + len(d.parties.all)*partyBytes + len(d.requests.all)*requestBytes + d.texts
}

// flowEnd is an address, with the endpoint that had it.
type flowEnd struct {
	addr     netip.Addr
	name     string
	identity uint32
	moved    bool   // it stands for another pod of its workload, which has addr
	number   uint32 // its index in parties, plus one; only [distinctFlows.ends] sets it
}

// distinct holds the fields of a flow that its verdict depends on.
type distinct struct {
	revision log.Revision
	src, dst uint32 // in parties
	request  uint32 // in requests; the zero Request: a connection
	port     uint16
	protocol uint8
	allowed  bool
	atServer bool // recorded at the ingress
	revoked  bool // packets of a connection that a policy has cut; they may be replies
	steady   bool // no policy has changed between its revisions
	named    bool // the client knew the destination by a DNS name
	spread   flows.Spread
}

type flowCount struct {
	distinct
	events          uint64
	firstNS, lastNS int64
	lastRevision    log.Revision
	// answered and failed are as in [Connection].
	answered, failed bool
	// These are set when the flow is judged at its revision.
	proxied  proxies
	reported bool // it is in a group
	knewName bool // its client had a valid DNS response for the destination
	// onlyOpen says that it is an open connection, and not from the record.
	onlyOpen bool
}

// numbered gives each value a number.
type numbered[T comparable] struct {
	all     []T
	numbers map[T]uint32
}

func (n *numbered[T]) of(value T) uint32 {
	i, ok := n.numbers[value]
	if !ok {
		if n.numbers == nil {
			n.numbers = map[T]uint32{}
		}
		i = uint32(len(n.all))
		n.all, n.numbers[value] = append(n.all, value), i
	}
	return i
}

func (d *distinctFlows) ends(f *flowCount) (src, dst flowEnd) {
	src, dst = d.parties.all[f.src], d.parties.all[f.dst]
	src.number, dst.number = f.src+1, f.dst+1
	return src, dst
}

// compact sorts the flows and adds up equal ones.
func (d *distinctFlows) compact() {
	rest := func(f *flowCount) uint64 {
		n := uint64(f.request)<<32 | uint64(f.port)<<16 | uint64(f.protocol)<<8
		if f.revoked {
			n |= 4
		}
		if f.allowed {
			n |= 2
		}
		if f.atServer {
			n |= 1
		}
		return n
	}
	slices.SortFunc(d.flows, func(x, y flowCount) int {
		if x.revision != y.revision {
			return cmp.Compare(x.revision, y.revision)
		}
		return cmp.Or(cmp.Compare(x.src, y.src), cmp.Compare(x.dst, y.dst), cmp.Compare(rest(&x), rest(&y)))
	})
	out := d.flows[:0]
	for _, f := range d.flows {
		if len(out) == 0 || out[len(out)-1].distinct != f.distinct {
			out = append(out, f)
			continue
		}
		same := &out[len(out)-1]
		same.events, same.firstNS, same.lastNS = same.events+f.events, min(same.firstNS, f.firstNS), max(same.lastNS, f.lastNS)
		same.lastRevision = max(same.lastRevision, f.lastRevision)
		same.answered, same.failed = same.answered || f.answered, same.failed || f.failed
	}
	d.flows = out
}

// gather reads the flow record. It judges all parts but the last.
func (r *replayRun) gather(ctx context.Context, record flows.Recording, fromNS, toNS int64) error {
	if fromNS > int64(dnsLookBack) {
		note := func(f *flows.Flow) error { r.noteDNS(f); return nil }
		if err := record.Read(ctx, fromNS-int64(dnsLookBack), fromNS-1, note, func(flows.Gap) error { return nil }); err != nil {
			return err
		}
	}
	limit := cmp.Or(r.partBytes, maxPartBytes)
	err := record.Read(ctx, fromNS, toNS, func(f *flows.Flow) error {
		otherDrop := f.Verdict == flows.Dropped && !f.Reason.ByPolicy()
		if otherDrop || !f.Src.IsValid() || !f.Dst.IsValid() {
			r.out.Skipped += f.Count
			r.share(ShareKey{}).Events += f.Count
			return nil
		}
		if r.size()+r.dns.added*dnsNameBytes >= limit {
			r.compact()
			if r.size()+r.dns.added*dnsNameBytes >= limit/2 {
				if err := r.judgePart(ctx, f.FirstNS, toNS); err != nil {
					return err
				}
			}
		}
		if r.noteDNS(f); r.connection != nil && f.Request.Protocol != "" {
			return nil
		}
		request := flows.Request{Protocol: f.Request.Protocol, Method: f.Request.Method, Path: f.Request.Path, Host: f.Request.Host}
		if request.Method != "" {
			request.Rule, request.Query = f.Request.Rule, f.Request.Query
		}
		requests := len(r.requests.all)
		r.flows = append(r.flows, flowCount{
			distinct: distinct{
				revision: f.FirstRevision,
				src:      r.parties.of(flowEnd{addr: f.Src, name: f.SrcName, identity: f.SrcIdentity}),
				dst:      r.parties.of(flowEnd{addr: f.Dst, name: f.DstName, identity: f.DstIdentity}),
				request:  r.requests.of(request),
				port:     f.Port,
				protocol: f.Protocol,
				allowed:  f.Verdict == flows.Forwarded || (f.Verdict != flows.Dropped && !r.againstRecord),
				atServer: f.Direction == abi.Ingress,
				revoked:  f.Reason == abi.PolicyRevoked || (f.Untracked && r.againstRecord),
				steady:   f.Context != 0,
				named:    len(f.DstNames) > 0,
				spread:   f.Spread,
			},
			events: f.Count, firstNS: f.FirstNS, lastNS: f.LastNS, lastRevision: max(f.FirstRevision, f.LastRevision),
			answered: f.Replies.Answered.Count > 0, failed: f.Replies.Failed().Count > 0,
		})
		if len(r.requests.all) > requests {
			r.texts += len(request.Method) + len(request.Path) + len(request.Host)
		}
		if len(r.flows)%progressStep == 0 {
			return r.report(ctx, 0, len(r.flows))
		}
		return nil
	}, func(g flows.Gap) error {
		r.out.Gaps = append(r.out.Gaps, g)
		return nil
	})
	if err != nil {
		return err
	}
	r.compact()
	return nil
}

// judgePart judges the flows so far, and forgets them. The next flow was seen at nextNS.
func (r *replayRun) judgePart(ctx context.Context, nextNS, toNS int64) error {
	all := r.flows
	r.unfinished = true
	if err := r.run(ctx, toNS); err != nil {
		return err
	}
	r.unfinished = false
	r.judged += len(all)
	r.distinctFlows = distinctFlows{flows: all[:0]}
	r.lasting, r.now = nil, present{}
	r.real, r.supposed = nil, nil
	r.dns.forget(nextNS - int64(dnsLookBack))
	return nil
}
