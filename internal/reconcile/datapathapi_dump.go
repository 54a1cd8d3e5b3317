package reconcile

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/projections"
)

// The code in datapathapi*.go implements DatapathService: the rows of BPF maps, counters, and the stream of events.

// DatapathKernel is the part of server.Kernel that this package calls.
type DatapathKernel interface {
	KernelTables(ctx context.Context) (*projections.Tables, error)
	Flows(ctx context.Context, fn func(datapath.Flow) error) error
	Counters() (counters []datapath.Counter, lostEvents uint64, err error)
	Ifindex(endpointID uint32) int
	Names(ctx context.Context) ([]datapath.NameRow, error)
	NATRows(ctx context.Context) ([]datapath.NATRow, error)
}

// DatapathMonitor is the part of server.Monitor that this package calls.
type DatapathMonitor interface {
	Subscribe(ctx context.Context, fn func(e *flows.ExplainedEvent, lost uint64) error) error
}

// DatapathService has the handlers of varve.v1.DatapathService.
type DatapathService struct {
	Node   string
	Kernel DatapathKernel
	Events DatapathMonitor
	States *states.Reader
	Proxy  Proxy
}

// Dump returns the rows in the kernel; only their names come from the projection. For a moment in the past,
// it returns the rows that follow from the log.
func (s *DatapathService) Dump(ctx context.Context, req *connect.Request[varvev1.DumpRequest]) (*connect.Response[varvev1.DumpResponse],
	error) {
	c, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	only, err := c.EndpointFilter(req.Msg.Endpoint)
	if err != nil {
		return nil, err
	}
	resp := &varvev1.DumpResponse{At: c.At}
	if req.Msg.Map == varvev1.Map_MAP_CT || req.Msg.Map == varvev1.Map_MAP_NAT {
		if !c.IsCurrent() {
			return nil, apierr.Invalid("map: flows are not in the log, so only a running agent can list its current flows")
		}
		if req.Msg.Map == varvev1.Map_MAP_NAT {
			resp.Nat, err = s.natRows(ctx, only)
		} else {
			resp.Flows, err = s.flows(ctx, only)
		}
		return connect.NewResponse(resp), err
	}
	desired, err := c.Tables(ctx)
	if err != nil {
		return nil, err
	}
	d, have := DumpMap{Legend: NewLegend(c.View, desired, s.Node), Only: only}, desired
	switch {
	case c.IsCurrent() && req.Msg.Map == varvev1.Map_MAP_FQDN && desired == nil:
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("nothing is in force yet"))
	case c.IsCurrent() && req.Msg.Map == varvev1.Map_MAP_FQDN:
		resp.Names, err = s.kernelNames(ctx, d)
		return connect.NewResponse(resp), apierr.Internal(err)
	case c.IsCurrent():
		d.Ifindex = s.Kernel.Ifindex
		have, err = s.Kernel.KernelTables(ctx)
		if err != nil {
			return nil, apierr.Internal(err)
		}
	case have == nil:
		return nil, apierr.NotFound("node %q was not in the cluster at revision %d%s", s.Node, c.View.Revision(), apierr.NodeHint(c.View, s.Node))
	}
	for _, m := range BPFMaps {
		if kind := m.Messages(); kind == req.Msg.Map && (kind != varvev1.Map_MAP_UNSPECIFIED || m.Command() == req.Msg.Name) {
			return connect.NewResponse(resp), apierr.Internal(m.Dump(d, have, resp))
		}
	}
	return nil, apierr.Invalid(
		"map: unknown; give MAP_ENDPOINT, MAP_IPCACHE, MAP_POLICY, MAP_CLASS, MAP_FQDN, MAP_CT or MAP_NAT, or the name of another map",
	)
}

func (s *DatapathService) flows(ctx context.Context, only states.Only) ([]*varvev1.ConntrackRow, error) {
	var flows []datapath.Flow
	err := s.Kernel.Flows(ctx, func(f datapath.Flow) error {
		if concerns(f, only) {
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

// concerns returns whether a wanted endpoint is at one of the flow's ends.
func concerns(f datapath.Flow, only states.Only) bool {
	return only.Keeps(func(ep *fsm.Endpoint) bool {
		return slices.ContainsFunc([]netip.Addr{f.Src.Addr(), f.Dst.Addr()}, func(a netip.Addr) bool { return a == ep.IPv4 || a == ep.IPv6 })
	})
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

// Counters implements DatapathService.
func (s *DatapathService) Counters(
	context.Context, *connect.Request[varvev1.CountersRequest],
) (*connect.Response[varvev1.CountersResponse], error) {
	counters, lost, err := s.Kernel.Counters()
	if err != nil {
		return nil, apierr.Internal(err)
	}
	resp := &varvev1.CountersResponse{EventsLost: lost}
	for _, c := range counters {
		resp.Counters = append(resp.Counters, &varvev1.Counter{
			Reason: c.Reason.String(), Direction: convert.Direction(c.Direction), Packets: c.Packets, Bytes: c.Bytes, Audited: c.Audited,
		})
	}
	return connect.NewResponse(resp), nil
}

// kernelNames returns the map's rows in the kernel. Their causes are added if the log has them.
func (s *DatapathService) kernelNames(ctx context.Context, d DumpMap) (out []*varvev1.FQDNRow, err error) {
	opened, err := d.Tables.Opened(d.View)
	if err != nil {
		return nil, err
	}
	rows, err := s.Kernel.Names(ctx)
	for _, k := range rows {
		if !d.KeepsID(k.Endpoint) {
			continue
		}
		r := d.FQDNRow(k.Endpoint, k.Addr, k.Class, k.Expires)
		if row, ok := opened.Get(projections.OpenedKey{Endpoint: k.Endpoint, Addr: k.Addr}); ok {
			r.Rules, r.Revisions = convert.Cause(row.Cause)
		}
		out = append(out, r)
	}
	return out, err
}
