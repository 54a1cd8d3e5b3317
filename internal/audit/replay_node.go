package audit

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// NodeReplay is one node's part of a replay of the whole cluster.
type NodeReplay struct {
	Shares []Share
	// Skipped counts packets that were dropped for other reasons than policy.
	Skipped uint64
	// Unexplained counts events whose verdict does not follow from the policies in force at
	// that time, for example packets that were on their way while a policy changed. They
	// are not compared.
	Unexplained uint64
	// TooOld counts events from a time whose state is no longer kept.
	TooOld uint64
	Gaps   []flows.Gap // of the record, sorted by time
}

// ShareKey names the connections from one node to another or to the same, as one end has recorded them. The other end
// has usually recorded them too. So of two shares that differ only in AtServer, only the larger one may be counted.
type ShareKey struct {
	ClientNode, ServerNode string // "": on no node, or not known
	AtServer               bool   // recorded at the ingress of the servers, not at the egress of the clients
}

// Share is the result for the flows of one [ShareKey].
type Share struct {
	ShareKey
	Flows, Events uint64        // the distinct flows, and how often they were seen
	Groups        []ReplayGroup // the most events first
	// Undecided are the flows for which the record lacks something that the other policies would look at.
	Undecided []ReplayGroup
}

// NodeQuery asks for a replay of one node's flow record.
type NodeQuery struct {
	Record       flows.Recording
	FromNS, ToNS int64
	Override     PolicyOverride
	// Node is the node whose record it is. Alone says that nobody replays the records of the other nodes.
	Node  string
	Alone bool
	// Learned, if set, asks the node's DNS proxy for the names of an address. The log may not have the newest ones yet.
	Learned func(fsm.EndpointRef, netip.Addr) []verdict.LearnedAddress
	// Open are the connections that are open on the node now, with addresses, names, port and Direction. Those that the
	// period does not have are judged in the newest state. They count only if the Override would cut them. An unspecified
	// Src means that the client's address is not known.
	Open []flows.Key
	// Sockets are connections of the node itself, as in Open. They count if its policy would deny them, even if it does already.
	Sockets []flows.Key
	// OnlyChange judges the flows that are older than today's policies only in the newest state. The result then has
	// nothing that earlier changes have already done to them.
	OnlyChange bool
	// Now judges all flows only in the newest state. The result then has what applying the Override would do.
	Now bool
	// AgainstRecord ignores Override, and reports the connections whose recorded verdict the policies do not give. It skips
	// those that have still got the earlier verdict within [recorded.CNIDelay] after a change.
	AgainstRecord bool
	// CNI is set for a recorder. A flow is undecided if only a denial that the CNI may not enforce would cut it.
	CNI *recorded.CNIProfile
	// Progress, if set, is told now and then how many distinct flows were judged, of those that were found so far.
	Progress func(judged, found int)
}

// maxGroups limits the groups of one node. A scan makes one for each port.
const maxGroups = 100_000

// progressStep is the number of flows between two reports of progress.
const progressStep = 1 << 13

// ReplayNode judges the flows of a node's record as if a [PolicyOverride] had held all the time. A connection is allowed
// if both the client's egress and the server's ingress allow it, on whichever nodes they are. Each flow is judged at
// the revision that was in force on the recording node when the flow was first seen. Flows that this leaves
// unchanged, and the node's health checks, are also reported if the override would deny them in the newest state. The
// Reason of their groups begins with "if applied now".
func (a *Auditor) ReplayNode(ctx context.Context, q NodeQuery) (*NodeReplay, error) {
	r := &replayRun{
		Auditor:    a,
		node:       q.Node,
		alone:      q.Alone,
		askProxy:   q.Learned,
		override:   q.Override,
		progress:   q.Progress,
		open:       q.Open,
		sockets:    q.Sockets,
		onlyChange: q.OnlyChange,
		onlyNow:    q.Now || q.Override.changesState(),
	}
	cni, err := a.coverageOf(ctx, q.CNI)
	if err != nil {
		return nil, err
	}
	r.againstRecord, r.cni = q.AgainstRecord, cni
	if err := r.replay(ctx, q.Record, q.FromNS, q.ToNS); err != nil {
		return nil, err
	}
	out := r.out
	return &out, nil
}

