package audit

import (
	"context"
	"net/netip"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/log"
)

// Answer is [ConnectionReader.Own] for the API.
func (r *ConnectionReader) Answer(ctx context.Context, req *varvev1.ConnectionsRequest) (*varvev1.ConnectionsResponse, error) {
	q, err := queryOf(req)
	if err != nil {
		return nil, err
	}
	record, err := r.Own(ctx, q)
	if err != nil {
		return nil, apierr.FromStream(err)
	}
	return responseOf(record), nil
}

func requestOf(q EvidenceQuery) *varvev1.ConnectionsRequest {
	texts := func(addrs []netip.Addr) (all []string) {
		for _, addr := range addrs {
			all = append(all, addr.String())
		}
		return all
	}
	return &varvev1.ConnectionsRequest{
		Pod:             q.Pod,
		ClientAddresses: texts(q.Clients),
		Protocol:        uint32(q.Protocol),
		Servers:         texts(q.Servers),
		FromUnixNs:      q.FromNS,
		ToUnixNs:        q.ToNS,
		Patient:         q.Patient,
		AllClients:      q.AllClients,
		DnsName:         q.DNSName,
		Probe:           q.Probe,
	}
}

func queryOf(req *varvev1.ConnectionsRequest) (q EvidenceQuery, err error) {
	const maxProtocol = 255
	if req.Protocol > maxProtocol {
		return q, apierr.Invalid("protocol: %d; give the number of an IP protocol, or 0 for all", req.Protocol)
	}
	q = EvidenceQuery{Pod: req.Pod, Protocol: uint8(req.Protocol), FromNS: req.FromUnixNs, ToNS: req.ToUnixNs, Patient: req.Patient}
	q.AllClients, q.DNSName = req.AllClients, req.DnsName
	q.Probe = req.Probe
	q.Clients, err = addrsOf("client_addresses", req.ClientAddresses)
	if err != nil {
		return q, err
	}
	q.Servers, err = addrsOf("servers", req.Servers)
	return q, err
}

func addrsOf(field string, texts []string) (all []netip.Addr, err error) {
	for i, text := range texts {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return nil, apierr.Invalid("%s[%d]: %.60q; give an IP address", field, i, text)
		}
		all = append(all, addr)
	}
	return all, nil
}

func responseOf(r *EvidenceRecord) *varvev1.ConnectionsResponse {
	tally := func(t flows.Tally) *varvev1.ConnectionTally {
		return &varvev1.ConnectionTally{Count: t.Count, LastUnixNs: t.LastNS, Revision: uint64(t.Revision)}
	}
	out := &varvev1.ConnectionsResponse{RecordedFromUnixNs: r.BeginsNS, Truncated: r.Truncated, Unreached: r.Unreached}
	out.LookupUnixNs, out.Rcode = r.LookupNS, uint32(r.RCode)
	out.Faults, out.LastFaults = faultMessages(r.Faults), faultMessages(r.LastFaults)
	for _, g := range r.Gaps {
		out.Gaps = append(out.Gaps, flows.GapProto(g))
	}
	for _, g := range r.Groups {
		out.Groups = append(out.Groups, &varvev1.ConnectionGroup{
			Own:                   g.Own,
			AtServer:              g.AtServer,
			Protocol:              uint32(g.Protocol),
			Server:                g.Server.String(),
			Pod:                   g.Pod,
			Several:               g.Several,
			Direct:                g.Direct,
			Stalled:               tally(g.Stalled),
			OnsetsUnixNs:          g.Onsets,
			DnsNames:              g.Names,
			Opened:                g.Opened,
			Answered:              tally(g.Answered),
			Refused:               tally(g.Refused),
			Unanswered:            tally(g.Unanswered),
			Dropped:               tally(g.Dropped),
			DropReason:            uint32(g.Reason),
			FailingSinceUnixNs:    g.FailingSinceNS,
			NoFailureBeforeUnixNs: g.NoFailureBeforeNS,
		})
	}
	return out
}

func recordOf(node string, resp *varvev1.ConnectionsResponse) *EvidenceRecord {
	tally := func(t *varvev1.ConnectionTally) flows.Tally {
		return flows.Tally{Count: t.GetCount(), LastNS: t.GetLastUnixNs(), Revision: log.Revision(t.GetRevision())}
	}
	r := &EvidenceRecord{Node: node, BeginsNS: resp.RecordedFromUnixNs, Truncated: resp.Truncated, Unreached: resp.Unreached}
	r.LookupNS, r.RCode = resp.LookupUnixNs, uint16(resp.Rcode)
	r.Faults, r.LastFaults = faultsOf(resp.Faults), faultsOf(resp.LastFaults)
	for _, g := range resp.Gaps {
		r.Gaps = append(r.Gaps, flows.Gap{FromNS: g.FromUnixNs, ToNS: g.ToUnixNs, Stopped: g.Stopped})
	}
	for _, g := range resp.Groups {
		server, _ := netip.ParseAddrPort(g.Server) // a packet that is not IP has none
		r.Groups = append(r.Groups, &EvidenceGroup{
			EvidenceKey: EvidenceKey{
				Own:      g.Own,
				AtServer: g.AtServer,
				Several:  g.Several,
				Direct:   g.Direct,
				Protocol: uint8(g.Protocol),
				Server:   server,
				Pod:      g.Pod,
			},
			Names:             g.DnsNames,
			Opened:            g.Opened,
			Answered:          tally(g.Answered),
			Refused:           tally(g.Refused),
			Unanswered:        tally(g.Unanswered),
			Dropped:           tally(g.Dropped),
			Stalled:           tally(g.Stalled),
			Onsets:            g.OnsetsUnixNs,
			Reason:            abi.Reason(g.DropReason),
			FailingSinceNS:    g.FailingSinceUnixNs,
			NoFailureBeforeNS: g.NoFailureBeforeUnixNs,
		})
	}
	return r
}

func faultsOf(faults []*varvev1.PathFault) (all []PathFault) {
	for _, f := range faults {
		all = append(all, PathFault{Node: f.Node, Fault: f.Fault, MTU: f.Mtu, FromNS: f.FromUnixNs, UntilNS: f.UntilUnixNs})
	}
	return all
}

func faultMessages(faults []PathFault) (all []*varvev1.PathFault) {
	for _, f := range faults {
		all = append(all, &varvev1.PathFault{Node: f.Node, Fault: f.Fault, Mtu: f.MTU, FromUnixNs: f.FromNS, UntilUnixNs: f.UntilNS})
	}
	return all
}
