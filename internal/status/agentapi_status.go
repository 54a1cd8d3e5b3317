package status

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/health"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// The code in agentapi*.go implements AgentService: the node's status, and links to its web UI.

// AgentLog is the part of server.Log that this package calls.
type AgentLog interface {
	Head() (log.Revision, log.Hash)
}

// AgentProjector is the part of server.Projector that this package calls.
type AgentProjector interface {
	InForce() (fsm.View, *projections.Tables)
	Hold(ctx context.Context, fn func(fsm.View, *projections.Tables) error) error
	Err() error
}

// AgentKernel is the part of server.Kernel that this package calls.
type AgentKernel interface {
	Verify(ctx context.Context, hold func(func(*projections.Tables)) error) (*projections.Tables, []datapath.Difference, error)
	Capacities() map[string]int
}

// AgentNames is the part of server.Names that this package calls.
type AgentNames interface {
	Verify(ctx context.Context) (int, []datapath.Difference, error)
}

// AgentService has the handlers of varve.v1.AgentService.
type AgentService struct {
	Node       string
	Info       feature.Info
	Votes      bool
	Log        AgentLog
	Projector  AgentProjector
	Kernel     AgentKernel
	Names      AgentNames   // nil: there is no DNS proxy
	Flows      *flows.Store // nil: flows are not recorded
	OtherNodes fanout.Nodes
	Drift      func() health.DriftReport                        // nil: not checked
	StatusOnly []health.Check                                   // lines of the status that are no part of the node's health
	Reached    func() []*varvev1.ReachedNode                    // nil: there are no probes
	Page       func(api http.Handler, allowChanges bool) string // makes a link to the web UI; may be nil
	HandlerFor func(*access.Peer) http.Handler                  // serves the API with the rights of a client
	Access     access.Authenticator
	Local      *workload.Local
	States     *states.Reader
	Checker    *health.Checker
}

// Status implements AgentService.
func (s *AgentService) Status(
	ctx context.Context, req *connect.Request[varvev1.StatusRequest],
) (*connect.Response[varvev1.StatusResponse], error) {
	s.States.AwaitEnforced(ctx)
	view, tables := s.Projector.InForce()
	resp := s.status(view, tables)
	if req.Msg.Verify {
		kernel, err := s.readKernel(ctx)
		if err != nil {
			return nil, err
		}
		view, tables, resp = kernel.view, kernel.want, s.status(kernel.view, kernel.want)
		resp.Checks = []*varvev1.Check{health.Result(ctx, health.Check{Name: "kernel", Run: s.checkKernel(kernel, resp)})}
	}
	resp.Checks = append(health.Run(ctx, append(s.Checker.All(view, tables), s.StatusOnly...)), resp.Checks...)
	if req.Msg.Reach {
		resp.Reach = s.reach(ctx)
	}
	return connect.NewResponse(resp), nil
}

// Reach implements AgentService.
func (s *AgentService) Reach(ctx context.Context, _ *connect.Request[varvev1.ReachRequest]) (*connect.Response[varvev1.ReachResponse],
	error) {
	return connect.NewResponse(s.reach(ctx)), nil
}

// reach returns which nodes this one reaches. If the caller is not a node, it also asks all other nodes.
func (s *AgentService) reach(ctx context.Context) *varvev1.ReachResponse {
	out := new(varvev1.ReachResponse)
	if s.Reached != nil {
		out.Nodes = append(out.Nodes, &varvev1.NodeReach{Node: s.Node, To: s.Reached()})
	}
	ctx, cancel := context.WithTimeout(ctx, fanout.Timeout)
	defer cancel()
	fanout.Ask(ctx, s.OtherNodes, func(ctx context.Context, o fanout.Node) (*connect.Response[varvev1.ReachResponse], error) {
		return varvev1connect.NewAgentServiceClient(o.HTTP, o.URL).Reach(ctx, connect.NewRequest(&varvev1.ReachRequest{}))
	}, func(node string, r *connect.Response[varvev1.ReachResponse], err error) {
		if err != nil {
			out.Silent = append(out.Silent, node)
		} else {
			out.Nodes = append(out.Nodes, r.Msg.Nodes...)
		}
	})
	slices.SortFunc(out.Nodes, func(a, b *varvev1.NodeReach) int { return strings.Compare(a.Node, b.Node) })
	slices.Sort(out.Silent)
	return out
}

// status describes the view in force. The view does not change meanwhile, but the log may already be ahead of
// it.
func (s *AgentService) status(view fsm.View, tables *projections.Tables) *varvev1.StatusResponse {
	info := s.Info
	head, chain := s.Log.Head()
	digest := view.Digest()
	resp := &varvev1.StatusResponse{
		Version:              info.Version,
		Cluster:              info.Cluster,
		Node:                 info.Node,
		ServerId:             info.ServerID,
		Pid:                  uint64(info.PID),
		StartedUnixNs:        info.StartedUnixNS,
		Revision:             uint64(head),
		Chain:                chain[:],
		StateDigest:          digest[:],
		Epoch:                view.Recovery().Epoch,
		Votes:                s.Votes,
		ReplayedEvents:       info.ReplayedEvents,
		ReplayNanoseconds:    uint64(info.ReplayNS),
		BootstrapNanoseconds: uint64(info.BootstrapNS),
		BootstrapRowsWritten: info.BootstrapWritten,
	}
	sizes := view.Sizes()
	resp.Identities, resp.Policies = uint32(sizes.Identities), uint32(sizes.Policies)
	for range s.Local.Of(view) {
		resp.Endpoints++
	}
	if recorded.Log(view) {
		resp.Endpoints += uint32(sizes.Endpoints)
	} else if tables != nil {
		resp.AppliedRevision = uint64(tables.Revision)
		d := tables.Digest()
		resp.TablesDigest = d[:]
		resp.Tables = s.tableStatus(tables)
	}
	if s.Drift != nil {
		resp.Drift = driftStatus(s.Drift())
	}
	if s.Flows != nil {
		flows := make(chan *varvev1.FlowStoreStatus, 1)
		go func() { flows <- s.flowStatus() }()
		select {
		case resp.Flows = <-flows:
		case <-time.After(health.Timeout): // its disk hangs, which the checks report
		}
	}
	return resp
}

