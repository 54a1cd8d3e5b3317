package hubble

import (
	"context"
	"fmt"
	"math"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
)

// Types of Cilium's monitor events, and subtypes of traces.
const (
	typeDrop    = 1
	typeTrace   = 4
	typeVerdict = 5
	typeRequest = 129

	toEndpoint = 0
	toStack    = 3
)

// Cilium's numbers for how a rule matched.
const (
	matchNone = 0
	matchL3L4 = 2
)

// reasons maps varve's drop reasons to Cilium's. All reasons that are not here become INVALID_PACKET_DROPPED.
var reasons = map[abi.Reason]flow.DropReason{
	abi.PolicyDefaultDeny: flow.DropReason_POLICY_DENIED, abi.PolicyDenied: flow.DropReason_POLICY_DENY, abi.PolicyRevoked: flow.DropReason_POLICY_DENIED,
	abi.SpoofedMAC: flow.DropReason_INVALID_SOURCE_IP, abi.SpoofedAddress: flow.DropReason_INVALID_SOURCE_IP,
	abi.UnknownEtherType: flow.DropReason_UNSUPPORTED_L3_PROTOCOL, abi.DisabledFamily: flow.DropReason_UNSUPPORTED_L3_PROTOCOL,
	abi.UnknownProtocol: flow.DropReason_UNKNOWN_L4_PROTOCOL, abi.CTFull: flow.DropReason_CT_MAP_INSERTION_FAILED,
	abi.Fragment: flow.DropReason_FIRST_LOGICAL_DATAGRAM_FRAGMENT_NOT_FOUND,

	abi.PortlessPolicy: flow.DropReason_POLICY_DENIED,
	abi.PortlessNode:   flow.DropReason_UNKNOWN_L4_PROTOCOL,
	abi.PortlessNAT:    flow.DropReason_UNKNOWN_L4_PROTOCOL,

	abi.NoBackend:    flow.DropReason_SERVICE_BACKEND_NOT_FOUND,
	abi.OutsideRange: flow.DropReason_DENIED_BY_LB_SRC_RANGE_CHECK,
}

func reasonOf(f *flows.Flow) flow.DropReason {
	if f.Verdict != flows.Dropped {
		return flow.DropReason_DROP_REASON_UNKNOWN
	}
	if r, ok := reasons[f.Reason]; ok {
		return r
	}
	return flow.DropReason_INVALID_PACKET_DROPPED
}

func byPolicy(f *flows.Flow) bool {
	return f.Row != 0 || f.Verdict == flows.Dropped && f.Reason.ByPolicy()
}

// eventTypes returns the types of Cilium's events that a flow of varve includes. The converted flow has the
// first one.
func eventTypes(f *flows.Flow) []*flow.CiliumEventType {
	if isLayer7(f) {
		return []*flow.CiliumEventType{{Type: typeRequest}}
	}
	verdict := &flow.CiliumEventType{Type: typeVerdict}
	trace := &flow.CiliumEventType{Type: typeTrace, SubType: toEndpoint}
	if f.Direction == abi.Egress && f.DstName == "" {
		trace.SubType = toStack
	}
	drop := &flow.CiliumEventType{Type: typeDrop, SubType: int32(reasonOf(f))}
	switch {
	case f.Verdict == flows.Dropped && byPolicy(f):
		return []*flow.CiliumEventType{drop, verdict}
	case f.Verdict == flows.Dropped:
		return []*flow.CiliumEventType{drop}
	case byPolicy(f):
		return []*flow.CiliumEventType{verdict, trace}
	default:
		return []*flow.CiliumEventType{trace}
	}
}

var verdicts = map[flows.Verdict]flow.Verdict{
	flows.Forwarded: flow.Verdict_FORWARDED, flows.Dropped: flow.Verdict_DROPPED, flows.Audited: flow.Verdict_AUDIT,
}

// converter converts flows to Hubble's format.
type converter struct {
	cluster, node string
	view          fsm.View
	names         *flows.Names
	labels        map[uint32][]string
	refreshedAt   time.Time
	currentView   func() fsm.View
	namesIn       func(fsm.View) (*flows.Names, error)
}

// newConverter returns a converter for the flows from a time on.
func newConverter(ctx context.Context, s *Service, fromNS int64) (*converter, error) {
	t := &converter{cluster: s.Cluster, node: s.Node, currentView: s.View}
	t.namesIn = func(view fsm.View) (*flows.Names, error) {
		if s.Names == nil {
			return flows.NewNames(s.Node, view), nil
		}
		return s.Names(ctx, fromNS, view)
	}
	return t, t.refresh()
}

