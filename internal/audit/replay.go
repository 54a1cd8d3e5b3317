package audit

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// PolicyOverride describes other policies than the real ones: those in Set replace the ones
// with the same names, and those in Delete do not exist.
type PolicyOverride struct {
	Set    []*policy.Policy
	Delete []policy.Ref
	// Objects are changes of Namespaces, Services and the like, sorted by stream. One without a value is deleted. With any,
	// [Auditor.ReplayNode] judges flows only in the newest state.
	Objects []*eventpb.Object
	// Correction is one that the cluster lacks, or 0. With one, flows are judged only in the newest state too.
	Correction fsm.Correction
}

// changesState reports whether more than some policies may mean something else.
func (o PolicyOverride) changesState() bool { return len(o.Objects) > 0 || o.Correction != 0 }

// ReplayGroup is a group of flows between two workloads whose verdicts would have changed
// in the same way.
type ReplayGroup struct {
	From, To string // workloads, or what else the addresses belong to
	Protocol uint8
	Port     uint16
	LastPort uint16 // if not 0, a summary has joined some ports from Port to this one
	Was, Is  Outcome
	Reason   string // what decides under the PolicyOverride
	// Rules and Service are the rules, the policies and the service that Reason names.
	Rules   []string
	Service string
	Flows   uint64 // distinct
	Events  uint64
	FirstNS int64
	LastNS  int64
	Samples []string // some of the flows, "shop/web 10.0.0.5 -> shop/db 10.0.0.6"
	// First holds the parties and the port of one of the flows.
	First flows.Key
	// Missing is set if the flows are undecided. It says what the record lacks, such as "query string". Is is then
	// the outcome that the flows may have. Without a Protocol, the group stands for flows that are not known.
	Missing []string
}

// maxSamples limits how many flows of a group are listed.
const maxSamples = 5

type groupKey struct {
	share    ShareKey
	from, to string
	protocol uint8
	port     uint16
	lastPort uint16
	was, is  Outcome
	reason   string
	missing  string
	service  string // that reason names
}

// replayRun is the state of one replay.
type replayRun struct {
	*Auditor
	againstRecord bool         // as in NodeQuery
	cni           *cniCoverage // nil: each denial is enforced
	node          string
	override      PolicyOverride
	sockets       []flows.Key // [NodeQuery.Sockets]
	open          []flows.Key
	alone         bool // the records of other nodes are not read
	// onlyChange is [NodeQuery.OnlyChange].
	onlyChange bool
	onlyNow    bool // [NodeQuery.Now], or [PolicyOverride.changesState]
	progress   func(judged, found int)
	askProxy   func(fsm.EndpointRef, netip.Addr) []verdict.LearnedAddress
	// connection is set if flows are not judged, but passed to it.
	connection func(*Connection)

	changed        []policy.Ref
	real, supposed *replayState
	dns            dnsRecord
	rules          requestRules
	// lasting are unchanged flows that were seen again at later revisions.
	lasting    []*flowCount
	judged     int  // flows of the earlier parts
	unfinished bool // more parts follow
	now        present
	out        NodeReplay
	distinctFlows
	shares map[ShareKey]*Share
	groups map[groupKey]*ReplayGroup
}