func (s *AgentService) tableStatus(t *projections.Tables) []*varvev1.TableStatus {
	capacity := s.Kernel.Capacities()
	var out []*varvev1.TableStatus
	for _, sum := range t.Summaries() {
		out = append(out, &varvev1.TableStatus{Name: sum.Map, Rows: uint64(sum.Rows), Capacity: uint64(capacity[sum.Map]), Digest: sum.Digest[:]})
	}
	return out
}

// kernelState is what the kernel had while one view was in force.
type kernelState struct {
	view       fsm.View
	want, have *projections.Tables
	diffs      []datapath.Difference
	err        error
}

// readKernel compares the maps with the tables in force. If that fails, the state has the reason, and the view in force now.
func (s *AgentService) readKernel(ctx context.Context) (kernelState, error) {
	var k kernelState
	k.view, k.want = s.Projector.InForce()
	k.have, k.diffs, k.err = s.Kernel.Verify(ctx, func(mark func(*projections.Tables)) error {
		return s.Projector.Hold(ctx, func(view fsm.View, tables *projections.Tables) error {
			if tables == nil {
				return errors.New("nothing is in force yet")
			}
			k.view, k.want = view, tables
			mark(tables)
			return nil
		})
	})
	return k, ctx.Err()
}

func (s *AgentService) checkKernel(k kernelState, resp *varvev1.StatusResponse) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		if k.err != nil {
			return "", k.err
		}
		tables, have, diffs := k.want, k.have, k.diffs
		d := have.Digest()
		resp.KernelDigest = d[:]
		for i, sum := range have.Summaries() {
			resp.Tables[i].KernelDigest = sum.Digest[:]
		}
		for _, x := range diffs {
			resp.Differences = append(resp.Differences,
				&varvev1.Difference{Table: x.Map, Kind: x.Kind.String(), Key: x.Key, Want: x.Want, Have: x.Have})
		}
		// The log gets DNS answers a moment after the kernel. So the map for DNS names is compared with the
		// data of the DNS proxy, which alone writes it.
		names, err := s.verifyNames(ctx, resp)
		if err != nil {
			return "", err
		}
		if n := len(diffs) + names; n > 0 {
			return "", fmt.Errorf("%d rows differ from the tables computed from the log", n)
		}
		if want := tables.Digest(); want != d {
			return "", fmt.Errorf("digest %s, but the tables computed from the log have %s", d, want)
		}
		if s.Projector.Err() != nil {
			return "equal to the tables last written, but those are not what the log says now: see the check projection", nil
		}
		return "equal to the tables computed from the log, digest " + fmt.Sprintf("%.8s", d), nil
	}
}

// verifyNames lets the DNS proxy check the map `fqdn`, and returns how many rows differ.
func (s *AgentService) verifyNames(ctx context.Context, resp *varvev1.StatusResponse) (int, error) {
	if s.Names == nil {
		return 0, nil
	}
	n, told, err := s.Names.Verify(ctx)
	if err != nil {
		return 0, fmt.Errorf("cannot check the map fqdn: %w", err)
	}
	for _, x := range told {
		resp.Differences = append(resp.Differences,
			&varvev1.Difference{Table: x.Map, Kind: x.Kind.String(), Key: x.Key, Want: x.Want, Have: x.Have})
	}
	return n, nil
}

// flowStatus returns the part of status about the flow record.
func (s *AgentService) flowStatus() *varvev1.FlowStoreStatus {
	if s.Flows == nil {
		return nil
	}
	st := s.Flows.Stats()
	out := &varvev1.FlowStoreStatus{
		FromUnixNs: st.FromNS, ToUnixNs: st.ToNS, Bytes: uint64(st.Bytes), MaxBytes: uint64(s.Flows.MaxBytes), Segments: uint64(st.Segments),
		Lost: st.Lost, Overflowed: st.Overflowed,
	}
	if st.Err != nil {
		out.Error = st.Err.Error()
	}
	return out
}

func driftStatus(r health.DriftReport) *varvev1.DriftStatus {
	out := &varvev1.DriftStatus{Found: r.Found, Repaired: r.Repaired}
	if r.Last != nil {
		out.Last = convert.Drift(r.Last.Drift, r.Last.At.UnixNano())
	}
	if !r.Checked.IsZero() {
		out.CheckedUnixNs = r.Checked.UnixNano()
	}
	for _, k := range datapath.DriftKinds {
		if n := r.Kinds[k]; n > 0 {
			out.Kinds = append(out.Kinds, &varvev1.DriftCount{Kind: string(k), Found: n})
		}
	}
	for _, d := range r.Open {
		out.Open = append(out.Open, convert.Drift(d.Drift, d.At.UnixNano()))
	}
	return out
}