// replay fills r.out.
func (r *replayRun) replay(ctx context.Context, record flows.Recording, fromNS, toNS int64) error {
	r.shares, r.groups = map[ShareKey]*Share{}, map[groupKey]*ReplayGroup{}
	for _, p := range r.override.Set {
		r.changed = append(r.changed, p.Ref)
	}
	r.changed = append(r.changed, r.override.Delete...)
	r.dns = newDNSRecord(r.override)
	if err := r.gather(ctx, record, fromNS, toNS); err != nil {
		return err
	}
	if err := r.run(ctx, toNS); err != nil {
		return err
	}
	r.checkGaps()
	for key, g := range r.groups {
		if s := r.share(key.share); g.Missing == nil {
			s.Groups = append(s.Groups, *g)
		} else {
			s.Undecided = append(s.Undecided, *g)
		}
	}
	mostEventsFirst := func(x, y ReplayGroup) int {
		return cmp.Or(cmp.Compare(y.Events, x.Events), cmp.Compare(x.From, y.From), cmp.Compare(x.To, y.To), cmp.Compare(x.Port, y.Port),
			cmp.Compare(x.Reason, y.Reason), slices.Compare(x.Missing, y.Missing),
			cmp.Compare(x.Protocol, y.Protocol), cmp.Compare(x.Was, y.Was), cmp.Compare(x.Is, y.Is))
	}
	for s := range maps.Values(r.shares) {
		slices.SortFunc(s.Groups, mostEventsFirst)
		slices.SortFunc(s.Undecided, mostEventsFirst)
		r.out.Shares = append(r.out.Shares, *s)
	}
	slices.SortFunc(r.out.Shares, func(x, y Share) int {
		order := cmp.Or(cmp.Compare(x.ClientNode, y.ClientNode), cmp.Compare(x.ServerNode, y.ServerNode))
		if order != 0 || x.AtServer == y.AtServer {
			return order
		}
		if x.AtServer {
			return 1
		}
		return -1
	})
	return nil
}

func (r *replayRun) report(ctx context.Context, judged, found int) error {
	if r.progress != nil {
		r.progress(r.judged+judged, r.judged+found)
	}
	return ctx.Err()
}

func (r *replayRun) share(key ShareKey) *Share {
	s := r.shares[key]
	if s == nil {
		s = &Share{ShareKey: key}
		r.shares[key] = s
	}
	return s
}

func (r *replayRun) count(key ShareKey, f *flowCount) {
	s := r.share(key)
	s.Flows, s.Events = s.Flows+1, s.Events+f.events
}

// sides are the verdicts of both directions, indexed by [policy.Direction]. A nil one does not count.
type sides [2]*verdict.Side

func (s sides) outcome() Outcome {
	if slices.ContainsFunc(s[:], func(x *verdict.Side) bool { return x != nil && !x.Allowed }) {
		return Denied
	}
	return Allowed
}

// reason names what denies, or else the rules that allow.
func (s sides) reason() string {
	var reasons []string
	for d, side := range s {
		switch {
		case side == nil:
		case !side.Allowed:
			return policy.Direction(d).String() + ": " + reasonText(*side)
		case side.Reason == verdict.ByRule:
			reasons = append(reasons, policy.Direction(d).String()+": "+reasonText(*side))
		}
	}
	return strings.Join(reasons, "; ")
}

// named returns the rules and policies that reason names.
func (s sides) named() (names []string) {
	for _, side := range s {
		if side == nil || (side.Allowed && side.Reason != verdict.ByRule) {
			continue
		}
		own := finding.Strings(side.Rules...)
		for _, i := range side.Isolated {
			own = append(own, i.Policy.String())
		}
		if !side.Allowed {
			return own
		}
		names = append(names, own...)
	}
	return names
}

