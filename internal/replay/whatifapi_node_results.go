package replay

// This file adds up the nodes' parts of a replay, so that each connection counts once.
//
// A connection is recorded twice, at the client's egress and at the server's ingress, unless the egress dropped it, or
// one end is outside the cluster. Either record may have gaps, or be missing. So both nodes judge the whole
// connection, and for each pair of nodes the end that has seen more counts.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
)

// maxSamples limits how many flows of a group are listed.
const maxSamples = 5

// nodeResult converts a node's part to the API's message.
func nodeResult(r *audit.NodeReplay, names *flows.Names, covered *varvev1.NodeCoverage) *varvev1.ReplayNodeResult {
	out := &varvev1.ReplayNodeResult{Coverage: covered, Skipped: r.Skipped, Unexplained: r.Unexplained, TooOld: r.TooOld}
	out.FindsUndecided, out.TakesObjects = true, true // without these, an agent of cbdaf750 doubts the part
	for _, s := range r.Shares {
		share := &varvev1.ReplayShare{ClientNode: s.ClientNode, ServerNode: s.ServerNode, AtServer: s.AtServer, Flows: s.Flows, Events: s.Events}
		for _, g := range slices.Concat(s.Groups, s.Undecided) {
			share.Groups = append(share.Groups, groupProto(&g, names))
		}
		out.Shares = append(out.Shares, share)
	}
	return out
}

// undecided is the outcome of the flows for which the record lacks something.
const undecided = "undecided"

// anything stands for the parties and ports of flows that are not known.
const anything = "any"

func groupProto(g *audit.ReplayGroup, names *flows.Names) *varvev1.AuditReplayGroup {
	out := &varvev1.AuditReplayGroup{
		From: g.From, To: g.To, Port: anything,
		Was: g.Was.String(), Is: g.Is.String(), Because: g.Reason,
		Flows: g.Flows, Events: g.Events, FirstUnixNs: g.FirstNS, LastUnixNs: g.LastNS, Samples: g.Samples,
		Missing: g.Missing, Named: &varvev1.ReplayReason{Rules: g.Rules, Service: g.Service},
	}
	if len(g.Missing) > 0 {
		out.Is = undecided
	}
	if g.Flows > 0 {
		from, to := names.At(g.LastNS).Ends(&g.First)
		out.Port, out.MapFrom, out.MapTo = audit.Port{Protocol: g.Protocol, Number: g.Port}.String(), from.Name, to.Name
	}
	if g.LastPort != 0 {
		out.Port = strings.Replace(out.Port, fmt.Sprint(g.Port, "/"), fmt.Sprint(g.Port, "-", g.LastPort, "/"), 1)
	}
	return out
}

// route is a pair of nodes.
type route struct{ client, server string }

// verdictChange is a kind of connection whose verdict changes.
type verdictChange struct{ from, to, port, was, is, missing string }

// endRecord is what one end has recorded.
type endRecord struct {
	flows, events uint64
	groups        []*varvev1.AuditReplayGroup // one for each reason
}

// ends are the records of the client and of the server.
type ends [2]endRecord

func (e *ends) add(atServer bool, flows, events uint64, groups ...*varvev1.AuditReplayGroup) {
	s := &e[0]
	if atServer {
		s = &e[1]
	}
	s.flows, s.events, s.groups = s.flows+flows, s.events+events, append(s.groups, groups...)
}

// larger returns the end that has seen more, and the other one.
func (e *ends) larger() (more, less *endRecord) {
	if e[1].events > e[0].events {
		return &e[1], &e[0]
	}
	return &e[0], &e[1]
}

// ordered is a map that remembers the order of its keys.
type ordered[K comparable, V any] struct {
	at  map[K]*V
	all []*V
}

func (o *ordered[K, V]) get(key K) *V {
	if o.at == nil {
		o.at = map[K]*V{}
	}
	if o.at[key] == nil {
		o.at[key] = new(V)
		o.all = append(o.all, o.at[key])
	}
	return o.at[key]
}

