package convert

import (
	"net/netip"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/audit/outages"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// Flow converts a flow of a node's record to the API's message.
func Flow(node string, f *flows.Flow) *varvev1.Flow {
	out := &varvev1.Flow{
		FirstUnixNs: f.FirstNS, LastUnixNs: f.LastNS, Count: f.Count, Verdict: f.Verdict.String(), Direction: Direction(f.Direction),
		Protocol: policy.ProtocolName(f.Protocol), Port: uint32(f.Port), Row: projections.IDText(f.Row), Rules: f.Rules,
		FirstRevision: uint64(f.FirstRevision), LastRevision: uint64(f.LastRevision), Node: node,
		Source:      &varvev1.FlowParty{Pod: f.SrcName, Identity: f.SrcIdentity},
		Destination: &varvev1.FlowParty{Pod: f.DstName, Identity: f.DstIdentity},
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
	if f.Verdict != flows.Forwarded {
		out.DropReason, out.Untracked = f.Reason.String(), f.Untracked
	}
	out.Answered = f.Replies.Answered.Count
	out.Refused = f.Replies.Refused.Count
	out.Unanswered = f.Replies.Unanswered.Count
	if f.Spread.Varies&flows.VariesNames == 0 {
		for _, name := range f.DstNames {
			out.DestinationNames = append(out.DestinationNames, strings.ToValidUTF8(strings.TrimSuffix(name, "."), "\uFFFD"))
		}
	}
	addSpread(out, f)
	request := f.RequestPattern()
	if latencyNS := f.LatencyNS / int64(max(1, f.Count)); f.Request.IsDNS() {
		out.Dns = DNSQuery(&request, latencyNS)
	} else if f.Request.Protocol != "" {
		out.Request = Request(&request, latencyNS)
	}
	return out
}

// addSpread replaces the example of a summary's row with what is true of all its flows.
func addSpread(out *varvev1.Flow, f *flows.Flow) {
	varies := func(what flows.Varies, name string) bool {
		if f.Spread.Varies&what == 0 {
			return false
		}
		out.Varies = append(out.Varies, name)
		return true
	}
	if varies(flows.VariesSrc, "source") {
		out.Source = severalParties(out.Source, f.SrcRange())
	}
	if varies(flows.VariesDst, "destination") {
		out.Destination = severalParties(out.Destination, f.DstRange())
	}
	if varies(flows.VariesPort, "port") {
		out.Port, out.LastPort = uint32(f.Spread.FirstPort), uint32(f.Spread.LastPort)
	}
	varies(flows.VariesPath|flows.VariesPathIDs, "path")
	varies(flows.VariesHost, "host")
	varies(flows.VariesNames, "names")
}

func severalParties(example *varvev1.FlowParty, addresses netip.Prefix) *varvev1.FlowParty {
	if example.Pod != "" {
		return &varvev1.FlowParty{Workload: flows.Workload(example.Pod), Identity: example.Identity}
	}
	return &varvev1.FlowParty{Cidr: addresses.String(), Identity: example.Identity}
}

// Request converts an HTTP request. latencyNS is the average.
func Request(r *flows.Request, latencyNS int64) *varvev1.HTTPRequest {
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

// Gap converts a gap of the record to the API's message.
func Gap(g flows.Gap) *varvev1.FlowGap {
	return &varvev1.FlowGap{
		FromUnixNs: g.FromNS,
		ToUnixNs:   g.ToNS,
		Lost:       g.Lost,
		Overflowed: g.Overflowed,
		Damaged:    g.Damaged,
		Stopped:    g.Stopped,
	}
}

// Refusal returns nil for a flow of packets.
func Refusal(r *flows.Request) *varvev1.TrafficRefusal {
	switch r.Kind() {
	case "":
		return nil
	case flows.ProtocolDNS:
		return &varvev1.TrafficRefusal{
			Kind:     varvev1.TrafficRefusal_DNS_NAME,
			Text:     outages.RefusalText(r),
			Question: &varvev1.RequestQuestion{DnsName: r.Host},
		}
	case "tls":
		return &varvev1.TrafficRefusal{
			Kind:     varvev1.TrafficRefusal_SERVER_NAME,
			Text:     outages.RefusalText(r),
			Question: &varvev1.RequestQuestion{ServerName: r.Host},
		}
	}
	return &varvev1.TrafficRefusal{
		Kind:     varvev1.TrafficRefusal_REQUEST,
		Text:     outages.RefusalText(r),
		Question: &varvev1.RequestQuestion{Method: r.Method, Path: r.Path, Host: r.Host},
	}
}

// DNSQuery converts a DNS question. latencyNS is the average.
func DNSQuery(r *flows.Request, latencyNS int64) *varvev1.FlowQuestion {
	return &varvev1.FlowQuestion{
		Name:      r.Host,
		Type:      r.QueryTypeName(),
		Rcode:     r.RCodeName(),
		Rule:      r.Rule,
		Problem:   r.Problem,
		LatencyNs: latencyNS,
	}
}

// Drift converts a change in the kernel that was found at a time.
func Drift(d datapath.Drift, timeNS int64) *varvev1.Drift {
	out := &varvev1.Drift{TimeUnixNs: timeNS, Kind: string(d.Kind), Object: d.Object, What: d.What}
	if d.Err != nil {
		out.Error = d.Err.Error()
	}
	return out
}

// Direction returns "egress" or "ingress".
func Direction(d abi.Direction) string {
	if d == abi.Egress {
		return "egress"
	}
	return "ingress"
}
