package audit

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
)

// The code in evidence*.go says what has happened to the connections in a question, from the flow records of the nodes. It
// compares that with the verdict, which says only what the tables do (ADR 136).

// EvidenceQuery selects the connections of one client. [varvev1.ConnectionsRequest] explains the fields.
type EvidenceQuery struct {
	Pod          string
	Clients      []netip.Addr
	Protocol     uint8
	Servers      []netip.Addr
	FromNS, ToNS int64
	Patient      bool
	AllClients   bool
	DNSName      string
	// Nodes are those of the client and of the servers.
	Nodes []string
	// Probe are the nodes that probe each other now.
	Probe []string
}

// EvidenceSource returns a Record for each node that it has asked.
type EvidenceSource func(context.Context, EvidenceQuery) []*EvidenceRecord

// EvidenceRecord is the answer of one node.
type EvidenceRecord struct {
	Node      string
	Problem   string // why the node has given no answer
	Silent    bool   // the call has not reached it
	Groups    []*EvidenceGroup
	BeginsNS  int64
	Gaps      []flows.Gap
	Truncated bool
	Unreached []string // the nodes that answer none of its probes now
	// LookupNS is the time of the last DNS query for the name that a proxy has passed on, and RCode the code of its response.
	LookupNS int64
	RCode    uint16
	// Faults are the paths to the nodes in Query.Probe on which probes were lost.
	Faults []PathFault
	// LastFaults has the last fault of each path from the node. It may be over.
	LastFaults []PathFault
}

// PathFault says that the probes of another node are lost. [varvev1.PathFault] explains the fields.
type PathFault struct {
	Node, Fault     string
	MTU             uint32
	FromNS, UntilNS int64
}

// EvidenceKey is equal for the connections of a Group. [varvev1.ConnectionGroup] explains the fields.
type EvidenceKey struct {
	Own, AtServer, Several, Direct bool
	Protocol                       uint8
	Server                         netip.AddrPort
	Pod                            string
}

// EvidenceGroup has the connections to one port of one server.
type EvidenceGroup struct {
	EvidenceKey
	Names                                  []string
	Opened                                 uint64
	Answered, Refused, Unanswered, Dropped flows.Tally
	Stalled                                flows.Tally
	Reason                                 abi.Reason // of the last drop
	FailingSinceNS                         int64      // the first failure after the last answer; 0: none
	NoFailureBeforeNS                      int64      // 0: there is no failure, or its time is not known
	// Onsets are the recent times at which a connection has failed right after an answered one, ascending.
	Onsets []int64

	results []timedResult // the last ones, by time
}

// maxOtherGroups limits the groups of servers that a Query does not list.
const maxOtherGroups = 512

// EvidenceCollector adds up the flows of a node for a Query.
type EvidenceCollector struct {
	Record EvidenceRecord

	query   EvidenceQuery
	servers map[netip.Addr]bool
	groups  map[EvidenceKey]*EvidenceGroup
	others  int
}

// NewCollector returns a Collector without flows.
func NewCollector(q EvidenceQuery) *EvidenceCollector {
	c := &EvidenceCollector{query: q, servers: map[netip.Addr]bool{}, groups: map[EvidenceKey]*EvidenceGroup{}}
	for _, addr := range q.Servers {
		c.servers[addr] = true
	}
	return c
}

// MayBeClient reports whether the flows from a pod may matter. "" stands for all other sources.
func (c *EvidenceCollector) MayBeClient(pod string) bool {
	return c.query.AllClients || workload.NameOf(pod) == workload.NameOf(c.query.Pod)
}

// IsAsked reports whether a flow goes from the client to one of the listed servers. A query of all protocols is one for DNS.
func (c *EvidenceCollector) IsAsked(f *flows.Flow) bool {
	isDNS := c.query.Protocol == 0 && f.Port == lookupPort
	return c.isOfClient(f) && (c.servers[f.Dst] || isDNS)
}

// IsToNobody reports whether a flow goes from the client to an address in a node's range that no pod has.
func (c *EvidenceCollector) IsToNobody(f *flows.Flow, view fsm.View) bool {
	if f.DstName != "" || !c.isOfClient(f) {
		return false
	}
	for n := range view.Nodes() {
		if slices.ContainsFunc(n.EndpointCIDRs, func(p netip.Prefix) bool { return p.Contains(f.Dst) }) {
			return true
		}
	}
	return false
}

func (c *EvidenceCollector) isOfClient(f *flows.Flow) bool {
	switch {
	case !c.MayBeClient(f.SrcName), c.query.Protocol != 0 && f.Protocol != c.query.Protocol:
		return false
	case c.query.AllClients:
		return c.servers[f.Dst]
	case c.query.Pod != "":
		return true
	case len(c.query.Clients) == 0:
		return f.SrcIdentity == abi.IdentityWorld
	}
	return f.Spread.Varies&flows.VariesSrc == 0 && slices.Contains(c.query.Clients, f.Src)
}