// run reads the log once, over all revisions at which flows were seen. It follows two states: the
// real one, and the one under the PolicyOverride. It judges each flow in both.
func (r *replayRun) run(ctx context.Context, toNS int64) error {
	found := len(r.flows)
	start, last := r.dropUnknownRevisions()
	view, err := r.Past.View(ctx, start)
	if err != nil {
		return err
	}
	for _, c := range r.dns.clients {
		for _, server := range c.servers {
			r.parties.of(server.end)
		}
	}
	keep := newRecordFilter(r.endpoints())
	if err := r.keepSenders(ctx, keep, view, last); err != nil {
		return err
	}
	if err := r.readLearned(ctx, keep, start); err != nil {
		return err
	}
	r.addUnlogged(toNS)
	r.startAt(view, keep, false)
	r.checkNodeTraffic()
	all := r.flows
	r.now = present{endpoints: make([]recordedEndpoint, len(r.parties.all)), names: map[[2]uint32][]string{}, changedFor: map[string]log.Revision{}}
	r.now.services = map[destination]servedBy{}
	alsoNow := r.connection == nil
	if alsoNow {
		if r.now.view, err = r.Past.View(ctx, r.Past.Newest()); err != nil {
			return err
		}
		if r.onlyChange {
			r.now.notePolicies(keep)
		}
		if r.onlyNow {
			r.now.policiesSince = r.now.view.Revision() + 1
		}
	}
	judge := func(until log.Revision) error {
		for len(r.flows) > 0 && r.flows[0].revision <= until {
			if len(r.flows)%progressStep == 0 {
				if err := r.report(ctx, found-len(r.flows), found); err != nil {
					return err
				}
			}
			if err := r.judge(ctx, &r.flows[0]); err != nil {
				return fmt.Errorf("revision %d: %w", r.flows[0].revision, err)
			}
			r.flows = r.flows[1:]
		}
		return nil
	}
	if start < last {
		err = r.Past.Read(ctx, start+1, last, func(rec log.Record) error {
			if err := judge(rec.Revision - 1); err != nil || !keep.matches(&rec) {
				return err
			}
			r.now.noteChange(&rec)
			return r.fold(&rec)
		})
		if err != nil {
			return err
		}
	}
	if err := judge(last); err != nil {
		return err
	}
	if alsoNow {
		if err := r.judgePresent(ctx, all, keep, last, toNS); err != nil {
			return err
		}
	} else if err := r.describeOpen(ctx, all, keep, toNS); err != nil {
		return err
	}
	return r.report(ctx, found, found)
}

// startAt makes the states from a View. With ownState, the caller must change the supposed state, and call applyOverride.
func (r *replayRun) startAt(view fsm.View, keep *recordFilter, ownState bool) {
	r.real = &replayState{verdicts: verdict.NewCache(), state: keep.excerpt(view)}
	if r.connection != nil {
		return
	}
	r.supposed = &replayState{verdicts: verdict.NewCache()}
	if ownState {
		r.supposed.state = keep.excerpt(view)
		return
	}
	gainsPeers := func(p *policy.Policy) bool { return p.With(view.PolicySettings().Settings) != p }
	x := fsm.NewSimulation(r.override.Set, r.override.Delete)
	if x != nil && !r.plainReplay && !slices.ContainsFunc(r.override.Set, gainsPeers) {
		r.supposed.base, r.supposed.simulation, r.supposed.override = r.real, x, r.override
		return
	}
	r.supposed.state = keep.excerpt(view)
	r.applyOverride(r.supposed)
}

// dropUnknownRevisions takes out the flows for whose revisions the log has no state. It returns the span of the others,
// or the newest revision.
func (r *replayRun) dropUnknownRevisions() (start, last log.Revision) {
	first, head := r.Past.Oldest(), r.Past.Newest()
	r.flows = slices.DeleteFunc(r.flows, func(f flowCount) bool {
		switch {
		case f.revision < first:
			r.out.TooOld += f.events
		case f.revision > head: // the record is that of a node with a longer log
			r.out.Unexplained += f.events
		default:
			last = max(last, min(f.lastRevision, head))
			return false
		}
		if r.connection != nil {
			r.connection(r.newConnection(&f))
		} else {
			r.withoutState(&f)
		}
		return true
	})
	if len(r.flows) == 0 {
		return head, head
	}
	return r.flows[0].revision, last
}

// fold applies a record to both states.
func (r *replayRun) fold(rec *log.Record) error {
	if err := r.real.fold(rec); err != nil || r.supposed == nil {
		return err
	}
	stream := string(log.PeekStream(rec.Event))
	ref, err := policy.ParseStream(stream)
	isPolicy, isRestore := err == nil, strings.HasPrefix(stream, "restore/")
	if isPolicy && slices.Contains(r.changed, ref) {
		r.checkNodeTraffic()
		return nil
	}
	if err := r.supposed.fold(rec); err != nil {
		return err
	}
	if isRestore && r.supposed.state != nil { // it may have restored policies that the PolicyOverride changes
		r.applyOverride(r.supposed)
	}
	if isPolicy || isRestore || strings.HasPrefix(stream, "node/") {
		r.checkNodeTraffic()
	}
	if isPolicy || isRestore {
		return r.judgeLasting(rec.Revision)
	}
	return nil
}

