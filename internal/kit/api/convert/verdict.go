package convert

import (
	"cmp"
	"fmt"
	"net/http"
	"net/netip"
	"strconv"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// ServiceVerdict converts the part of an answer that is about a service; nil if there is none.
func ServiceVerdict(a *verdict.Answer) *varvev1.VerdictService {
	if a.Service == nil {
		return nil
	}
	out := &varvev1.VerdictService{Name: a.Service.Ref.String(), Port: PortText(a.Protocol, a.Service.Port)}
	if a.Protocol == 0 {
		out.Port = strconv.Itoa(int(a.Service.Port))
	}
	if a.Service.Judged.IsValid() {
		out.Judged = a.Service.Judged.String()
	}
	for _, b := range a.Service.Backends {
		backend := &varvev1.VerdictBackend{
			Address:     netip.AddrPortFrom(b.To.Addr, b.Port).String(),
			Allowed:     b.Allowed(),
			Reason:      string(b.Result),
			Explanation: finding.Text(b.Conclusion...),
		}
		if b.To.Endpoint != nil {
			backend.Name = b.To.Endpoint.Ref.String()
		}
		out.Backends = append(out.Backends, backend)
	}
	return out
}

// VerdictPeer converts one end of a connection. words is the caller's name for it.
func VerdictPeer(view fsm.View, words string, p verdict.Party) *varvev1.VerdictParty {
	out := &varvev1.VerdictParty{Name: words, Identity: p.Identity}
	if p.Addr.IsValid() {
		out.Address = p.Addr.String()
	}
	if e := p.Endpoint; e != nil {
		out.Endpoint, out.Node, out.Identity = e.Ref.String(), e.Node, e.Identity
		if id, ok := view.Identity(e.Identity); ok {
			out.Labels = id.Labels.Strings()
		}
		for _, a := range []netip.Addr{e.IPv4, e.IPv6} {
			if out.Address == "" && a.IsValid() {
				out.Address = a.String()
			}
		}
		return out
	}
	for n := range view.Nodes() {
		for _, a := range n.Addresses {
			if a == p.Addr && !n.Left {
				out.Node = n.Name
			}
		}
	}
	return out
}

// DirectionVerdict converts the verdict at one end of a connection.
func DirectionVerdict(s verdict.Side) *varvev1.DirectionVerdict {
	out := &varvev1.DirectionVerdict{
		Allowed:  s.Allowed,
		Audited:  s.Audited,
		Reason:   string(s.Reason),
		Rules:    decidingRules(s.Rules),
		Table:    projections.IDText(s.Table),
		Peer:     s.ClassName,
		ByName:   s.ByName,
		Facts:    Learned(s.Learned),
		PassedBy: decidingRules(s.PassedBy),
	}
	for _, i := range s.Isolated {
		out.IsolatedBy = append(out.IsolatedBy, &varvev1.IsolatingSpec{Policy: i.Policy.PB(), Spec: uint32(i.Spec), Revision: uint64(i.Revision)})
	}
	if s.Names != "" {
		out.Requests = s.Names.String()
	}
	if s.Requests != nil {
		out.Requests = s.Requests.String()
	}
	if a := s.RequestAnswer; a != nil {
		out.RequestRule, out.RequestProblem = a.Rule, a.Problem
	}
	if s.Row != nil {
		out.Row = projections.IDText(s.Row.Value.Row)
		_, out.Events = Cause(s.Row.Cause)
	}
	return out
}

func decidingRules(rules []verdict.Rule) []*varvev1.DecidingRule {
	var out []*varvev1.DecidingRule
	for _, r := range rules {
		d := &varvev1.DecidingRule{Implicit: r.Implicit, Revision: uint64(r.Revision), Text: r.String()}
		if r.Implicit == "" {
			d.Policy, d.Spec, d.Section, d.Index = r.Policy.PB(), uint32(r.Spec), r.Section.String(), uint32(r.Index)
		}
		if r.Tier != policy.TierNetworkPolicy {
			d.Tier, d.Action, d.Name = r.Tier.String(), r.Section.Action(), r.Name
		}
		out = append(out, d)
	}
	return out
}

// RequestAsked returns the HTTP request or the TLS server name in a question. Both are empty if the question
// is only about a connection, or about a DNS name. protocol is that of the question's port; 0: not known yet.
func RequestAsked(r *varvev1.RequestQuestion, protocol uint8) (request *policy.HTTPRequest, serverName string, err error) {
	switch {
	case r == nil:
		return nil, "", nil
	case r.DnsName != "" && (r.Method+r.Path+r.Host+r.ServerName != "" || len(r.Headers) > 0):
		return nil, "", apierr.Invalid("request.dns_name: a question is about a DNS name or about a request; leave one of them out")
	case r.DnsName != "":
		return nil, "", nil
	case protocol != policy.ProtoTCP && protocol != 0:
		return nil, "", apierr.Invalid("request: policy has rules for requests only on TCP ports")
	case r.ServerName != "":
		return nil, r.ServerName, nil
	}
	headers := map[string][]string{}
	for i, h := range r.Headers {
		name, value, ok := strings.Cut(h, ":")
		if !ok {
			return nil, "", apierr.Invalid("request.headers[%d]: %q; write it like \"X-Team: blue\"", i, h)
		}
		name = strings.ToLower(strings.TrimSpace(name))
		headers[name] = append(headers[name], strings.TrimSpace(value))
	}
	request = &policy.HTTPRequest{Method: cmp.Or(r.Method, "GET"), Host: r.Host, Header: func(name string) []string { return headers[name] }}
	if hosts := headers["host"]; request.Host == "" && len(hosts) > 0 {
		request.Host = hosts[0]
	}
	if r.Path != "" || r.Method != http.MethodConnect {
		request.SetTarget(cmp.Or(r.Path, "/"))
	}
	return request, "", nil
}

// How an address of a name affects the verdict.
const (
	standingAllowed = "allowed"
	standingDenied  = "denied"
)

// NameVerdict describes the part of an answer that is about DNS names; nil if there is none.
func NameVerdict(a *verdict.Answer, nowNS int64) *varvev1.NameVerdict {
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
		out.Addresses = append(out.Addresses, LearnedAddress(f, standing))
	}
	if a.Name.Judged.IsValid() {
		out.Judged = a.Name.Judged.String()
	}
	return out
}

// PortText returns a port in the syntax of the commands.
func PortText(protocol uint8, port uint16) string {
	if policy.IsPortless(protocol) {
		return policy.PortlessText(protocol)
	}
	return fmt.Sprintf("%d/%s", port, strings.ToLower(policy.ProtocolName(protocol)))
}

// LearnedAddress converts an address that an endpoint learned from DNS to the API's message.
func LearnedAddress(f verdict.LearnedAddress, standing string) *varvev1.LearnedAddress {
	return &varvev1.LearnedAddress{
		Name:          f.Name,
		Address:       f.Addr.String(),
		Chain:         f.Chain,
		ExpiresUnixNs: Expiry(f.ExpiresNS),
		Revision:      uint64(f.Revision),
		Standing:      standing,
	}
}

// Learned converts several learned addresses, each with its effect on a connection.
func Learned(learned []verdict.JudgedAddress) (out []*varvev1.LearnedAddress) {
	for _, f := range learned {
		out = append(out, LearnedAddress(f.LearnedAddress, string(f.Status)))
	}
	return out
}

// Expiry converts an expiry to the API's value: 0 if the address stays open until an event closes it.
func Expiry(ns int64) int64 {
	if ns == fsm.UntilClosed {
		return 0
	}
	return ns
}
