package flows

import (
	"net/netip"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// FlowProto converts a flow of a node's record to the API's message.
func FlowProto(node string, f *Flow) *varvev1.Flow {
	out := &varvev1.Flow{
		FirstUnixNs: f.FirstNS, LastUnixNs: f.LastNS, Count: f.Count, Verdict: f.Verdict.String(), Direction: convert.Direction(f.Direction),
		Protocol: policy.ProtocolName(f.Protocol), Port: uint32(f.Port), Row: projections.IDText(f.Row), Rules: f.Rules,
		FirstRevision: uint64(f.FirstRevision), LastRevision: uint64(f.LastRevision), Node: node,
		Source:      &varvev1.FlowParty{Pod: f.SrcName, Identity: f.SrcIdentity, Zone: f.Zones.Src},
		Destination: &varvev1.FlowParty{Pod: f.DstName, Identity: f.DstIdentity, Zone: f.Zones.Dst},
	}
	if f.Protocol == 0 {
		out.Protocol = "no IP"
	}
	if f.Src.IsValid() {
		out.Source.Address = f.Src.String()
	}
	if f.Dst.IsValid() {
		out.Destination.Address = f.Dst.String()
	}
	if f.Verdict != Forwarded {
		out.DropReason, out.Untracked = f.Reason.String(), f.Untracked
	}
	out.Answered = f.Replies.Answered.Count
	out.Refused = f.Replies.Refused.Count
	out.Unanswered = f.Replies.Unanswered.Count
	out.DialledService, out.DialledPort = f.Dialled.Service, uint32(f.Dialled.Port)
	addTransfer(out, f)
	if f.Spread.Varies&VariesNames == 0 {
		for _, name := range f.DstNames {
			out.DestinationNames = append(out.DestinationNames, strings.ToValidUTF8(strings.TrimSuffix(name, "."), "\uFFFD"))
		}
	}
	addSpread(out, f)
	request := f.RequestPattern()
	if latencyNS := f.LatencyNS / int64(max(1, f.Count)); f.Request.IsDNS() {
		out.Dns = DNSQueryProto(&request, latencyNS)
	} else if f.Request.Protocol != "" {
		out.Request = RequestProto(&request, latencyNS)
	}
	return out
}

// addTransfer adds the volume and the stalls of a row.
func addTransfer(out *varvev1.Flow, f *Flow) {
	if !f.hasTransfer() {
		return
	}
	sum := VolumeOf(out.Volume)
	sum.Add(f.Volume)
	out.Volume = sum.Proto()
	out.Stalled += f.Replies.Stalled.Count
	out.CountedElsewhere = f.CountedElsewhere()
}

// addSpread replaces the example of a summary's row with what is true of all its flows.
func addSpread(out *varvev1.Flow, f *Flow) {
	varies := func(what Varies, name string) bool {
		if f.Spread.Varies&what == 0 {
			return false
		}
		out.Varies = append(out.Varies, name)
		return true
	}
	if varies(VariesSrc, "source") {
		out.Source = severalParties(out.Source, f.SrcRange())
	}
	if varies(VariesDst, "destination") {
		out.Destination = severalParties(out.Destination, f.DstRange())
	}
	if varies(VariesPort, "port") {
		out.Port, out.LastPort = uint32(f.Spread.FirstPort), uint32(f.Spread.LastPort)
	}
	varies(VariesPath|VariesPathIDs, "path")
	varies(VariesHost, "host")
	varies(VariesNames, "names")
}

func severalParties(example *varvev1.FlowParty, addresses netip.Prefix) *varvev1.FlowParty {
	if example.Pod != "" {
		return &varvev1.FlowParty{Workload: workload.NameOf(example.Pod), Identity: example.Identity, Zone: example.Zone}
	}
	return &varvev1.FlowParty{Cidr: addresses.String(), Identity: example.Identity, Zone: example.Zone}
}

// RequestProto converts an HTTP request. latencyNS is the average.
func RequestProto(r *Request, latencyNS int64) *varvev1.HTTPRequest {
	return &varvev1.HTTPRequest{
		Protocol:  r.Protocol,
		Method:    r.Method,
		Path:      r.Path,
		Host:      r.Host,
		Status:    uint32(r.Status),
		Rule:      r.Rule,
		Problem:   r.Problem,
		LatencyNs: latencyNS,
	}
}

// GapProto converts a gap of the record to the API's message.
func GapProto(g Gap) *varvev1.FlowGap {
	return &varvev1.FlowGap{
		FromUnixNs: g.FromNS,
		ToUnixNs:   g.ToNS,
		Lost:       g.Lost,
		Overflowed: g.Overflowed,
		Damaged:    g.Damaged,
		Stopped:    g.Stopped,
	}
}

// DNSQueryProto converts a DNS question. latencyNS is the average.
func DNSQueryProto(r *Request, latencyNS int64) *varvev1.FlowQuestion {
	return &varvev1.FlowQuestion{
		Name:      r.Host,
		Type:      r.QueryTypeName(),
		Rcode:     r.RCodeName(),
		Rule:      r.Rule,
		Problem:   r.Problem,
		LatencyNs: latencyNS,
	}
}

// SeenBy is [tenant.Limit.SeesFlow] for a flow of a node's record.
func SeenBy(l *tenant.Limit, f *Flow) bool {
	return l.SeesFlow(f.SrcName, f.DstName, f.Request.Protocol != "" && f.Direction == abi.Egress, f.FirstNS)
}
