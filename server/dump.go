package server

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/projections"
)

type datapathService struct{ *Server }

// Dump returns the rows in the kernel; only their names come from the projection. For a moment in the past,
// it returns the rows that follow from the log.
func (s datapathService) Dump(ctx context.Context, req *connect.Request[varvev1.DumpRequest]) (*connect.Response[varvev1.DumpResponse], error) {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	only, err := c.endpointFilter(req.Msg.Endpoint)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.DumpResponse{At: c.at}
	if req.Msg.Map == varvev1.Map_MAP_CT {
		if !c.isCurrent() {
			return nil, invalid("map: flows are not in the log, so only a running agent can list its current flows")
		}
		resp.Flows, err = s.flows(ctx, only)
		return connect.NewResponse(resp), err
	}
	desired, err := c.tables(ctx)
	if err != nil {
		return nil, err
	}
	d, have := dump{Legend: newLegend(c.view, desired, s.Node), only: only}, desired
	switch {
	case c.isCurrent() && req.Msg.Map == varvev1.Map_MAP_FQDN && desired == nil:
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("nothing is in force yet"))
	case c.isCurrent() && req.Msg.Map == varvev1.Map_MAP_FQDN:
		resp.Names, err = s.kernelNames(ctx, d)
		return connect.NewResponse(resp), internal(err)
	case c.isCurrent():
		d.ifindex = s.Kernel.Ifindex
		if have, err = s.Kernel.KernelTables(ctx); err != nil {
			return nil, internal(err)
		}
	case have == nil:
		return nil, notFound("node %q was not in the cluster at revision %d%s", s.Node, c.view.Revision(), nearNodes(c.view, s.Node))
	}
	for _, m := range nodeMaps {
		if kind := m.messages(); kind == req.Msg.Map && (kind != varvev1.Map_MAP_UNSPECIFIED || m.Command() == req.Msg.Name) {
			return connect.NewResponse(resp), internal(m.dump(d, have, resp))
		}
	}
	return nil, invalid("map: unknown; give MAP_ENDPOINT, MAP_IPCACHE, MAP_POLICY, MAP_CLASS, MAP_FQDN or MAP_CT, or the name of another map")
}

func (s datapathService) flows(ctx context.Context, only *fsm.Endpoint) ([]*varvev1.ConntrackRow, error) {
	var flows []datapath.Flow
	err := s.Kernel.Flows(ctx, func(f datapath.Flow) error {
		if only == nil || concerns(f, only) {
			flows = append(flows, f)
		}
		return nil
	})
	if err != nil {
		return nil, connect.NewError(connect.CodeInternal, err)
	}
	slices.SortFunc(flows, datapath.Flow.Compare)
	var out []*varvev1.ConntrackRow
	for _, f := range flows {
		out = append(out, flowRow(f))
	}
	return out, nil
}

// dump converts rows of a node's tables to messages.
type dump struct {
	*projections.Legend
	only *fsm.Endpoint // only rows of this endpoint; nil: all
	// ifindex returns the interface of an endpoint; nil: unknown.
	ifindex func(endpointID uint32) int
}

// concerns returns whether an endpoint is at one of the flow's ends.
func concerns(f datapath.Flow, ep *fsm.Endpoint) bool {
	return slices.ContainsFunc([]netip.Addr{f.Src.Addr(), f.Dst.Addr()}, func(a netip.Addr) bool { return a == ep.IPv4 || a == ep.IPv6 })
}

func flowRow(f datapath.Flow) *varvev1.ConntrackRow {
	return &varvev1.ConntrackRow{
		Protocol: projections.ProtocolText(f.Protocol), Source: f.Src.String(), Destination: f.Dst.String(),
		State: flowState(f), ExpiresSeconds: uint32(max(0, f.ExpiresIn).Seconds()), SourceIdentity: f.SrcIdentity, Row: projections.IDText(f.Row),
	}
}

// flowState describes a flow's state in a few words.
func flowState(f datapath.Flow) string {
	tcp := f.SrcTCP | f.DstTCP
	switch {
	case f.ExpiresIn <= 0:
		return "expired"
	case f.Denied:
		return "denied"
	case tcp&abi.TCPRst != 0:
		return "reset"
	case tcp&abi.TCPFin != 0:
		return "closing"
	case f.SeenReply:
		return "established"
	case tcp&abi.TCPSyn != 0:
		return "syn sent"
	default:
		return "no reply yet"
	}
}

func (s datapathService) Counters(context.Context, *connect.Request[varvev1.CountersRequest]) (*connect.Response[varvev1.CountersResponse], error) {
	counters, lost, err := s.Kernel.Counters()
	if err != nil {
		return nil, internal(err)
	}
	resp := &varvev1.CountersResponse{EventsLost: lost}
	for _, c := range counters {
		resp.Counters = append(resp.Counters, &varvev1.Counter{
			Reason: c.Reason.String(), Direction: directionName(c.Direction), Packets: c.Packets, Bytes: c.Bytes, Audited: c.Audited,
		})
	}
	return connect.NewResponse(resp), nil
}

func directionName(d abi.Direction) string {
	if d == abi.Egress {
		return "egress"
	}
	return "ingress"
}
