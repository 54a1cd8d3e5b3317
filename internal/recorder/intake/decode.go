package intake

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// dropReasons has those of Cilium's reasons that varve has too, and that concern a whole connection.
var dropReasons = map[flow.DropReason]abi.Reason{
	flow.DropReason_POLICY_DENIED:                abi.PolicyDefaultDeny,
	flow.DropReason_POLICY_DENY:                  abi.PolicyDenied,
	flow.DropReason_SERVICE_BACKEND_NOT_FOUND:    abi.NoBackend,
	flow.DropReason_DENIED_BY_LB_SRC_RANGE_CHECK: abi.OutsideRange,
}

// packetReasons has those that concern one packet. They count only if that opens a connection.
var packetReasons = map[flow.DropReason]abi.Reason{
	flow.DropReason_INVALID_SOURCE_IP:       abi.SpoofedAddress,
	flow.DropReason_INVALID_PACKET_DROPPED:  abi.Malformed,
	flow.DropReason_CT_MAP_INSERTION_FAILED: abi.CTFull,
}

var (
	// errOther says that a flow is valid, but says nothing about a connection, as the trace of a socket does.
	errOther = errors.New("no connection")
	// errOtherDrop is such a flow: the record has no reason for its drop.
	errOtherDrop = fmt.Errorf("%w: dropped", errOther)
)

func reasonOf(f *flow.Flow) flow.DropReason {
	return cmp.Or(f.GetDropReasonDesc(), flow.DropReason(min(f.GetDropReason(), math.MaxInt32))) //nolint:gosec // it fits
}

// clusterOf returns the name of an end's cluster in a mesh, or "".
func clusterOf(e *flow.Endpoint) string {
	for _, label := range e.GetLabels() {
		if name, ok := strings.CutPrefix(label, "k8s:"+policy.KeyCluster+"="); ok {
			return name
		}
	}
	return e.GetClusterName()
}

// decode fills p from a flow of Hubble.
func decode(f *flow.Flow, p *packet) error {
	if f.GetTime().CheckValid() != nil || f.GetTime().GetSeconds() <= 0 || f.GetTime().GetSeconds() > math.MaxInt64/1_000_000_000 {
		return errors.New("time: missing or out of range")
	}
	*p = packet{ns: f.GetTime().AsTime().UnixNano(), direction: abi.Egress, names: namesOf(f.GetDestinationNames())}
	if f.GetTrafficDirection() == flow.TrafficDirection_INGRESS {
		p.direction = abi.Ingress
	}
	if f.GetIsReply() != nil {
		p.isReply = &f.IsReply.Value
	}
	p.count = uint64(f.GetAggregate().GetIngressFlowCount()) + uint64(f.GetAggregate().GetEgressFlowCount())
	if f.GetType() == flow.FlowType_SOCK || f.GetIP() == nil {
		return errOther
	}
	if err := cmp.Or(p.setEnds(f), p.setPorts(f.GetL4())); err != nil {
		return err
	}
	return p.setVerdict(f)
}

func (p *packet) setEnds(f *flow.Flow) (err error) {
	p.from, err = endOf(f.GetIP().GetSource(), f.GetSource())
	if err != nil {
		return fmt.Errorf("IP.source: %w", err)
	}
	p.to, err = endOf(f.GetIP().GetDestination(), f.GetDestination())
	if err != nil {
		return fmt.Errorf("IP.destination: %w", err)
	}
	if p.from.addr.Is4() != p.to.addr.Is4() {
		return errors.New("IP: the addresses have different families")
	}
	p.src, p.dst = p.from.addr.As16(), p.to.addr.As16()
	return nil
}

func endOf(text string, e *flow.Endpoint) (end, error) {
	addr, err := netip.ParseAddr(text)
	if err != nil {
		return end{}, fmt.Errorf("%.60q is no address", text)
	}
	out := end{addr: addr.Unmap().WithZone("")}
	if e.GetPodName() != "" && e.GetNamespace() != "" {
		out.pod = e.GetNamespace() + "/" + e.GetPodName()
	}
	switch {
	case out.pod != "":
	case slices.Contains(e.GetLabels(), "reserved:host"):
		out.reserved = abi.IdentityHost
	case slices.Contains(e.GetLabels(), "reserved:remote-node"):
		out.reserved = abi.IdentityRemoteNode
	case slices.Contains(e.GetLabels(), "reserved:ingress"):
		out.reserved = abi.IdentityIngress
	}
	return out, nil
}

