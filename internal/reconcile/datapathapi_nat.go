package reconcile

import (
	"context"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/projections"
)

var hookNames = map[abi.NATHook]string{
	abi.NATIn: "in", abi.NATOut: "out", abi.NATFromClient: "from-container", abi.NATToClient: "to-container",
}

// natRows returns the sorted NAT rows. If only is not nil, it returns those that have an address of these endpoints.
func (s *DatapathService) natRows(ctx context.Context, only states.Only) (out []*varvev1.NATRow, err error) {
	rows, err := s.Kernel.NATRows(ctx)
	if err != nil {
		return nil, apierr.Internal(err)
	}
	slices.SortFunc(rows, datapath.NATRow.Compare)
	for _, r := range rows {
		if concerns(datapath.Flow{Src: r.Src, Dst: r.Dst}, only) || concerns(datapath.Flow{Src: r.NewSrc, Dst: r.NewDst}, only) {
			out = append(out, &varvev1.NATRow{
				Protocol: projections.ProtocolText(r.Protocol), Hook: hookNames[r.Hook], Source: r.Src.String(), Destination: r.Dst.String(),
				TranslatedSource: r.NewSrc.String(), TranslatedDestination: r.NewDst.String(),
				ExpiresSeconds: uint32(max(0, r.ExpiresIn).Seconds()), Assured: r.Assured,
			})
		}
	}
	return out, nil
}