// applyOverride applies the PolicyOverride to a state.
func (r *replayRun) applyOverride(w *replayState) {
	for _, ref := range r.override.Delete {
		w.state.SimulatePolicyRemoval(ref)
	}
	for _, p := range r.override.Set {
		w.state.SimulatePolicy(p)
	}
	if !slices.ContainsFunc(r.changed, func(ref policy.Ref) bool { return ref.Kind == policy.KindCiliumCIDRGroup }) {
		return
	}
	// A policy holds the ranges that its groups had when it was set.
	for p := range w.state.View().Policies() {
		if p.RefersTo(func(peer *policy.Peer) bool { return peer.CIDRGroups != nil }) {
			w.state.SimulatePolicy(p.Policy)
		}
	}
}

// endpoints returns the endpoints of all flows.
func (r *replayRun) endpoints() []fsm.EndpointRef {
	var out []fsm.EndpointRef
	have := map[string]bool{}
	for _, p := range r.parties.all {
		if p.name != "" && !have[p.name] {
			have[p.name] = true
			out = append(out, fsm.ParseEndpointRef(p.name))
		}
	}
	return out
}

// replayState is a state to which records are applied.
type replayState struct {
	// Either state is set, or else the other two: then this is base with other policies.
	state      *fsm.State
	base       *replayState
	simulation *fsm.Simulation

	view     fsm.View
	fresh    bool     // view is the current one of state
	from     fsm.View // the View of base from which view was made
	present  bool     // it is the newest, whatever the revision of a flow is
	verdicts *verdict.Cache
	// last has the last source and destination. Flows are sorted by them.
	last [2]foundParty
	// endpoints has those of view that were found, by the number of their party. That is much faster than the View.
	endpoints []*fsm.Endpoint
	numbers   map[fsm.EndpointRef][]uint32 // of the parties of each endpoint
	// asBase says that the other policies have no effect on a direction, and neither have those that they replace.
	asBase   [2]bool
	override PolicyOverride
	detour   *detour
	podCIDRs *bool // see hasPodCIDRs; nil: not known
}

type foundParty struct {
	end   flowEnd
	party verdict.Party
	ok    bool
}

func (w *replayState) fold(r *log.Record) error {
	if w.base != nil {
		return nil
	}
	w.fresh = false
	return w.state.Fold(r)
}

func (w *replayState) refresh() {
	switch {
	case w.base != nil:
		if w.base.refresh(); w.from != w.base.view {
			if w.base.view.MayDiffer(w.from, fsm.ChangePolicy) {
				w.podCIDRs = nil
				w.asBase = [2]bool{!w.override.concerns(w.base.view, policy.Egress), !w.override.concerns(w.base.view, policy.Ingress)}
			}
			w.from, w.view = w.base.view, w.simulation.View(w.base.view)
			w.verdicts.Follow(w.view)
		}
	case !w.fresh:
		was := w.view
		w.view, w.fresh, w.last = w.state.View(), true, [2]foundParty{}
		w.verdicts.Follow(w.view)
		if w.view.MayDiffer(was, fsm.ChangePolicy) {
			w.podCIDRs = nil
		}
		changes, known := w.view.ChangesSince(was)
		if !known {
			w.endpoints, w.numbers = nil, map[fsm.EndpointRef][]uint32{}
		}
		for _, c := range changes {
			if c.Kind == fsm.ChangeEndpoint {
				for _, n := range w.numbers[c.Endpoint()] {
					w.endpoints[n] = nil
				}
				delete(w.numbers, c.Endpoint())
			}
		}
	}
}

// concerns reports whether one of the other policies, or one that they replace or delete in a View, may have an effect on
// a direction.
func (o PolicyOverride) concerns(view fsm.View, d policy.Direction) bool {
	replaces := func(ref policy.Ref) bool {
		old, ok := view.Policy(ref)
		return ok && policy.IsolationConcerns(old.Policy, d)
	}
	return slices.ContainsFunc(o.Delete, replaces) || slices.ContainsFunc(o.Set, func(p *policy.Policy) bool { return policy.IsolationConcerns(p, d) || replaces(p.Ref) })
}

// endpoint returns the endpoint that a flow names.
func (w *replayState) endpoint(end flowEnd) (*fsm.Endpoint, bool) {
	if int(end.number) < len(w.endpoints) && w.endpoints[end.number] != nil {
		return w.endpoints[end.number], true
	}
	e, ok := w.view.Endpoint(fsm.ParseEndpointRef(end.name))
	if ok && end.number != 0 {
		w.endpoints = append(w.endpoints, make([]*fsm.Endpoint, max(0, int(end.number)+1-len(w.endpoints)))...)
		w.endpoints[end.number], w.numbers[e.Ref] = e, append(w.numbers[e.Ref], end.number)
	}
	return e, ok
}

