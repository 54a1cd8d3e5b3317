package flows

import (
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

// Flow converts the event for the flow record. It is false for events that the record does
// not keep: the end of a flow, and events without a packet.
func (e *ExplainedEvent) Flow() (Flow, bool) {
	f := Flow{
		Key: Key{
			Src: e.Src, Dst: e.Dst, SrcName: e.Source.Workload(), DstName: e.Dest.Workload(),
			SrcIdentity: e.Source.Identity, DstIdentity: e.Dest.Identity,
			Protocol: e.Protocol, Port: e.DstPort, Direction: e.Direction, Row: e.Row, Dialled: e.Service,
		},
		Count: 1, FirstNS: e.TimeNS, LastNS: e.TimeNS, FirstRevision: e.View.Revision(), LastRevision: e.View.Revision(),
	}
	if e.Protocol == policy.ProtoICMP || e.Protocol == policy.ProtoICMPv6 {
		f.Port = e.SrcPort // the ICMP type
	}
	if e.Request != nil {
		f.Request, f.LatencyNS = e.Request.Request, e.Request.LatencyNS
	}
	if e.Cause != nil {
		f.Rules = e.Cause.Rules
	}
	switch {
	case e.Drift != nil || e.Overuse != nil:
		return f, false
	case e.Type == abi.EventNewFlow:
		f.Verdict = Forwarded
	case e.Type == abi.EventAudited:
		f.Verdict, f.Reason = Audited, e.Reason
	case e.Type == abi.EventDrop:
		f.Verdict, f.Reason, f.Untracked = Dropped, e.Reason, e.Untracked
	default:
		return f, false
	}
	return f, true
}