// ask returns the verdicts of a state on a flow, and sets the parties of q. It is false if they did not exist.
func (w *replayState) ask(q *verdict.Question, src, dst flowEnd) (s sides, ok bool, err error) {
	w.refresh()
	if d := w.detour; d != nil && d.from == netip.AddrPortFrom(dst.addr, q.Port) {
		dst = d.to
		defer func(port uint16) { q.Port = port }(q.Port)
		q.Port = d.port
	}
	if !cmp.Or(w.base, w).setParties(q, src, dst) {
		return s, false, nil
	}
	for d := range s {
		verdicts := w.verdicts
		if w.asBase[d] && !policy.IsPortless(q.Protocol) { // a policy closes these in both directions
			verdicts = w.base.verdicts
		}
		s[d], err = verdicts.Side(policy.Direction(d), q)
		if errors.Is(err, verdict.ErrFamily) {
			return s, false, nil
		} else if err != nil {
			return s, false, err
		}
	}
	return s, true, nil
}

// setParties sets the parties of a question. It is false if they did not exist.
func (w *replayState) setParties(q *verdict.Question, src, dst flowEnd) bool {
	for i, end := range [2]flowEnd{src, dst} {
		if last := &w.last[i]; last.end != end {
			last.end = end
			last.party, last.ok = w.party(end)
			if i == 0 && end.name == "" {
				last.party, last.ok = w.sender(end)
			}
		}
	}
	q.From, q.To = w.last[0].party, w.last[1].party
	return w.last[0].ok && w.last[1].ok
}

// nodeOf returns the node that enforces the policies of a party; "" if there is none.
func (w *replayState) nodeOf(p verdict.Party) string {
	if p.Endpoint != nil {
		return p.Endpoint.Node
	}
	return w.verdicts.NodeAt(p.Addr)
}

// explained reports whether the real verdicts agree with the record. It removes the directions that must not count.
func (r *replayRun) explained(f *flowCount, q *verdict.Question, was *sides) bool {
	switch {
	case r.real.present:
		return (was.outcome() == Allowed) == f.allowed
	case f.atServer:
		// The packet has arrived. If the client's egress should have dropped it, then the client's node had another
		// revision, or has only forwarded the packet. Only that node's record can tell.
		if !was[policy.Egress].Allowed {
			was[policy.Egress] = nil
		}
		return was[policy.Ingress].Allowed == f.allowed
	case f.allowed:
		return was[policy.Egress].Allowed // the server's ingress may still have dropped it
	}
	return was.outcome() == Denied
}

// judge compares the real verdict on a flow with the one under the PolicyOverride.
func (r *replayRun) judge(ctx context.Context, f *flowCount) error {
	if r.connection != nil {
		return r.describe(f, true)
	}
	var q verdict.Question
	was, ok, err := r.askReal(f, &q)
	if err != nil {
		return err
	}
	if !ok {
		r.out.Unexplained += f.events
		r.withoutState(f)
		return nil
	}
	if r.againstRecord {
		return r.compareWithRecord(ctx, f, &q, was)
	}
	r.remember(f, &q, was)
	if r.now.supersedes(f) {
		r.count(r.shareOf(f, &q), f)
		return nil
	}
	found, err := r.compare(f, &q, was)
	if err == nil {
		err = r.doubtRow(f, &q, &found, r.evaluate)
	}
	if err != nil {
		return err
	}
	r.count(r.shareOf(f, &q), f)
	// A reply in a connection that a policy has cut looks like a connection the other way, which nobody has opened.
	if found.unexplained && !f.revoked {
		r.out.Unexplained += f.events
	}
	switch {
	case found.differs():
		r.addFinding(f, &q, &found, "")
	case f.lastRevision > f.revision && !found.unexplained && !f.steady:
		r.lasting = append(r.lasting, f)
	}
	return nil
}

