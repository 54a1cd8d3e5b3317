package reconcile

import (
	"context"
	"fmt"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// Types of monitor events.
const (
	typeDrop    = "drop"
	typeNewFlow = "new-flow"
	typeClosed  = "closed"
	typeAudited = "audited"
	typeRequest = "request"
	typeDNS     = "dns"
	typeDrift   = "drift"
	typeOveruse = "overuse"
	typeLost    = "lost"
)

var eventTypes = map[abi.EventType]string{abi.EventDrop: typeDrop, abi.EventNewFlow: typeNewFlow, abi.EventClosed: typeClosed, abi.EventAudited: typeAudited}

// Monitor implements DatapathService.
func (s *DatapathService) Monitor(ctx context.Context, req *connect.Request[varvev1.MonitorRequest], stream *connect.ServerStream[varvev1.DatapathEvent]) error {
	for i, t := range req.Msg.Types {
		if !slices.Contains([]string{typeDrop, typeNewFlow, typeAudited, typeRequest, typeDNS, typeClosed, typeDrift, typeOveruse, typeLost}, t) {
			return apierr.Invalid("types[%d]: %q; give %s, %s, %s, %s, %s, %s, %s or %s", i, t, typeDrop, typeNewFlow, typeAudited, typeRequest, typeDNS, typeClosed, typeDrift, typeOveruse)
		}
	}
	var wanted []workload.Name
	for _, name := range req.Msg.Endpoints {
		wanted = append(wanted, workload.Lookup(s.States.Log.View(), name))
	}
	// Sending the header tells the client that the subscription is active.
	if err := stream.Send(nil); err != nil {
		return err
	}
	err := s.Events.Subscribe(ctx, func(e *flows.ExplainedEvent, lost uint64) error {
		if lost > 0 {
			if err := stream.Send(&varvev1.DatapathEvent{Type: typeLost, Lost: lost, TimeUnixNs: e.TimeNS}); err != nil {
				return err
			}
		}
		if len(req.Msg.Types) > 0 && !slices.Contains(req.Msg.Types, typeOf(e)) {
			return nil
		}
		out := eventProto(e)
		takesPart := func(n workload.Name) bool {
			return n.Matches(out.Endpoint) || n.Matches(out.SourceName) || n.Matches(out.DestinationName)
		}
		if len(wanted) > 0 && !slices.ContainsFunc(wanted, takesPart) {
			return nil
		}
		out.Facts, out.ByName = s.learned(ctx, e)
		return stream.Send(out)
	})
	return apierr.FromStream(err)
}

func typeOf(e *flows.ExplainedEvent) string {
	switch {
	case e.Drift != nil:
		return typeDrift
	case e.Overuse != nil:
		return typeOveruse
	case e.Request != nil && e.Request.IsDNS():
		return typeDNS
	case e.Request != nil:
		return typeRequest
	}
	return eventTypes[e.Type]
}

func eventProto(e *flows.ExplainedEvent) *varvev1.DatapathEvent {
	out := &varvev1.DatapathEvent{TimeUnixNs: e.TimeNS, Type: typeOf(e), Revision: uint64(e.View.Revision())}
	if e.Subject != nil {
		out.Endpoint = e.Subject.Ref.String()
	}
	if e.Drift != nil {
		out.Reason, out.Drift = string(e.Drift.Kind), convert.Drift(*e.Drift, e.TimeNS)
		return out
	}
	if o := e.Overuse; o != nil {
		out.Endpoint, out.Reason = o.Endpoint, o.String()
		return out
	}
	out.Direction, out.Protocol, out.Length, out.Row = convert.Direction(e.Direction), projections.ProtocolText(e.Protocol), uint32(e.Length), projections.IDText(e.Row)
	out.SourceIdentity, out.DestinationIdentity = e.Source.Identity, e.Dest.Identity
	out.SourceName, out.DestinationName = e.Source.Name, e.Dest.Name
	if e.Src.IsValid() && !e.Src.IsUnspecified() {
		out.Source = e.Src.String()
	}
	if e.Dst.IsValid() && !e.Dst.IsUnspecified() {
		out.Destination = e.Dst.String()
	}
	if e.Type == abi.EventDrop || e.Type == abi.EventAudited {
		out.Reason, out.Untracked = e.Reason.String(), e.Untracked
	}
	switch e.Protocol {
	case policy.ProtoICMP, policy.ProtoICMPv6:
		out.IcmpType, out.IcmpCode = uint32(e.SrcPort), uint32(e.DstPort)
	case 0:
		out.Protocol = fmt.Sprintf("ethertype 0x%04x", e.EtherType)
	default:
		out.SourcePort, out.DestinationPort = uint32(e.SrcPort), uint32(e.DstPort)
		for _, of := range e.View.ServicesAt(e.Dst, e.DstPort, e.Protocol) {
			out.Services = append(out.Services, of.String())
		}
	}
	if r := e.Request; r != nil && r.IsDNS() {
		out.Dns = flows.DNSQueryProto(&r.Request, r.LatencyNS)
	} else if r != nil {
		out.Request = flows.RequestProto(&r.Request, r.LatencyNS)
		out.Request.Verdict = r.Verdict
	}
	if c := e.Cause; c != nil {
		out.Rules, out.Log = c.Rules, c.Tags
		for _, revision := range c.Events {
			out.Revisions = append(out.Revisions, uint64(revision))
		}
	}
	return out
}
