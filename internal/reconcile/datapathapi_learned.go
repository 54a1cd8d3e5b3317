package reconcile

import (
	"context"
	"net/netip"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// learned returns the DNS answers from which an endpoint learned the destination of its packet. byName is true if
// only a rule for DNS names could allow the packet; otherwise there are no answers.
func (s *DatapathService) learned(ctx context.Context, e *flows.ExplainedEvent) (learned []*varvev1.LearnedAddress, byName bool) {
	decided := e.Type == abi.EventNewFlow || e.Reason == abi.PolicyDefaultDeny
	isPacket := e.Drift == nil && e.Overuse == nil && e.Request == nil
	goesOutside := e.Direction == abi.Egress && e.Dst.IsValid() && e.Dest.Endpoint == nil
	canLookUp := e.Subject != nil && e.Tables != nil
	if !isPacket || !goesOutside || !decided || !canLookUp {
		return nil, false
	}
	q := verdict.Question{
		From:     verdict.Party{Endpoint: e.Subject, Addr: e.Src},
		To:       verdict.Party{Addr: e.Dst},
		Protocol: e.Protocol,
		Port:     e.DstPort,
		TimeNS:   e.TimeNS,
	}
	if e.Protocol == policy.ProtoICMP || e.Protocol == policy.ProtoICMPv6 {
		q.Port = e.SrcPort
	}
	tables := func(*fsm.Endpoint) (*projections.Tables, error) { return e.Tables, nil }
	a, err := verdict.Ask(e.View, tables, q) // the answers only add detail to an event
	if err != nil || !a.Egress.ByName {
		return nil, false
	}
	q.ExtraLearned = s.Proxy.Learned(ctx, e.Subject, e.Dst, "")
	a, err = verdict.Ask(e.View, tables, q)
	if err != nil {
		return nil, false
	}
	return convert.Learned(a.Egress.Learned), true
}

// Proxy is the node's DNS proxy.
type Proxy interface {
	// Learned returns what an endpoint has learned about an address or a name. It returns nil if the proxy cannot tell.
	Learned(ctx context.Context, e *fsm.Endpoint, addr netip.Addr, name string) []verdict.LearnedAddress
}