// compareWithRecord reports a connection whose recorded verdict differs from that of the real policies.
func (r *replayRun) compareWithRecord(ctx context.Context, f *flowCount, q *verdict.Question, real sides) (err error) {
	found := flowResult{was: f.outcome(), is: real.outcome(), by: real}
	skips := r.requests.all[f.request].Protocol != "" || f.revoked
	if !skips && found.differs() {
		skips, err = r.isDelayed(ctx, f)
	}
	if skips || err != nil {
		r.out.Skipped += f.events
		r.share(ShareKey{}).Events += f.events
		return err
	}
	r.count(r.shareOf(f, q), f)
	if !found.differs() {
		return nil
	}
	if egress := real[policy.Egress]; egress.ByName && !egress.Allowed {
		found.undecided(missingDNSResponses)
	}
	r.addFinding(f, q, &found, "")
	return nil
}

// evaluate compares the verdicts of both states on a flow.
func (r *replayRun) evaluate(f *flowCount) (*verdict.Question, flowResult, error) {
	q := new(verdict.Question)
	was, ok, err := r.askReal(f, q)
	if !ok {
		return q, flowResult{unexplained: true}, err
	}
	found, err := r.compare(f, q, was)
	return q, found, err
}

// judgeLasting judges the flows again that were also seen after a policy changed at a revision. The record has only
// their first and last time, so it is not known how many of their connections came after the change.
func (r *replayRun) judgeLasting(at log.Revision) error {
	kept := r.lasting[:0]
	for _, f := range r.lasting {
		if f.lastRevision < at {
			continue
		}
		q, found, err := r.evaluate(f)
		if err != nil {
			return err
		}
		if !found.differs() || found.unexplained {
			kept = append(kept, f)
			continue
		}
		found.undecided(append(found.missing, missingTimes)...)
		r.addFinding(f, q, &found, "")
	}
	r.lasting = kept
	return nil
}

func (r *replayRun) shareOf(f *flowCount, q *verdict.Question) ShareKey {
	if r.node == recorded.Node { // a recorder has each connection once
		return ShareKey{}
	}
	nodes := [2]string{r.real.nodeOf(q.From), r.real.nodeOf(q.To)}
	for d, node := range nodes {
		if r.joinedPods(f)&variesAt[d] != 0 && node != r.node {
			nodes[d] = SeveralNodes
		}
	}
	return ShareKey{nodes[0], nodes[1], f.atServer}
}

func (r *replayRun) addFinding(f *flowCount, q *verdict.Question, found *flowResult, prefix string) {
	r.doubtEnforcement(f, q, found)
	key := groupKey{share: r.shareOf(f, q), from: r.real.workload(q.From), to: r.real.workload(q.To), reason: prefix + found.by.reason()}
	src, dst := r.ends(f)
	if f.spread.Varies&flows.VariesSrc != 0 && key.from == src.name { // no label names its workload
		key.from = workload.NameOf(src.name)
	}
	if f.spread.Varies&flows.VariesDst != 0 && key.to == dst.name {
		key.to = workload.NameOf(dst.name)
	}
	r.addToGroup(key, f, found)
}

// withoutState counts a flow as undecided whose parties the log does not have.
func (r *replayRun) withoutState(f *flowCount) {
	r.count(ShareKey{}, f)
	src, dst := r.ends(f)
	found := flowResult{was: f.outcome()}
	found.undecided(missingState)
	r.addToGroup(groupKey{from: cmp.Or(workload.NameOf(src.name), "world"), to: cmp.Or(workload.NameOf(dst.name), "world")}, f, &found)
}

// addUnknownFlows adds an undecided group for flows of the node that are not in its record.
func (r *replayRun) addUnknownFlows(missing, reason string) *ReplayGroup {
	key := groupKey{missing: missing, reason: reason}
	if r.groups[key] == nil {
		r.groups[key] = &ReplayGroup{
			From:    "any",
			To:      strings.TrimSpace("node " + r.node),
			Was:     Allowed,
			Is:      Denied,
			Reason:  reason,
			Samples: []string{"any connection"},
			Missing: []string{missing},
		}
	}
	return r.groups[key]
}