// refresh updates the names and identities of endpoints. A stream that runs for days calls it from time to
// time.
func (t *converter) refresh() error {
	if time.Since(t.refreshedAt) < 5*time.Second {
		return nil
	}
	if view := t.currentView(); t.names == nil || view.Revision() != t.view.Revision() {
		names, err := t.namesIn(view)
		if err != nil {
			return err
		}
		t.view, t.names, t.labels = view, names, map[uint32][]string{}
	}
	t.refreshedAt = time.Now()
	return nil
}

func (t *converter) labelsOf(identity uint32) []string {
	if known, ok := t.labels[identity]; ok {
		return known
	}
	labels := policy.ReservedLabels(identity)
	if id, ok := t.view.Identity(identity); ok {
		labels = id.Labels
	}
	t.labels[identity] = labels.Strings()
	return t.labels[identity]
}

// namesOf returns the DNS names of one end of a flow that the other end has looked up.
func (t *converter) namesOf(f *flows.Flow, destination bool) []string {
	if _, to := t.names.At(f.LastNS).Ends(&f.Key); destination && to.Kind == flows.PartyName {
		return []string{to.Name}
	}
	return nil
}

func (t *converter) flow(f *flows.Flow, event *flow.CiliumEventType) *flow.Flow {
	out := &flow.Flow{
		Time: timestamppb.New(time.Unix(0, f.FirstNS)), Verdict: verdicts[f.Verdict], Type: flow.FlowType_L3_L4, NodeName: t.cluster + "/" + t.node,
		Source: t.end(f.SrcName, f.SrcIdentity), Destination: t.end(f.DstName, f.DstIdentity), DestinationNames: t.namesOf(f, true),
		EventType: event, TrafficDirection: direction(f), IsReply: wrapperspb.Bool(false), L4: layer4(f),
	}
	if isMidstream(f) {
		out.IsReply = nil
	}
	if isLayer7(f) {
		out.Type, out.L7 = flow.FlowType_L7, layer7(f)
	}
	if f.Src.IsValid() {
		out.IP = &flow.IP{Source: f.Src.String(), Destination: f.Dst.String(), IpVersion: version(f.Src)}
	}
	if f.Verdict == flows.Dropped {
		out.DropReasonDesc = reasonOf(f)
		out.DropReason = uint32(out.DropReasonDesc)
	}
	if event.Type == typeVerdict && f.Row != 0 {
		out.PolicyMatchType = matchL3L4
	}
	if event.Type == typeTrace {
		out.TraceObservationPoint = flow.TraceObservationPoint_TO_ENDPOINT
		if event.SubType == toStack {
			out.TraceObservationPoint = flow.TraceObservationPoint_TO_STACK
		}
	}
	out.DestinationService = t.service(f)
	out.Summary = summary(f)
	count := uint32(min(f.Count, math.MaxUint32))
	out.Aggregate = &flow.Aggregate{IngressFlowCount: count}
	if f.Direction == abi.Egress {
		out.Aggregate = &flow.Aggregate{EgressFlowCount: count}
	}
	t.policies(f, out)
	return out
}

// service returns the Service that the client has dialled, or else one of which the destination is a backend; or nil.
func (t *converter) service(f *flows.Flow) *flow.Service {
	if namespace, name, ok := strings.Cut(f.Dialled.Service, "/"); ok {
		return &flow.Service{Name: name, Namespace: namespace}
	}
	if of := t.view.ServicesAt(f.Dst, f.Port, f.Protocol); len(of) > 0 {
		return &flow.Service{Name: of[0].Name, Namespace: of[0].Namespace}
	}
	return nil
}

func (t *converter) end(pod string, identity uint32) *flow.Endpoint {
	e := &flow.Endpoint{Identity: identity, Labels: t.labelsOf(identity), ClusterName: t.cluster}
	namespace, name, ok := strings.Cut(pod, "/")
	if !ok {
		return e
	}
	e.Namespace, e.PodName = namespace, name
	_, workload, _ := strings.Cut(workload.NameOf(pod), "/")
	e.Workloads = []*flow.Workload{{Name: workload}}
	if known, ok := t.view.Endpoint(fsm.EndpointRef{Namespace: namespace, Name: name}); ok {
		e.ID = known.ID
	}
	return e
}

