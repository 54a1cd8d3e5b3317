package flows

import (
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/projections"
)

// ExplainDNSQuery is [Explainer.Explain] for an event of the DNS proxy. The proxy names no row for a refused name, so
// the cause is the row that has sent the question to the proxy.
func (x *Explainer) ExplainDNSQuery(e datapath.Event) *ExplainedEvent {
	out := x.Explain(e)
	out.Subject = out.Source.Endpoint
	refusedByPolicy := e.Type == abi.EventDrop && e.Reason.ByPolicy()
	canLookUp := out.Subject != nil && out.Tables != nil
	if e.Row != 0 || !refusedByPolicy || !canLookUp {
		return out
	}
	got, err := out.Tables.Verdict(projections.Question{
		Endpoint:  out.Subject.ID,
		Direction: abi.Egress,
		Peer:      e.DstPeer,
		Protocol:  e.Protocol,
		Port:      e.DstPort,
	})
	if err == nil && got.DNS != nil { // otherwise the endpoint or the rule is gone already
		out.Row, out.Cause = got.DNS.Value.Row, newCause(got.DNS.Cause, false)
	}
	return out
}