func (p *packet) setPorts(l4 *flow.Layer4) error {
	var src, dst uint32
	switch x := l4.GetProtocol().(type) {
	case *flow.Layer4_TCP:
		p.protocol, src, dst = policy.ProtoTCP, x.TCP.GetSourcePort(), x.TCP.GetDestinationPort()
		p.flags = x.TCP.GetFlags()
	case *flow.Layer4_UDP:
		p.protocol, src, dst = policy.ProtoUDP, x.UDP.GetSourcePort(), x.UDP.GetDestinationPort()
	case *flow.Layer4_SCTP:
		p.protocol, src, dst = policy.ProtoSCTP, x.SCTP.GetSourcePort(), x.SCTP.GetDestinationPort()
	case *flow.Layer4_ICMPv4:
		p.protocol, dst = policy.ProtoICMP, x.ICMPv4.GetType()
	case *flow.Layer4_ICMPv6:
		p.protocol, dst = policy.ProtoICMPv6, x.ICMPv6.GetType()
	default:
		return errOther
	}
	if max(src, dst) > math.MaxUint16 {
		return fmt.Errorf("l4: %d is no port", max(src, dst))
	}
	const echo4, echo6 = 8, 128
	otherICMP4 := p.protocol == policy.ProtoICMP && dst != echo4
	otherICMP6 := p.protocol == policy.ProtoICMPv6 && dst != echo6
	if otherICMP4 || otherICMP6 {
		return errOther // errors, replies and neighbour discovery open no connection
	}
	p.srcPort, p.dstPort = uint16(src), uint16(dst)
	return nil
}

func (p *packet) setVerdict(f *flow.Flow) error {
	switch f.GetVerdict() {
	case flow.Verdict_FORWARDED, flow.Verdict_REDIRECTED:
	case flow.Verdict_AUDIT:
		p.audited = true
	case flow.Verdict_DROPPED:
		p.reason = dropReasons[reasonOf(f)]
		if p.reason == 0 && p.flags.GetSYN() && !p.flags.GetACK() {
			p.reason = packetReasons[reasonOf(f)]
		}
		if f.GetL7() != nil {
			p.reason = abi.PolicyDefaultDeny
		}
		if p.reason == 0 {
			return errOtherDrop
		}
	default:
		return errOther
	}
	return nil
}

// namesOf returns the valid ones of some DNS names as the log has them, sorted.
func namesOf(texts []string) (names []string) {
	const maxNames = 16
	for _, text := range texts {
		name := dns.CanonicalName(text)
		_, ok := dns.IsDomainName(name)
		valid := ok && name != "." && len(name) < 255
		if valid && !strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r > '~' }) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	return names[:min(len(names), maxNames)]
}

// maxText is where varve's proxy cuts the texts of a request. A replay takes each shorter text for whole.
const maxText = 1 << 10

// cut returns the beginning of a long text, with at least maxText bytes.
func cut(text string) string {
	text = strings.ToValidUTF8(text, "")
	for at := range text {
		if at >= maxText {
			return text[:at]
		}
	}
	return text
}

// requestOf returns the request of a flow of layer 7. It is false for one that its response will report.
func requestOf(l7 *flow.Layer7, p *packet) (r flows.Request, ok bool) {
	if l7.GetType() != flow.L7FlowType_RESPONSE && p.reason == 0 {
		return r, false
	}
	if query := l7.GetDns(); query != nil {
		r = flows.Request{Protocol: flows.ProtocolDNS, Host: cut(strings.ToLower(strings.TrimSuffix(query.GetQuery(), ".")))}
		r.RCode = uint16(min(query.GetRcode(), math.MaxUint16))
		if types := query.GetQtypes(); len(types) > 0 {
			r.QueryType = dns.StringToType[types[0]]
		}
		return r, true
	}
	request := l7.GetHttp()
	target, err := url.Parse(request.GetUrl())
	if request.GetMethod() == "" || err != nil {
		return r, false
	}
	r = flows.Request{Protocol: "http/1.1", Method: cut(request.GetMethod()), Host: cut(target.Host), Path: cut(target.EscapedPath())}
	r.Status = uint16(min(request.GetCode(), math.MaxUint16))
	if request.GetProtocol() == "HTTP/2" {
		r.Protocol = "http/2"
	}
	if target.RawQuery != "" { // Hubble may redact it, so a missing one proves nothing
		r.Query = flows.WithQuery
	}
	return r, true
}
