package audit

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// ifAppliedNow begins the reason of a group that only the newest state has.
const ifAppliedNow = "if applied now: "

// openConnection follows it for a connection that is not in the record.
const openConnection = "an open connection: "

// present has what is needed to judge the flows a second time, in the newest state. Other policies and labels may have
// changed since a flow, so that it depends on the changed policies only now.
type present struct {
	view fsm.View // the newest
	// endpoints has the last endpoint that each party was, by its number.
	endpoints []recordedEndpoint
	// names are the DNS names by which a client knew an address, by the numbers of both.
	names map[[2]uint32][]string
	// changed is the last revision that may matter to all flows. changedFor has those that matter to one endpoint.
	changed    log.Revision
	changedFor map[string]log.Revision
	// policiesSince is the revision since which the newest policies are in force; 0 without [NodeQuery.OnlyChange].
	policiesSince log.Revision
	workloads     map[string][]sibling // see [replayRun.siblings]
	identities    map[string]uint32    // of the recorded pods; 0: several
	services      map[destination]servedBy
}

func (p *present) notePolicies(keep *recordFilter) {
	for x := range p.view.Policies() {
		if keep.maySelect(x.Policy.Ref) {
			p.policiesSince = max(p.policiesSince, x.Revision)
		}
	}
}

// supersedes reports whether a flow is judged only in the newest state.
func (p *present) supersedes(f *flowCount) bool { return !f.onlyOpen && f.revision < p.policiesSince }

type recordedEndpoint struct {
	*fsm.Endpoint
	labels   policy.Labels
	revision log.Revision // of the flow
}

// proxies says which proxies saw the content of a connection.
type proxies struct {
	dns      bool
	requests [2]bool // by [policy.Direction]
}

func (s sides) proxies() proxies {
	rules := s.requests()
	return proxies{s[policy.Egress] != nil && s[policy.Egress].DNSRules != nil, [2]bool{rules[0] != nil, rules[1] != nil}}
}

// noteChange notes a record that the filter keeps. It lists what may be skipped.
func (p *present) noteChange(rec *log.Record) {
	switch kind, subject, _ := bytes.Cut(log.PeekStream(rec.Event), slash); string(kind) {
	case "dns", "checks":
	case "endpoint":
		p.changedFor[string(subject)] = rec.Revision
	default:
		p.changed = rec.Revision
	}
}

// remember keeps what the newest state may not know of a flow. q and was are from [replayRun.askReal].
func (r *replayRun) remember(f *flowCount, q *verdict.Question, was sides) {
	f.proxied = was.proxies()
	r.noteServices(r.real.view, f)
	for i, e := range [2]*fsm.Endpoint{q.From.Endpoint, q.To.Endpoint} {
		if known := &r.now.endpoints[[2]uint32{f.src, f.dst}[i]]; e != nil && known.Endpoint != e {
			*known = recordedEndpoint{e, r.real.labelsOf(e), f.revision}
		}
	}
	if q.From.Endpoint == nil || q.To.Endpoint != nil {
		return
	}
	for _, l := range slices.Concat(verdict.LearnedAt(r.real.view, q.From.Endpoint, q.To.Addr), q.ExtraLearned) {
		key := [2]uint32{f.src, f.dst}
		r.now.names[key] = appendOnce(r.now.names[key], l.Name)
		f.knewName = f.knewName || l.ExpiresNS > f.firstNS
	}
}

