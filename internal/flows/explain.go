package flows

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// The code in explain*.go finds out what an event from the ring buffer means: which workloads sent and received the packet,
// which rule decided, since which revision, and when. Monitor, flow record and all other readers use the explained
// Event, so they all describe a packet in the same way.

// ExplainedEvent is an event of the datapath with its meaning, according to the state that was in
// force when the event was read. Several readers share it, so do not change it.
type ExplainedEvent struct {
	datapath.Event
	TimeNS int64 // wall clock, nanoseconds since the Unix epoch
	// Subject is the endpoint of this node whose policy decided; nil: none was found.
	Subject *fsm.Endpoint
	Source  ExplainedPeer
	Dest    ExplainedPeer
	Cause   *DropCause // nil: neither a row of a policy nor the node's enforcement mode decided
	// Service is what the client has dialled. It is zero unless that is a Service, and this node knows it.
	Service Dialled
	// Request is set if a proxy judged a request. Then the event is not about a packet.
	Request *ExplainRequest

	View   fsm.View            // the state in force
	Tables *projections.Tables // the tables of View; nil before the first tables are in force
}

// ExplainRequest says what a proxy did with a request.
type ExplainRequest struct {
	Request
	Verdict   string // as in the request log: allowed, denied, audited, malformed
	LatencyNS int64
	Addresses int // how many the answer to a DNS question has
}

// ExplainedPeer is the source or the destination of a packet.
type ExplainedPeer struct {
	Endpoint *fsm.Endpoint // the owner of the address; nil: no endpoint
	Identity uint32
	// Name is the endpoint, "namespace/name". Without an endpoint it describes the address:
	// "world", or a range from a rule.
	Name string
}

// Workload returns the name of the party's endpoint, or "".
func (p *ExplainedPeer) Workload() string {
	if p.Endpoint == nil {
		return ""
	}
	return p.Endpoint.Ref.String()
}

// DropCause lists the rules and events behind a row of a policy.
type DropCause struct {
	Rules  []string       // "cnp/default/web ingress[0]"
	Events []log.Revision // the events that brought the rules and the identity
	Tags   []string       // the `log` texts of the policies
}

// Explainer explains events. It updates its tables with each change of the state, and
// remembers the cause of each row. So an event costs only a few map look-ups. It is safe
// for concurrent use.
type Explainer struct {
	node string
	// inForce returns the state that the kernel enforces, and its tables.
	inForce func() (fsm.View, *projections.Tables)
	// clocks reads the boot clock and the wall clock.
	clocks func() (boot time.Duration, unixNS int64)

	mu     sync.Mutex
	view   fsm.View
	byAddr map[netip.Addr]*fsm.Endpoint // endpoints of this node, and others that were looked up
	byID   map[uint32]*fsm.Endpoint     // endpoints of this node

	services map[frontend]Dialled // those that were looked up in view

	always  *DropCause // of a default deny; nil unless the node isolates all its endpoints
	causes  map[verdictRow]*DropCause
	indexed *projections.Tables // the tables whose rows are all in causes

	boot   time.Duration // a time on the boot clock
	bootNS int64         // the same time on the wall clock
}

// verdictRow is a row with its effect. One row can stand for rules that allow and for rules
// in audit mode that would deny.
type verdictRow struct {
	row    uint64
	denied bool
}

// NewExplainer makes an Explainer for the events of a node.
func NewExplainer(node string, inForce func() (fsm.View, *projections.Tables)) *Explainer {
	return &Explainer{
		node: node, inForce: inForce, clocks: readClocks,
		byAddr: map[netip.Addr]*fsm.Endpoint{}, byID: map[uint32]*fsm.Endpoint{}, causes: map[verdictRow]*DropCause{},
	}
}

// Explain adds the meaning to an event.
func (x *Explainer) Explain(e datapath.Event) *ExplainedEvent {
	view, tables := x.inForce()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.follow(view)
	if tables != nil && isRefusal(&e) && e.SrcPeer == 0 { // the programs refuse before they look at the client
		e.SrcPeer = tables.PeerOf(e.Src)
	}
	out := &ExplainedEvent{
		Event: e, TimeNS: x.wallClock(e.SinceBoot), Subject: x.byID[e.Endpoint],
		Source: x.party(e.SrcPeer, e.Src, tables), Dest: x.party(e.DstPeer, e.Dst, tables),
		Cause: x.cause(verdictRow{e.Row, e.Type == abi.EventDrop || e.Type == abi.EventAudited}, tables),
		View:  view, Tables: tables,
	}
	out.Service = x.dialled(&e, tables)
	if e.Row == 0 && e.Reason.ByPolicy() && out.Subject != nil {
		out.Cause = x.always
	}
	return out
}

