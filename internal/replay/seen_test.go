package replay

import (
	"context"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/flows"
)

type oneRow flows.Flow

func (r *oneRow) Read(_ context.Context, _, _ int64, flow func(*flows.Flow) error, _ func(flows.Gap) error) error {
	return flow((*flows.Flow)(r))
}

func TestASuggestionSaysWhatARowHides(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		server string
		names  []string
		varies flows.Varies
		lacks  uint64
	}{
		"pods":                  {server: "shop/db-0", varies: flows.VariesSrc | flows.VariesDst},
		"addresses of one name": {names: []string{"s3.test."}, varies: flows.VariesDst},
		"addresses":             {varies: flows.VariesDst, lacks: 9},
		"ports":                 {server: "shop/db-0", varies: flows.VariesPort, lacks: 9},
	} {
		row := &oneRow{
			Key: flows.Key{SrcName: "shop/web-0", DstName: c.server}, DstNames: c.names, Count: 10, Spread: flows.Spread{Varies: c.varies},
		}
		u := usefulFlows{record: row, lacks: &varvev1.FlowGap{ToUnixNs: 5}}
		err := u.Read(t.Context(), 0, 5, func(*flows.Flow) error { return nil }, nil)
		if err != nil || u.lacks.Overflowed != c.lacks {
			t.Errorf("%s: %d connections are missing, want %d; %v", name, u.lacks.Overflowed, c.lacks, err)
		}
	}
}
