package flows

import (
	"net/netip"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
)

// flowFilter keeps flows that match every field that is set.
type flowFilter struct {
	verdicts          []Verdict
	reasons           []abi.Reason
	from, to, any     ends
	ports, identities []uint32
	protocols         []uint8
	requests          *RequestFilter // nil: all flows
	anyPath           *RequestFilter // requests without the paths
	kinds             []string       // of requests; a flow matches if it has one of these or of the protocols
	questions         DNSQueryFilter // nil: all flows
	seenBy            *tenant.Limit  // nil: all flows
	services          []string
}

// ends has the pods and prefixes that one end of a flow must match.
type ends struct {
	pods     []workload.Name // one without a name means all pods in its namespace
	prefixes []netip.Prefix
}

func newFlowFilter(view fsm.View, f *varvev1.FlowFilter) (flowFilter, error) {
	out := flowFilter{ports: f.GetPorts(), identities: f.GetIdentities(), seenBy: convert.LimitOf(f.GetSeenBy())}
	for i, v := range f.GetVerdicts() {
		all := []Verdict{Forwarded, Dropped, Audited}
		n := slices.IndexFunc(all, func(known Verdict) bool { return strings.EqualFold(known.String(), v) })
		if n < 0 {
			return out, apierr.Invalid("filter.verdicts[%d]: %q is not one of %s, %s, %s", i, v, all[0], all[1], all[2])
		}
		out.verdicts = append(out.verdicts, all[n])
	}
	for i, name := range f.GetDropReasons() {
		n := abi.Reason(0)
		for ; n < abi.ReasonCount && !strings.EqualFold(n.String(), name); n++ {
		}
		if n == abi.ReasonCount {
			return out, apierr.Invalid("filter.drop_reasons[%d]: %q is unknown; `varve bpf metrics list` shows the reasons that occurred, e.g. %q",
				i, name, abi.PolicyDenied)
		}
		out.reasons = append(out.reasons, n)
	}
	for i, name := range f.GetProtocols() {
		if kind := strings.ToLower(name); slices.Contains([]string{"http", "tls", ProtocolDNS}, kind) {
			out.kinds = append(out.kinds, kind)
			continue
		}
		if protocol, ok := policy.ParseProtocol(name); ok {
			out.protocols = append(out.protocols, protocol)
			continue
		}
		all := []uint8{policy.ProtoTCP, policy.ProtoUDP, policy.ProtoSCTP, policy.ProtoICMP, policy.ProtoICMPv6}
		n := slices.IndexFunc(all, func(known uint8) bool { return strings.EqualFold(policy.ProtocolName(known), name) })
		if n < 0 {
			return out, apierr.Invalid("filter.protocols[%d]: %q is not one of tcp, udp, sctp, icmp, icmpv6, http, tls, dns, "+
				"or a protocol without ports, such as gre or 47", i, name)
		}
		out.protocols = append(out.protocols, all[n])
	}
	var err error
	out.questions, err = NewDNSQueryFilter(f.GetDnsQueries())
	if err != nil {
		return out, apierr.Invalid("filter: DNS %v", err)
	}
	if len(f.GetHttpMethods())+len(f.GetHttpPaths())+len(f.GetHttpStatuses()) > 0 {
		out.requests, err = NewRequestFilter(f.GetHttpMethods(), f.GetHttpPaths(), f.GetHttpStatuses())
		if err != nil {
			return out, apierr.Invalid("filter: HTTP %v", err)
		}
		out.anyPath, _ = NewRequestFilter(f.GetHttpMethods(), nil, f.GetHttpStatuses()) // these terms were valid above
	}
	out.services = f.GetToServices()
	for i, service := range out.services {
		if namespace, name, _ := strings.Cut(service, "/"); namespace == "" || name == "" {
			return out, apierr.Invalid("filter.to_services[%d]: %q; give NAMESPACE/NAME", i, service)
		}
	}
	for i, p := range f.GetPorts() {
		if p > 65535 {
			return out, apierr.Invalid("filter.ports[%d]: %d is not a port; give 0 to 65535", i, p)
		}
	}
	for _, e := range []struct {
		to        *ends
		name      string
		pods, ips []string
	}{
		{&out.from, "from_", f.GetFromPods(), f.GetFromIps()},
		{&out.to, "to_", f.GetToPods(), f.GetToIps()}, {&out.any, "", f.GetPods(), f.GetIps()},
	} {
		for i, pod := range e.pods {
			if namespace, _, ok := strings.Cut(pod, "/"); !ok || namespace == "" {
				return out, apierr.Invalid("filter.%spods[%d]: %q; give NAMESPACE/NAME, or NAMESPACE/ for all in it", e.name, i, pod)
			}
			e.to.pods = append(e.to.pods, workload.Lookup(view, pod))
		}
		for i, ip := range e.ips {
			prefix, err := netip.ParsePrefix(ip)
			if addr, addrErr := netip.ParseAddr(ip); addrErr == nil {
				prefix, err = netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen()), nil
			}
			if err != nil {
				return out, apierr.Invalid("filter.%sips[%d]: %q is neither an address nor a prefix", e.name, i, ip)
			}
			e.to.prefixes = append(e.to.prefixes, prefix.Masked())
		}
	}
	return out, nil
}