func (x *Explainer) party(peer uint64, addr netip.Addr, tables *projections.Tables) ExplainedPeer {
	p := ExplainedPeer{Endpoint: x.at(addr), Identity: projections.IdentityOf(peer, addr)}
	if p.Name = p.Workload(); p.Name == "" {
		p.Name = tables.PeerName(peer)
	}
	return p
}

// at returns the endpoint that has an address, or nil.
func (x *Explainer) at(a netip.Addr) *fsm.Endpoint {
	e := x.byAddr[a]
	if e == nil {
		if e, _ = x.view.EndpointAt(a); e != nil {
			x.byAddr[a] = e
		}
	}
	return e
}

// follow updates the indexes of endpoints to match a view.
func (x *Explainer) follow(view fsm.View) {
	if view.Revision() == x.view.Revision() {
		return
	}
	x.always = nil
	x.services = nil
	if n, ok := view.Node(x.node); ok && n.Enforcement == fsm.EnforceAlways {
		x.always = &DropCause{Rules: []string{n.Enforcement.Setting()}, Events: []log.Revision{n.Revision}}
	}
	changes, ok := view.ChangesSince(x.view)
	if !ok {
		clear(x.byAddr)
		clear(x.byID)
		for e := range view.AllEndpoints() {
			x.add(e)
		}
		x.view = view
		return
	}
	for _, c := range changes {
		if c.Kind == fsm.ChangeEndpoint {
			if was, ok := x.view.Endpoint(c.Endpoint()); ok {
				x.remove(was)
			}
		}
	}
	for _, c := range changes {
		if c.Kind == fsm.ChangeEndpoint {
			if is, ok := view.Endpoint(c.Endpoint()); ok {
				x.add(is)
			}
		}
	}
	x.view = view
}

func (x *Explainer) add(e *fsm.Endpoint) {
	if x.remove(e); e.Node != x.node {
		return // an endpoint of another node is added when its address is looked up
	}
	x.byID[e.ID] = e
	for _, a := range []netip.Addr{e.IPv4, e.IPv6} {
		if a.IsValid() {
			x.byAddr[a] = e
		}
	}
}

func (x *Explainer) remove(e *fsm.Endpoint) {
	if e.Node == x.node {
		delete(x.byID, e.ID)
	} else if e.Private() {
		return // an endpoint of this node may have the same address
	}
	delete(x.byAddr, e.IPv4)
	delete(x.byAddr, e.IPv6)
}

// maxCauses limits how many causes are remembered.
const maxCauses = 100_000

// cause returns the cause of a row. The number of a row always means the same rules, so the
// causes of deleted rows are remembered too.
func (x *Explainer) cause(row verdictRow, tables *projections.Tables) *DropCause {
	if row.row == 0 {
		return nil
	}
	if known, ok := x.causes[row]; ok || tables == nil || tables == x.indexed {
		return known
	}
	if len(x.causes) > maxCauses {
		clear(x.causes)
	}
	for p := range tables.Policy.All() {
		for _, denied := range []bool{false, true} {
			at := verdictRow{p.Value.Row, denied}
			if _, ok := x.causes[at]; !ok {
				x.causes[at] = newCause(p.Cause, denied)
			}
		}
	}
	x.indexed = tables
	return x.causes[row]
}

// newCause selects the rules of a row that agree with the verdict on the packet.
func newCause(c projections.Cause, denied bool) *DropCause {
	out := &DropCause{Events: c.Events}
	for _, r := range c.Deciding(denied) {
		out.Rules = append(out.Rules, r.String())
		if r.Log != "" && !slices.Contains(out.Tags, r.Log) {
			out.Tags = append(out.Tags, r.Log)
		}
	}
	return out
}

// wallClock converts a time of the boot clock. It compares the two clocks about once a
// second, because someone may set the wall clock. An event without a packet has no boot
// time: it gets the current time.
func (x *Explainer) wallClock(sinceBoot time.Duration) int64 {
	if sinceBoot == 0 {
		return 0
	}
	if d := sinceBoot - x.boot; x.bootNS == 0 || d > time.Second || d < -time.Second {
		x.boot, x.bootNS = x.clocks()
	}
	return x.bootNS + int64(sinceBoot-x.boot)
}

func readClocks() (time.Duration, int64) { return system.SinceBoot(), time.Now().UnixNano() }
