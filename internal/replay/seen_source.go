package replay

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// SeenKernel is the part of server.Kernel that this package calls.
type SeenKernel interface {
	Flows(ctx context.Context, fn func(datapath.Flow) error) error
}

// SeenSource gives replays, suggestions and the search for unused rules their flows. So they cannot disagree about the traffic.
type SeenSource struct {
	Node    string
	Archive bool // the server answers from an archive
	Log     states.Source
	Kernel  SeenKernel
	Proxy   *proxy.DNSClient
}

// recent is how long ago a period may have ended, and still count as one that ends now.
const recent = time.Minute

// Flows returns the flows of a record, with the open connections if the record ends now. It stops asking the DNS proxy if
// that is slow.
func (s *SeenSource) Flows(ctx context.Context, record *flows.NodeRecord) (q audit.NodeQuery, err error) {
	endsNow := time.Since(time.Unix(0, record.ToNS)) < recent
	var waited time.Duration
	learned := func(ref fsm.EndpointRef, addr netip.Addr) []verdict.LearnedAddress {
		if waited >= proxy.DNSTimeout || !endsNow { // it knows only the present
			return nil
		}
		defer func(began time.Time) { waited += time.Since(began) }(time.Now())
		e, _ := s.Log.View().Endpoint(ref)
		return s.Proxy.Learned(ctx, e, addr, "")
	}
	q = audit.NodeQuery{Record: record, FromNS: record.FromNS, ToNS: record.ToNS, Node: record.Node, Learned: learned}
	if s.hasKernelOf(record.Node) && endsNow {
		q.Open, err = OpenConnections(ctx, s.Log.View(), s.Node, s.Kernel.Flows)
		if err != nil {
			return q, apierr.FromStream(fmt.Errorf("open connections: %w", err))
		}
	}
	return q, nil
}

func (s *SeenSource) hasKernelOf(node string) bool {
	return node == s.Node && !s.Archive && s.Node != recorded.Node
}

// CoverageGap returns a gap if a connection may have begun before a period, and the server has no conntrack to find it.
func (s *SeenSource) CoverageGap(period *varvev1.FlowPeriod, c *varvev1.Coverage) []finding.Gap {
	if !s.Archive || period.GetToUnixNs() != 0 {
		return nil
	}
	beginsNS := period.GetFromUnixNs()
	for _, n := range c.GetNodes() {
		if n.RecordedFromUnixNs != 0 {
			beginsNS = min(beginsNS, n.RecordedFromUnixNs)
		}
	}
	if beginsNS == period.GetFromUnixNs() {
		return nil
	}
	return []finding.Gap{{Kind: finding.OpenUnknown, TimeNS: beginsNS}}
}