// policies adds the policies that allowed or denied the flow.
func (t *converter) policies(f *flows.Flow, out *flow.Flow) {
	var all []*flow.Policy
	for _, rule := range f.Rules {
		text, _, _ := strings.Cut(rule, " ")
		ref, err := policy.ParseRef(text)
		if err != nil {
			continue // a built-in rule, not from a policy
		}
		p := &flow.Policy{Kind: policy.KindName(ref.Kind), Namespace: ref.Namespace, Name: ref.Name}
		all = append(all, p)
	}
	switch {
	case f.Verdict == flows.Forwarded && f.Direction == abi.Egress:
		out.EgressAllowedBy = all
	case f.Verdict == flows.Forwarded:
		out.IngressAllowedBy = all
	case f.Direction == abi.Egress:
		out.EgressDeniedBy = all
	default:
		out.IngressDeniedBy = all
	}
}

func direction(f *flows.Flow) flow.TrafficDirection {
	if f.Direction == abi.Egress {
		return flow.TrafficDirection_EGRESS
	}
	return flow.TrafficDirection_INGRESS
}

func version(a netip.Addr) flow.IPVersion {
	if a.Is4() {
		return flow.IPVersion_IPv4
	}
	return flow.IPVersion_IPv6
}

// isMidstream reports whether a flow has later packets of a connection. The record has neither their flags, nor whether they are replies.
func isMidstream(f *flows.Flow) bool {
	return f.Untracked || f.Reason == abi.PolicyRevoked
}

func layer4(f *flows.Flow) *flow.Layer4 {
	port := uint32(f.Port)
	switch f.Protocol {
	case policy.ProtoTCP:
		return &flow.Layer4{Protocol: &flow.Layer4_TCP{TCP: &flow.TCP{DestinationPort: port, Flags: &flow.TCPFlags{SYN: !isMidstream(f)}}}}
	case policy.ProtoUDP:
		return &flow.Layer4{Protocol: &flow.Layer4_UDP{UDP: &flow.UDP{DestinationPort: port}}}
	case policy.ProtoSCTP:
		return &flow.Layer4{Protocol: &flow.Layer4_SCTP{SCTP: &flow.SCTP{DestinationPort: port}}}
	case policy.ProtoICMP:
		return &flow.Layer4{Protocol: &flow.Layer4_ICMPv4{ICMPv4: &flow.ICMPv4{Type: port}}}
	case policy.ProtoICMPv6:
		return &flow.Layer4{Protocol: &flow.Layer4_ICMPv6{ICMPv6: &flow.ICMPv6{Type: port}}}
	}
	return nil
}

// layer7 returns the flow's HTTP request or DNS question with its answer. A denied request has no answer of the server.
func layer7(f *flows.Flow) *flow.Layer7 {
	r := &f.Request
	out := &flow.Layer7{Type: flow.L7FlowType_RESPONSE, LatencyNs: uint64(meanLatency(f))}
	if f.Verdict == flows.Dropped {
		out.Type = flow.L7FlowType_REQUEST
	}
	if r.IsDNS() {
		out.Record = dnsRecord(f)
		return out
	}
	out.Record = &flow.Layer7_Http{Http: &flow.HTTP{Code: uint32(r.Status), Method: r.Method, Url: urlOf(r), Protocol: strings.ToUpper(r.Protocol)}}
	return out
}

func urlOf(r *flows.Request) string { return "http://" + r.Host + r.Path }

func meanLatency(f *flows.Flow) time.Duration {
	return time.Duration(f.LatencyNS / int64(max(1, f.Count)))
}

func summary(f *flows.Flow) string {
	text := policy.ProtocolName(f.Protocol)
	switch f.Protocol {
	case policy.ProtoTCP:
		text = "TCP Flags: SYN"
	case policy.ProtoICMP, policy.ProtoICMPv6:
		text += fmt.Sprintf(" type %d", f.Port)
	}
	if f.Verdict == flows.Dropped {
		text = policy.ProtocolName(f.Protocol) + ", " + f.Reason.String()
	}
	switch r := &f.Request; {
	case r.IsDNS():
		text = dnsSummary(f)
	case r.Method != "":
		text = fmt.Sprintf("%s %d %s (%s %s)", strings.ToUpper(r.Protocol), r.Status, meanLatency(f).Round(time.Microsecond), r.Method, urlOf(r))
	case r.Protocol != "":
		text = strings.TrimSpace(strings.ToUpper(r.Protocol) + " " + r.Host)
		if r.Problem != "" {
			text += ", " + r.Problem
		}
	}
	if f.Count > 1 {
		text += fmt.Sprintf(", %d times", f.Count)
	}
	return text
}