// sumNodeResults adds up the parts of all nodes. Their order decides which samples are listed.
func sumNodeResults(parts []*varvev1.ReplayNodeResult) *varvev1.AuditReplayResponse {
	type changeOnRoute struct {
		route
		verdictChange
	}
	out := new(varvev1.AuditReplayResponse)
	// A summary does not know the other node. Then all clients are compared with all servers.
	oneRoute := len(parts) > 1 && slices.ContainsFunc(parts, hasSeveralNodes)
	var totals ordered[route, ends]
	var changes ordered[changeOnRoute, ends]
	for _, p := range parts {
		out.Skipped, out.Unexplained, out.TooOld = out.Skipped+p.Skipped, out.Unexplained+p.Unexplained, out.TooOld+p.TooOld
		for _, s := range p.Shares {
			r := route{s.ClientNode, s.ServerNode}
			betweenNodes := r.client != r.server && r.client != "" && r.server != ""
			if oneRoute && betweenNodes {
				r = route{audit.SeveralNodes, audit.SeveralNodes}
			}
			totals.get(r).add(s.AtServer, s.Flows, s.Events)
			for _, g := range s.Groups {
				changes.get(changeOnRoute{r, changeOf(g)}).add(s.AtServer, g.Flows, g.Events, g)
			}
		}
	}
	for _, e := range totals.all {
		out.Flows, out.Events = out.Flows+max(e[0].flows, e[1].flows), out.Events+max(e[0].events, e[1].events)
	}
	for _, g := range sumGroups(changes.all) {
		if g.Is == undecided {
			out.UndecidedGroups = append(out.UndecidedGroups, g)
			out.UndecidedFlows, out.UndecidedEvents = out.UndecidedFlows+g.Flows, out.UndecidedEvents+g.Events
			continue
		}
		out.Groups = append(out.Groups, g)
		out.DifferingFlows, out.DifferingEvents = out.DifferingFlows+g.Flows, out.DifferingEvents+g.Events
	}
	return out
}

func hasSeveralNodes(p *varvev1.ReplayNodeResult) bool {
	return slices.ContainsFunc(p.Shares, func(s *varvev1.ReplayShare) bool {
		return s.ClientNode == audit.SeveralNodes || s.ServerNode == audit.SeveralNodes
	})
}

func changeOf(g *varvev1.AuditReplayGroup) verdictChange {
	return verdictChange{g.From, g.To, g.Port, g.Was, g.Is, strings.Join(g.Missing, ",")}
}

// sumGroups adds up the groups of all routes, and sorts them: those with the most events first.
func sumGroups(all []*ends) []*varvev1.AuditReplayGroup {
	type changeWithReason struct {
		verdictChange
		because string
	}
	var sums ordered[changeWithReason, varvev1.AuditReplayGroup]
	for _, e := range all {
		more, less := e.larger()
		for _, g := range more.groups {
			sum := sums.get(changeWithReason{changeOf(g), g.Because})
			if sum.Flows == 0 {
				sum.From, sum.To, sum.Port, sum.Was, sum.Is, sum.Because = g.From, g.To, g.Port, g.Was, g.Is, g.Because
				sum.MapFrom, sum.MapTo, sum.FirstUnixNs, sum.Missing = g.MapFrom, g.MapTo, g.FirstUnixNs, g.Missing
				sum.Named = g.Named
			}
			sum.Flows, sum.Events = sum.Flows+g.Flows, sum.Events+g.Events
			for _, sample := range g.Samples {
				if len(sum.Samples) < maxSamples && !slices.Contains(sum.Samples, sample) {
					sum.Samples = append(sum.Samples, sample)
				}
			}
			// The end that has seen less may still have seen the first or the last connection.
			for _, x := range append([]*varvev1.AuditReplayGroup{g}, less.groups...) {
				if x.Because == g.Because {
					sum.FirstUnixNs, sum.LastUnixNs = min(sum.FirstUnixNs, x.FirstUnixNs), max(sum.LastUnixNs, x.LastUnixNs)
				}
			}
		}
	}
	slices.SortStableFunc(sums.all, func(x, y *varvev1.AuditReplayGroup) int {
		return cmp.Or(cmp.Compare(y.Events, x.Events), cmp.Compare(x.From, y.From), cmp.Compare(x.To, y.To),
			cmp.Compare(len(x.Port), len(y.Port)), cmp.Compare(x.Port, y.Port), cmp.Compare(x.Because, y.Because))
	})
	return sums.all
}
