package audit

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

const (
	lookupPort = 53
	dnsTLSPort = 853
	// dnsPeriods is how many periods are searched for DNS queries.
	dnsPeriods = 2
)

// DNSServer is a server that a pod has sent DNS queries to.
type DNSServer struct {
	Addr     netip.AddrPort
	Protocol uint8
	Pod      string
	Service  fsm.ServiceRef // that has the server as a backend, or zero
	LastNS   int64          // of the last query
	Fails    bool           // that query was dropped, refused or not answered
	Answered log.Revision   // of the last query that was answered, or 0
	// FailingSinceNS is the time of the first query that failed after that one.
	FailingSinceNS int64
}

// EvidenceLookups are the recent DNS queries of a workload.
type EvidenceLookups struct {
	// Servers are those that it has asked with its last protocol, the last one first.
	Servers []DNSServer
	// Error is the code of the last response for the name of the question, such as NXDOMAIN. It is "" if that has
	// succeeded, or if no proxy has seen one.
	Error string
}

// LookupsOf reads the DNS queries of a pod's workload. name is the one that the connection needs.
func LookupsOf(ctx context.Context, source EvidenceSource, q EvidenceRequest, client *fsm.Endpoint, name string) (found EvidenceLookups) {
	query := EvidenceQuery{Pod: client.Ref.String(), Nodes: []string{client.Node}, Patient: q.Present, DNSName: name}
	if !q.Present {
		query.ToNS = q.UntilNS
	}
	for _, p := range periods[:dnsPeriods] {
		query.FromNS = q.UntilNS - int64(p.length)
		records := source(ctx, query)
		all := dnsServersIn(records, q.View)
		if len(all) == 0 {
			continue
		}
		protocol := all[0].Protocol
		found.Servers = slices.DeleteFunc(all, func(s DNSServer) bool { return s.Protocol != protocol })
		last := slices.MaxFunc(records, func(a, b *EvidenceRecord) int { return cmp.Compare(a.LookupNS, b.LookupNS) })
		if last.RCode != 0 {
			found.Error = (&flows.Request{RCode: last.RCode}).RCodeName()
		}
		break
	}
	return found
}

func dnsServersIn(records []*EvidenceRecord, view fsm.View) (all []DNSServer) {
	sums := map[EvidenceKey]*EvidenceGroup{}
	for _, r := range records {
		for _, g := range r.Groups {
			key := EvidenceKey{Protocol: g.Protocol, Server: g.Server, Pod: g.Pod}
			if g.AtServer {
				continue
			}
			sums[key] = cmp.Or(sums[key], new(EvidenceGroup))
			sums[key].Answered.Add(g.Answered)
			sums[key].Refused.Add(g.Refused)
			sums[key].Unanswered.Add(g.Unanswered)
			sums[key].Dropped.Add(g.Dropped)
			sums[key].FailingSinceNS = max(sums[key].FailingSinceNS, g.FailingSinceNS)
		}
	}
	for key, g := range sums {
		s := DNSServer{Addr: key.Server, Protocol: key.Protocol, Pod: key.Pod, Answered: g.Answered.Revision}
		if x := s.ServiceIn(view); x != nil {
			s.Service = x.Ref
		}
		s.LastNS = max(g.Answered.LastNS, g.Refused.LastNS, g.Unanswered.LastNS, g.Dropped.LastNS)
		s.Fails = s.LastNS > g.Answered.LastNS
		s.FailingSinceNS = g.FailingSinceNS
		onDNSPort := s.Addr.Port() == lookupPort || s.Addr.Port() == dnsTLSPort
		if s.LastNS != 0 && (onDNSPort || s.Service != (fsm.ServiceRef{})) {
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b DNSServer) int { return cmp.Or(cmp.Compare(b.LastNS, a.LastNS), a.Addr.Compare(b.Addr)) })
	return all
}

// ServiceIn returns the service for DNS over UDP whose backend the server is in a View, or nil.
func (s DNSServer) ServiceIn(view fsm.View) *fsm.Service {
	isDNS := func(p *eventpb.ServicePort) bool {
		return p.Port == lookupPort && p.Protocol == uint32(policy.ProtoUDP)
	}
	for _, ref := range view.ServicesAt(s.Addr.Addr(), s.Addr.Port(), s.Protocol) {
		x, ok := view.Service(ref)
		if ok && s.Protocol == policy.ProtoUDP && slices.ContainsFunc(x.Set.Ports, isDNS) {
			return x
		}
	}
	return nil
}