// reasonText says in a few words what decided one direction.
func reasonText(s verdict.Side) string {
	var names []string
	for _, r := range s.Rules {
		names = append(names, r.RuleRef.String())
	}
	for _, i := range s.Isolated {
		names = append(names, "isolated by "+i.Policy.String())
	}
	switch {
	case len(names) == 0:
		return string(s.Reason)
	case s.Reason == verdict.ByRequest, s.Reason == verdict.ByDNSName:
		return string(s.Reason) + ": " + strings.Join(names, ", ")
	}
	return strings.Join(names, ", ")
}

// party returns the party that had an address. It is false if that was not the endpoint
// that the flow record names.
func (w *replayState) party(end flowEnd) (verdict.Party, bool) {
	addr := end.addr
	if end.name == "" {
		return verdict.Party{Addr: addr}, true
	}
	e, ok := w.endpoint(end)
	if ok && end.moved {
		e = new(*e)
		e.IPv4, e.IPv6 = addr, netip.Addr{}
		if addr.Is6() {
			e.IPv4, e.IPv6 = e.IPv6, e.IPv4
		}
	}
	if ok && w.present { // the endpoint may have been started again
		addr = addressLike(e, addr)
	}
	if !ok || !addr.IsValid() || e.IPv4 != addr && e.IPv6 != addr {
		return verdict.Party{}, false
	}
	return verdict.Party{Endpoint: e, Addr: addr}, true
}

// sender returns the client of a flow that names no endpoint. If a node has put its own address in the place of the
// client's, the recorded identity says who the client was for policy. It is false if that was an unknown container.
func (w *replayState) sender(end flowEnd) (verdict.Party, bool) {
	node := w.verdicts.NodeAt(end.addr)
	isReserved := slices.Contains([]uint32{abi.IdentityHost, abi.IdentityRemoteNode, abi.IdentityIngress}, end.identity)
	switch {
	case node == "" && isReserved && recorded.Log(w.view):
		return verdict.Party{Identity: end.identity}, true // another CNI gives a node more addresses than its Node has
	case node == "":
	case policy.EntityWorld.MatchesIdentity(end.identity):
		return verdict.Party{Addr: netip.PrefixFrom(end.addr, 0).Masked().Addr()}, true
	case end.identity == abi.IdentityUnmanaged:
		return verdict.Party{Identity: end.identity}, true
	case end.identity >= abi.IdentityFirstDynamic:
		for e := range w.view.Endpoints() {
			if addr := addressLike(e, end.addr); e.Identity == end.identity && e.Node == node && addr.IsValid() {
				return verdict.Party{Endpoint: e, Addr: addr}, true
			}
		}
		return verdict.Party{}, false
	}
	return verdict.Party{Addr: end.addr}, true
}

// keepSenders adds the containers that the record knows only by their identity, as they are in two states.
func (r *replayRun) keepSenders(ctx context.Context, keep *recordFilter, first fsm.View, last log.Revision) error {
	nameless := map[uint32]bool{}
	for _, p := range r.parties.all {
		if p.name == "" && p.identity >= abi.IdentityFirstDynamic {
			nameless[p.identity] = true
		}
	}
	if len(nameless) == 0 {
		return nil
	}
	later, err := r.Past.View(ctx, last)
	if err != nil {
		return err
	}
	for _, view := range []fsm.View{first, later} {
		for e := range view.Endpoints() {
			if nameless[e.Identity] {
				keep.addEndpoint(e.Ref)
			}
		}
	}
	return nil
}

// workload returns the workload of a party, e.g. "shop/app=web". For an address without
// a workload, it is the node or the world.
func (w *replayState) workload(p verdict.Party) string {
	if p.Endpoint != nil {
		for _, key := range flows.WorkloadLabels {
			if v := p.Endpoint.Labels[key]; v != "" {
				return p.Endpoint.Ref.Namespace + "/" + key[strings.LastIndex(key, "/")+1:] + "=" + v
			}
		}
		return p.Endpoint.Ref.String()
	}
	if node := w.verdicts.NodeAt(p.Addr); node != "" {
		return "node " + node
	}
	if p.Identity != 0 {
		return p.String()
	}
	return "world"
}