// judgePresent finds the flows and health checks that the newest state allows, but not with the PolicyOverride. all are
// the flows that were judged at their own revisions. The log was read up to the revision last.
func (r *replayRun) judgePresent(ctx context.Context, all []flowCount, keep *recordFilter, last log.Revision, toNS int64) error {
	view, head := r.now.view, r.now.view.Revision()
	if last < head && len(all) > 0 {
		err := r.Past.Read(ctx, last+1, head, func(rec log.Record) error {
			if keep.matches(&rec) {
				r.now.noteChange(&rec)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	var again, dialling []*flowCount
	for i := range all {
		f := &all[i]
		src, dst := r.ends(f)
		if f.reported || !r.mayCut(f) {
			continue
		}
		if len(r.servicesOf(f)) > 0 {
			dialling = append(dialling, f)
		}
		diverged := r.joinedPods(f) != 0 && len(r.podsNow(f, 0))*len(r.podsNow(f, 1)) > 1
		if diverged || f.revision < max(r.now.policiesSince, r.now.changed, r.now.changedFor[src.name], r.now.changedFor[dst.name]) {
			again = append(again, f)
		}
	}
	open := r.unrecorded(all, toNS)
	again, dialling = append(again, open...), append(dialling, open...)
	var checks []healthCheck
	var sockets []flows.Key
	if !r.unfinished {
		checks, sockets = healthChecks(view, r.node), r.sockets
	}
	if len(again)+len(dialling)+len(checks)+len(sockets)+len(r.override.Objects) == 0 {
		return nil
	}
	for _, c := range checks {
		r.parties.of(c.backend)
	}
	for _, k := range sockets {
		src, dst := endsOf(k)
		r.parties.of(src)
		r.parties.of(dst)
	}
	for _, ref := range r.endpoints() {
		keep.addEndpoint(ref)
	}
	r.keepServices(keep, dialling)
	if err := r.moveTo(view, keep); err != nil {
		return err
	}
	r.checkNodeTraffic()
	if len(r.override.Objects) > 0 {
		r.judgeTaken(again)
		r.checkUnrecorded()
		again = slices.DeleteFunc(again, func(f *flowCount) bool { return f.reported })
	}
	if !r.plainReplay {
		again = r.withoutUnchanged(ctx, again)
	}
	for i, f := range again {
		if i%progressStep == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		if err := r.judgeNow(f); err != nil {
			return fmt.Errorf("revision %d: %w", head, err)
		}
	}
	if err := r.judgeServices(ctx, dialling); err != nil {
		return err
	}
	return cmp.Or(r.judgeChecks(checks, toNS), r.judgeSockets(sockets, toNS))
}

// withoutUnchanged leaves out the connections for which [replayRun.judgeNow] would do nothing, and keeps the order of the
// others. It takes all flows of a party in a row, which is much faster: their rows are then in the processor's cache.
func (r *replayRun) withoutUnchanged(ctx context.Context, all []*flowCount) []*flowCount {
	type entry struct {
		distinct
		index int
	}
	uses := make([]int, len(r.parties.all))
	for _, f := range all {
		uses[f.src]++
		uses[f.dst]++
	}
	byParty := make([][]entry, len(uses))
	for i, f := range all {
		rarer := f.src // the other one is likely to be in the cache anyway
		if uses[f.dst] < uses[f.src] {
			rarer = f.dst
		}
		isPlain := !f.onlyOpen && f.spread.Varies == 0 && r.requests.all[f.request].Protocol == ""
		if isPlain && (f.allowed || !r.now.supersedes(f)) {
			byParty[rarer] = append(byParty[rarer], entry{f.distinct, i})
		}
	}
	q := new(verdict.Question)
	for _, entries := range byParty {
		for _, e := range entries {
			if ctx.Err() == nil && r.isUnchanged(q, &flowCount{distinct: e.distinct}) {
				all[e.index] = nil
			}
		}
	}
	return slices.DeleteFunc(all, func(f *flowCount) bool { return f == nil })
}

// isUnchanged reports whether a connection is denied already, or still allowed, and no more than that can be said of
// it. It overwrites q.
func (r *replayRun) isUnchanged(q *verdict.Question, f *flowCount) bool {
	special := func(s *verdict.Side) bool {
		hasL7Rules := s.DNSRules != nil || s.Requests != nil
		return s.ByName || s.Audited || hasL7Rules
	}
	src, dst := r.ends(f)
	*q = verdict.Question{Protocol: f.protocol, Port: f.port}
	was, ok, _ := r.real.ask(q, src, dst) // judgeNow reports the error
	if !ok || slices.ContainsFunc(was[:], special) {
		return false
	}
	if was.outcome() == Denied {
		return true
	}
	is, ok, _ := r.supposed.ask(q, src, dst) // judgeNow reports the error
	return ok && is.outcome() == Allowed && !slices.ContainsFunc(is[:], special)
}

// unrecorded returns the open connections that are not among the recorded flows, as flows that were seen once.
func (r *replayRun) unrecorded(recorded []flowCount, nowNS int64) (out []*flowCount) {
	type connection struct {
		src, dst netip.Addr
		protocol uint8
		port     uint16
	}
	missing := map[connection]bool{}
	for _, k := range r.open {
		missing[connection{k.Src, k.Dst, k.Protocol, k.Port}] = true
	}
	for i := 0; i < len(recorded) && len(missing) > 0; i++ {
		f := &recorded[i]
		if src, dst := r.ends(f); f.allowed {
			delete(missing, connection{src.addr, dst.addr, f.protocol, f.port})
		}
	}
	if r.unfinished { // a later part may have the others
		r.open = slices.DeleteFunc(slices.Clone(r.open), func(k flows.Key) bool { return !missing[connection{k.Src, k.Dst, k.Protocol, k.Port}] })
		return nil
	}
	for _, k := range r.open {
		if c := (connection{k.Src, k.Dst, k.Protocol, k.Port}); missing[c] {
			delete(missing, c)
			f := &flowCount{events: 1, firstNS: nowNS, lastNS: nowNS, onlyOpen: true}
			f.src, f.dst = r.parties.of(flowEnd{addr: k.Src, name: k.SrcName, identity: k.SrcIdentity}), r.parties.of(flowEnd{
				addr:     k.Dst,
				name:     k.DstName,
				identity: k.DstIdentity,
			})
			f.request = r.requests.of(flows.Request{})
			f.protocol = k.Protocol
			f.port = k.Port
			f.allowed = true
			f.atServer = k.Direction == abi.Ingress
			out = append(out, f)
		}
	}
	return out
}

// mayCut reports whether a flow stands for a connection that a changed policy may judge.
func (r *replayRun) mayCut(f *flowCount) bool {
	// A revoked packet may be a reply. A refused request may have had any query and any header.
	if f.revoked || (!f.allowed && r.requests.all[f.request].Method != "") {
		return false
	}
	from, to := r.now.endpoints[f.src].Endpoint, r.now.endpoints[f.dst].Endpoint
	if r.override.changesState() {
		return true
	}
	if from != nil && to == nil {
		return true // a policy of the DNS server may take the address away
	}
	return slices.ContainsFunc(r.changed, func(ref policy.Ref) bool {
		ofClient := from != nil && from.Ref.Namespace == ref.Namespace
		ofServer := to != nil && to.Ref.Namespace == ref.Namespace
		return !policy.KindNamespaced(ref.Kind) || ofClient || ofServer
	})
}

// moveTo makes both states those of the newest View. They also get the endpoints that are gone, as they were recorded.
func (r *replayRun) moveTo(view fsm.View, keep *recordFilter) error {
	r.startAt(view, keep, r.override.changesState())
	if len(r.override.Objects) > 0 {
		if err := r.supposed.state.SimulateObjects(r.override.Objects); err != nil {
			return err
		}
	}
	if r.override.Correction != 0 {
		r.supposed.state.SimulateCorrection(r.override.Correction)
	}
	if r.override.changesState() {
		r.applyOverride(r.supposed)
	}
	r.real.present, r.supposed.present = true, true
	var anyNode string
	for n := range view.Nodes() {
		if !n.Left && (anyNode == "" || n.Name == r.node) {
			anyNode = n.Name
		}
	}
	recorded := slices.Clone(r.now.endpoints)
	slices.SortStableFunc(recorded, func(x, y recordedEndpoint) int { return cmp.Compare(y.revision, x.revision) })
	added := map[fsm.EndpointRef]bool{}
	for _, x := range recorded {
		if x.Endpoint == nil || added[x.Ref] || anyNode == "" {
			continue
		}
		if _, ok := view.Endpoint(x.Ref); ok {
			continue
		}
		e := *x.Endpoint
		n, ok := view.Node(e.Node)
		if e.Cluster() == "" && (!ok || n.Left) {
			e.Node = anyNode
			n, ok = view.Node(anyNode)
		}
		added[e.Ref] = true
		if ok {
			e.ID = n.NextEndpointID + uint32(len(added))
		}
		err := r.real.state.SimulateEndpoint(e, x.labels)
		if err == nil && r.supposed.state != nil {
			err = r.supposed.state.SimulateEndpoint(e, x.labels)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// judgeNow reports a flow if the PolicyOverride would cut it in the newest state.
func (r *replayRun) judgeNow(f *flowCount) error {
	if f.onlyOpen && r.parties.all[f.src].addr.IsUnspecified() {
		r.doubtClient(f)
		return nil
	}
	q, found, err := r.evaluateRowNow(f)
	if err != nil {
		return err
	}
	switch {
	case found.differs() && f.onlyOpen:
		r.addFinding(f, q, &found, ifAppliedNow+openConnection)
	case found.differs() && r.now.supersedes(f):
		r.addFinding(f, q, &found, "")
	case found.differs():
		r.addFinding(f, q, &found, ifAppliedNow)
	}
	return nil
}

// evaluateNow compares the verdicts of both newest states on a flow.
func (r *replayRun) evaluateNow(f *flowCount) (*verdict.Question, flowResult, error) {
	var names, expired []string
	if r.parties.all[f.dst].name == "" {
		names = r.now.names[[2]uint32{f.src, f.dst}]
	}
	if r.now.supersedes(f) && !f.knewName { // the client keeps addresses for longer than their TTL
		names, expired = nil, names
	}
	q, found, err := r.compareNow(f, names, expired)
	if err != nil {
		return q, found, err
	}
	egress := found.by[policy.Egress]
	deniedByName := found.was == Denied && egress != nil && egress.ByName
	workedWithoutName := f.allowed && len(names) == 0
	if deniedByName && workedWithoutName && q.From.Endpoint != nil {
		// The client has got a rule with toFQDNs since. It may know the address by any of these names.
		for _, name := range r.dnsRulesOf(r.real, q.From.Endpoint, "").opened {
			q, found, err = r.compareNow(f, []string{name}, nil)
			if err != nil {
				return q, found, err
			}
			if found.differs() {
				found.undecided(append(found.missing, missingDNSResponses)...)
				break
			}
		}
	}
	return q, found, nil
}

// doubtClient makes an open connection without a known client undecided, if the ingress rules of its server change.
func (r *replayRun) doubtClient(f *flowCount) {
	r.real.refresh()
	r.supposed.refresh()
	_, dst := r.ends(f)
	server, ok := r.real.party(dst)
	same := func(x, y *policy.Policy) bool { return proto.Equal(x.Set, y.Set) && x.SamePeers(y) }
	if !ok || slices.EqualFunc(r.real.ingressPolicies(server.Endpoint), r.supposed.ingressPolicies(server.Endpoint), same) {
		return
	}
	found := flowResult{was: Allowed}
	found.undecided(missingClient)
	key := groupKey{from: "world", to: r.real.workload(server), reason: ifAppliedNow + openConnection + "the server's ingress rules change"}
	key.share = ShareKey{ServerNode: r.real.nodeOf(server), AtServer: true}
	r.addToGroup(key, f, &found)
}

// ingressPolicies returns the policies that judge the ingress of an endpoint; for nil, of any node.
func (w *replayState) ingressPolicies(e *fsm.Endpoint) (out []*policy.Policy) {
	labels := w.labelsOf(e)
	isIngress := func(x policy.Rule) bool { return x.Section.Direction() == policy.Ingress }
	judges := func(s policy.Spec) bool {
		return selectsParty(&s, e, labels) && (s.DefaultDeny[policy.Ingress] || slices.ContainsFunc(s.Rules, isIngress))
	}
	for p := range w.view.Policies() {
		if slices.ContainsFunc(p.Policy.Specs, judges) {
			out = append(out, p.Policy)
		}
	}
	return out
}

// compareNow judges a flow whose client has just asked for some DNS names, and not for others. If the real policies deny it, the result has
// their verdicts and does not differ, unless it is a drop that was not judged at its own revision.
func (r *replayRun) compareNow(f *flowCount, names, expired []string) (*verdict.Question, flowResult, error) {
	src, dst := r.ends(f)
	q := &verdict.Question{Protocol: f.protocol, Port: f.port, TimeNS: f.firstNS, NotLearned: expired}
	for _, name := range names {
		q.ExtraLearned = append(q.ExtraLearned, verdict.LearnedAddress{Name: name, Addr: dst.addr, ExpiresNS: fsm.UntilClosed})
	}
	was, ok, err := r.real.ask(q, src, dst)
	denied := flowResult{was: Denied, is: Denied, by: was}
	unjudgedDrop := !f.allowed && r.now.supersedes(f)
	if !ok || (was.outcome() == Denied && !unjudgedDrop) {
		return q, denied, err
	}
	working := *f
	working.allowed = was.outcome() == Allowed
	if f.onlyOpen {
		working.proxied = was.proxies()
	}
	found, err := r.compare(&working, q, was)
	if found.unexplained {
		return q, flowResult{was: Denied, is: Denied}, err
	}
	return q, found, err
}

// addressLike returns the address of an endpoint in the family of another one. It is not valid if there is none.
func addressLike(e *fsm.Endpoint, other netip.Addr) netip.Addr {
	if other.Is6() {
		return e.IPv6
	}
	return e.IPv4
}