// checkGaps adds an undecided group for events that the record has counted, but not kept.
func (r *replayRun) checkGaps() {
	for _, gap := range r.out.Gaps {
		if lost := gap.Lost + gap.Overflowed; lost > 0 || gap.Damaged != "" {
			g := r.addUnknownFlows(missingEvents, "")
			g.To, g.Events, g.FirstNS, g.LastNS = "any", g.Events+lost, cmp.Or(g.FirstNS, gap.FromNS), gap.ToNS
		}
	}
}

// checkNodeTraffic adds an undecided group if only the other policies judge the node's own connections. A node records
// those only while a policy selects it.
func (r *replayRun) checkNodeTraffic() {
	forNodes := func(p *policy.Policy) bool {
		return slices.ContainsFunc(p.Specs, func(s policy.Spec) bool { return s.Nodes })
	}
	mayRelabel := len(r.override.Objects) > 0 // then an unchanged policy may select the node
	if !mayRelabel && !slices.ContainsFunc(r.override.Set, forNodes) {
		return
	}
	r.real.refresh()
	r.supposed.refresh()
	n, ok := r.real.view.Node(r.node)
	if !ok || n.Left || n.AuditMode {
		return
	}
	_, _, recorded := projections.HostOf(r.real.view, n)
	_, id, judged := projections.HostOf(r.supposed.view, n)
	if recorded || !judged {
		return
	}
	mayDeny := func(s policy.Spec) bool {
		if !s.Selects(id.Labels) || s.Audit {
			return false
		}
		return s.DefaultDeny != [2]bool{} || slices.ContainsFunc(s.Rules, func(x policy.Rule) bool { return x.Section.Denies() })
	}
	for p := range r.supposed.view.Policies() {
		if slices.ContainsFunc(p.Policy.Specs, mayDeny) {
			r.addUnknownFlows(missingNodeTraffic, p.Policy.Ref.String())
		}
	}
}

func (r *replayRun) addToGroup(key groupKey, f *flowCount, found *flowResult) {
	src, dst := r.ends(f)
	key.protocol, key.port, key.was, key.is, key.missing = f.protocol, f.port, found.was, found.is, strings.Join(found.missing, ",")
	if f.spread.Varies&flows.VariesPort != 0 {
		key.port, key.lastPort = f.spread.FirstPort, f.spread.LastPort
	}
	g, ok := r.groups[key]
	if !ok && len(r.groups) >= maxGroups {
		f.reported = true
		r.addUnknownFlows(missingRoom, "").Events += f.events
		return
	}
	if !ok {
		g = &ReplayGroup{
			From:     key.from,
			To:       key.to,
			Protocol: f.protocol,
			Port:     key.port,
			LastPort: key.lastPort,
			Was:      key.was,
			Is:       key.is,
			Reason:   key.reason,
			FirstNS:  f.firstNS,
		}
		g.Rules, g.Service = found.by.named(), key.service
		g.First = flows.Key{Src: src.addr, Dst: dst.addr, SrcName: src.name, DstName: dst.name, Protocol: f.protocol, Port: f.port}
		for _, missing := range found.missing {
			g.Missing = appendOnce(g.Missing, missing)
		}
		r.groups[key] = g
	}
	f.reported = true
	g.Flows++
	g.Events += f.events
	g.FirstNS, g.LastNS = min(g.FirstNS, f.firstNS), max(g.LastNS, f.lastNS)
	if len(g.Samples) == maxSamples {
		return
	}
	sample := strings.TrimSpace(src.name+" "+src.addr.String()) + " -> " + strings.TrimSpace(dst.name+" "+dst.addr.String())
	if request := &r.requests.all[f.request]; request.Protocol != "" {
		sample += ": " + request.String()
	}
	if !slices.Contains(g.Samples, sample) {
		g.Samples = append(g.Samples, sample)
	}
}
