package server

import (
	"context"
	"net/netip"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/flows/explain"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// proxyTimeout is how long the server waits for the DNS proxy when it asks for addresses that the log may not
// have yet.
const proxyTimeout = time.Second

// askProxy asks the DNS proxy which addresses an endpoint of this node learned for an address or a name. The
// proxy knows them before the log. If it does not answer, askProxy returns none.
func (s *Server) askProxy(ctx context.Context, e *fsm.Endpoint, addr netip.Addr, name string) []verdict.LearnedAddress {
	if s.Names == nil || e == nil || e.Node != s.Node {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, proxyTimeout)
	defer cancel()
	learned, err := s.Names.Learned(ctx, e.Ref, addr, name)
	if err != nil {
		s.Logger.Debug("the DNS proxy does not answer; using only the addresses in the log", "error", err)
	}
	return learned
}

// How an address of a name affects the verdict.
const (
	standingAllowed = "allowed"
	standingDenied  = "denied"
)

// nameVerdict describes the part of an answer that is about DNS names; nil if there is none.
func nameVerdict(a *verdict.Answer, nowNS int64) *varvev1.NameVerdict {
	if a.Name == nil {
		return nil
	}
	out := &varvev1.NameVerdict{Name: strings.TrimSuffix(a.Name.Asked, "."), Rules: decidingRules(a.Name.Selected)}
	for i, f := range a.Name.Known {
		standing := standingDenied
		switch {
		case a.Name.Passes[i]:
			standing = standingAllowed
		case f.ExpiresNS <= nowNS:
			standing = string(verdict.Expired)
		}
		out.Addresses = append(out.Addresses, learnedProto(f, standing))
	}
	if a.Name.Judged.IsValid() {
		out.Judged = a.Name.Judged.String()
	}
	return out
}

// learned returns the DNS answers from which an endpoint learned the destination of its packet. byName is true if
// only a rule for DNS names could allow the packet; otherwise there are no answers.
func (s *Server) learned(ctx context.Context, e *explain.Event) (learned []*varvev1.LearnedAddress, byName bool) {
	decided := e.Type == abi.EventNewFlow || e.Reason == abi.PolicyDefaultDeny
	if e.Drift != nil || e.Overuse != nil || e.Request != nil || e.Direction != abi.Egress || !decided || e.Subject == nil || e.Tables == nil || !e.Dst.IsValid() || e.Dest.Endpoint != nil {
		return nil, false
	}
	q := verdict.Question{
		From: verdict.Party{Endpoint: e.Subject, Addr: e.Src}, To: verdict.Party{Addr: e.Dst}, Protocol: e.Protocol, Port: e.DstPort, TimeNS: e.TimeNS,
	}
	if e.Protocol == policy.ProtoICMP || e.Protocol == policy.ProtoICMPv6 {
		q.Port = e.SrcPort
	}
	tables := func(*fsm.Endpoint) (*projections.Tables, error) { return e.Tables, nil }
	a, err := verdict.Ask(e.View, tables, q)
	if err != nil || !a.Egress.ByName {
		return nil, false
	}
	q.ExtraLearned = s.askProxy(ctx, e.Subject, e.Dst, "")
	if a, err = verdict.Ask(e.View, tables, q); err != nil {
		return nil, false
	}
	return learnedProtos(a.Egress.Learned), true
}