// match also keeps a row of a summary that may have a matching flow.
func (f *flowFilter) match(flow *Flow) bool {
	if !SeenBy(f.seenBy, flow) || !oneOf(f.verdicts, flow.Verdict) {
		return false
	}
	return f.matchPort(flow) && f.matchProtocol(flow) && f.matchReason(flow) && f.matchRequest(flow) && f.matchEnds(flow)
}

// matchService is the rest of match. It takes a flow that has its services.
func (f *flowFilter) matchService(flow *varvev1.Flow) bool {
	if len(f.services) == 0 {
		return true
	}
	wanted := func(service string) bool {
		visible := f.seenBy == nil || f.seenBy.Owns(service, flow.GetFirstUnixNs())
		return visible && slices.Contains(f.services, service)
	}
	if flow.GetDialledService() != "" {
		return wanted(flow.DialledService)
	}
	return slices.ContainsFunc(flow.GetServices(), wanted)
}

func (f *flowFilter) matchProtocol(flow *Flow) bool {
	anyProtocol := len(f.protocols)+len(f.kinds) == 0
	return anyProtocol || slices.Contains(f.protocols, flow.Protocol) || slices.Contains(f.kinds, flow.Request.Kind())
}

func (f *flowFilter) matchReason(flow *Flow) bool {
	return len(f.reasons) == 0 || (flow.Verdict == Dropped && oneOf(f.reasons, flow.Reason))
}

func (f *flowFilter) matchRequest(flow *Flow) bool {
	varies := flow.Spread.Varies
	anyName := varies&VariesHost != 0 && flow.Request.IsDNS()
	requests := f.requests
	if varies&(VariesPath|VariesPathIDs) != 0 {
		requests = f.anyPath
	}
	rightQuestion := f.questions == nil || anyName || f.questions.Match(&flow.Request)
	return rightQuestion && (requests == nil || requests.Match(&flow.Request))
}

func (f *flowFilter) matchEnds(flow *Flow) bool {
	src := end{flow.SrcName, flow.SrcRange(), flow.Spread.Varies&VariesSrc != 0}
	dst := end{flow.DstName, flow.DstRange(), flow.Spread.Varies&VariesDst != 0}
	hasIdentity := oneOf(f.identities, flow.SrcIdentity) || oneOf(f.identities, flow.DstIdentity)
	return hasIdentity && f.from.match(src) && f.to.match(dst) && (f.any.match(src) || f.any.match(dst))
}

func (f *flowFilter) matchPort(flow *Flow) bool {
	first, last := flow.Ports()
	return len(f.ports) == 0 || slices.ContainsFunc(f.ports, func(p uint32) bool { return uint32(first) <= p && p <= uint32(last) })
}

// end is the source or the destination of a flow.
type end struct {
	pod       string
	addresses netip.Prefix
	varies    bool // pod stands for all of its workload
}

// oneOf returns whether v is in a list, or the list is empty.
func oneOf[T comparable](list []T, v T) bool { return len(list) == 0 || slices.Contains(list, v) }

// match returns whether one end of a flow is one of the pods (if any are given) and in one of the prefixes
// (if any are given).
func (e *ends) match(have end) bool {
	named := func(want workload.Name) bool {
		sibling := have.varies && workload.NameOf(want.Ref.String()) == workload.NameOf(have.pod)
		if sibling || want.Matches(have.pod) {
			return true
		}
		return want.Ref.Name == "" && strings.HasPrefix(have.pod, want.Ref.Namespace+"/")
	}
	within := func(p netip.Prefix) bool { return p.Overlaps(have.addresses) }
	rightPod := len(e.pods) == 0 || slices.ContainsFunc(e.pods, named)
	return rightPod && (len(e.prefixes) == 0 || slices.ContainsFunc(e.prefixes, within))
}