// Add adds a flow, if it is the client's.
func (c *EvidenceCollector) Add(f *flows.Flow) {
	g := c.groupOf(f)
	if g == nil {
		return
	}
	if f.Verdict == flows.Dropped {
		drops := c.clip(f, flows.Tally{Count: f.Count, LastNS: f.LastNS, Revision: f.LastRevision})
		if drops.LastNS > g.Dropped.LastNS {
			g.Reason = f.Reason
		}
		g.Dropped.Add(drops)
		g.Opened += f.Count - drops.Count
		g.noteFailure(f, drops)
		return
	}
	if f.Request.Protocol == "" {
		g.Opened += f.Count
	}
	inPeriod := c.query.ToNS == 0 || f.LastNS <= c.query.ToNS
	isLaterLookup := f.Request.IsDNS() && inPeriod && f.LastNS > c.Record.LookupNS
	if isLaterLookup && strings.EqualFold(f.Request.Host+".", c.query.DNSName) {
		c.Record.LookupNS, c.Record.RCode = f.LastNS, f.Request.RCode
	}
	g.Answered.Add(c.clip(f, f.Replies.Answered))
	g.Refused.Add(c.clip(f, f.Replies.Refused))
	g.Unanswered.Add(c.clip(f, f.Replies.Unanswered))
	g.Stalled.Add(c.clip(f, f.Replies.Stalled))
	g.noteFailure(f, c.clip(f, f.Replies.Failed()))
	g.noteResults(c.clip(f, f.Replies.Answered), c.clip(f, f.Replies.Failed()), c.clip(f, f.Replies.Stalled))
}

// noteFailure updates FailingSinceNS after a flow was added. Of a flow that has had answers too, only the last failure is known.
func (g *EvidenceGroup) noteFailure(f *flows.Flow, failed flows.Tally) {
	if failed.Count > 0 {
		g.NoFailureBeforeNS = min(f.FirstNS, cmp.Or(g.NoFailureBeforeNS, f.FirstNS))
	}
	if g.FailingSinceNS <= g.Answered.LastNS {
		g.FailingSinceNS = 0
	}
	if failed.LastNS <= g.Answered.LastNS {
		return
	}
	first := failed.LastNS
	if f.FirstNS > g.Answered.LastNS {
		first = min(first, f.FirstNS)
	}
	g.FailingSinceNS = min(first, cmp.Or(g.FailingSinceNS, first))
}

// Forget takes back a connection that was opened too recently to have a result.
func (c *EvidenceCollector) Forget(f *flows.Flow) {
	if g := c.groupOf(f); g != nil && g.Opened > 0 {
		g.Opened--
	}
}

// clip returns what is certain of a Tally at the end of the period.
func (c *EvidenceCollector) clip(f *flows.Flow, t flows.Tally) flows.Tally {
	switch {
	case c.query.ToNS == 0 || t.LastNS <= c.query.ToNS:
		return t
	case t.Count == f.Count: // only the time of the first one is known
		return flows.Tally{Count: 1, LastNS: f.FirstNS, Revision: f.FirstRevision}
	}
	return flows.Tally{}
}

// IsStray reports whether a drop is that of a late packet, which says nothing about new connections.
func IsStray(f *flows.Flow) bool {
	return f.Untracked || slices.Contains([]abi.Reason{abi.NotMasqueraded, abi.ICMPUnsolicited, abi.ConnectionLost}, f.Reason)
}

// IsDirect reports whether a node has dialled its own pod without a service, as the kubelet does for its probes.
func IsDirect(f *flows.Flow) bool {
	return f.SrcIdentity == abi.IdentityHost && f.DstName != "" && f.Dialled == flows.Dialled{}
}

// groupOf returns nil for a flow that does not count.
func (c *EvidenceCollector) groupOf(f *flows.Flow) *EvidenceGroup {
	several := f.Spread.Varies&flows.VariesDst != 0
	serverUnknown := f.Spread.Varies&flows.VariesPort != 0 || (several && f.DstName == "")
	if !c.isOfClient(f) || IsStray(f) || serverUnknown {
		return nil
	}
	key := EvidenceKey{
		Own:      f.SrcName == c.query.Pod && f.Spread.Varies&flows.VariesSrc == 0,
		AtServer: f.Replies.AtServer,
		Several:  several,
		Direct:   IsDirect(f),
		Protocol: f.Protocol,
		Server:   netip.AddrPortFrom(f.Dst, f.Port),
		Pod:      f.DstName,
	}
	g := c.groups[key]
	if g == nil {
		g = c.newGroup(key)
	}
	for _, name := range f.DstNames {
		if g != nil && len(g.Names) < maxNames && !slices.Contains(g.Names, name) {
			g.Names = append(g.Names, name)
		}
	}
	return g
}

// maxNames limits the DNS names of a Group.
const maxNames = 32

// newGroup returns nil if there is no room.
func (c *EvidenceCollector) newGroup(key EvidenceKey) *EvidenceGroup {
	if !c.servers[key.Server.Addr()] {
		if c.others == maxOtherGroups {
			c.Record.Truncated = true
			return nil
		}
		c.others++
	}
	g := &EvidenceGroup{EvidenceKey: key}
	c.groups[key] = g
	c.Record.Groups = append(c.Record.Groups, g)
	return g
}
