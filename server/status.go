package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/projections"
)

type agentService struct{ *Server }

func (s agentService) Status(ctx context.Context, req *connect.Request[varvev1.StatusRequest]) (*connect.Response[varvev1.StatusResponse], error) {
	s.awaitInForce(ctx)
	view, tables := s.Projector.InForce()
	resp := s.status(view, tables)
	if req.Msg.Verify {
		err := s.Projector.Hold(ctx, func(v fsm.View, t *projections.Tables) error {
			view, tables, resp = v, t, s.status(v, t)
			resp.Checks = []*varvev1.Check{Check{"kernel", s.checkKernel(t, resp)}.result(ctx)}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	resp.Checks = append(runChecks(ctx, append(s.checks(view, tables), s.StatusOnly...)), resp.Checks...) // outside of Hold, so that a slow check delays no policy
	if req.Msg.Reach {
		resp.Reach = s.reach(ctx)
	}
	return connect.NewResponse(resp), nil
}

// Reach implements AgentService.
func (s agentService) Reach(ctx context.Context, _ *connect.Request[varvev1.ReachRequest]) (*connect.Response[varvev1.ReachResponse], error) {
	return connect.NewResponse(s.reach(ctx)), nil
}

// reach returns which nodes this one reaches. If the caller is not a node, it also asks all other nodes.
func (s agentService) reach(ctx context.Context) *varvev1.ReachResponse {
	out := new(varvev1.ReachResponse)
	if s.Server.Reach != nil {
		out.Nodes = append(out.Nodes, &varvev1.NodeReach{Node: s.Node, To: s.Server.Reach()})
	}
	ctx, cancel := context.WithTimeout(ctx, otherNodeTimeout)
	defer cancel()
	askOthers(ctx, s.Server, func(ctx context.Context, o OtherNode) (*connect.Response[varvev1.ReachResponse], error) {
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

// awaitInForce waits a moment until the newest revision is in force. If that does not happen, one of the checks
// reports it.
func (s *Server) awaitInForce(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = s.Projector.Wait(ctx, s.Log.View().Revision())
}

// status describes the view in force. The view does not change meanwhile, but the log may already be ahead of
// it.
func (s agentService) status(view fsm.View, tables *projections.Tables) *varvev1.StatusResponse {
	info := s.Info
	head, chain := s.Log.Head()
	digest := view.Digest()
	resp := &varvev1.StatusResponse{
		Version: info.Version, Cluster: info.Cluster, Node: info.Node, ServerId: info.ServerID, Pid: uint64(info.PID), StartedUnixNs: info.StartedUnixNS,
		Revision: uint64(head), Chain: chain[:], StateDigest: digest[:], Epoch: view.Recovery().Epoch,
		ReplayedEvents: info.ReplayedEvents, ReplayNanoseconds: uint64(info.ReplayNS),
		BootstrapNanoseconds: uint64(info.BootstrapNS), BootstrapRowsWritten: info.BootstrapWritten,
	}
	for range view.Identities() {
		resp.Identities++
	}
	for range view.Policies() {
		resp.Policies++
	}
	for range s.local.Of(view) {
		resp.Endpoints++
	}
	if tables != nil {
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
		case <-time.After(checkTimeout): // its disk hangs, which the checks report
		}
	}
	return resp
}

func (s agentService) tableStatus(t *projections.Tables) []*varvev1.TableStatus {
	capacity := s.Kernel.Capacities()
	var out []*varvev1.TableStatus
	for _, sum := range t.Summaries() {
		out = append(out, &varvev1.TableStatus{Name: sum.Map, Rows: uint64(sum.Rows), Capacity: uint64(capacity[sum.Map]), Digest: sum.Digest[:]})
	}
	return out
}

func (s agentService) checkLog(view fsm.View) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		head, chain := s.Log.Head()
		if head < view.Revision() {
			return "", fmt.Errorf("history ends at revision %d, the state is at %d: restart the agent to replay", head, view.Revision())
		}
		return fmt.Sprintf("revision %d, chain %.8s, kept from revision %d", head, chain, s.Log.First()), nil
	}
}

// checkHistory reports lost records. They matter only for questions about the past.
func (s agentService) checkHistory(context.Context) (string, error) {
	if s.Log.History() == nil {
		return "not checked; `varve log verify` reads the whole archive", nil
	}
	lost := s.Log.History().Lost()
	message, errs := "complete, as far as it was checked", []error(nil)
	for _, l := range s.awaited() {
		message = fmt.Sprintf("revisions %d to %d are being fetched from other voters", l.First, l.Last)
		if errors.Is(l.Err, log.ErrCorrupt) { // a gap; a node that has just joined lacks only the beginning
			errs = append(errs, fmt.Errorf("%s; if this lasts, check that all voters run", message))
		}
	}
	if len(lost)+len(errs) == 0 {
		return message, nil
	}
	for i, l := range lost {
		if i == maxLostNamed {
			errs = append(errs, fmt.Errorf("and %d more; `varve log verify` names the first", len(lost)-i))
			break
		}
		errs = append(errs, fmt.Errorf("revisions %d to %d are lost: %w", l.First, l.Last, l.Err))
	}
	return "", errors.Join(errs...)
}

// maxLostNamed is how many damaged places the status names.
const maxLostNamed = 4

// checkClock reports if the node's clock differs from those of most voters, or is behind the log's time.
func (s agentService) checkClock(context.Context) (string, error) {
	behind := s.Log.ClockBehind()
	if behind > raftlog.ClockTolerance {
		return "", fmt.Errorf("%s behind the log's time: new events get the time of the last one; correct the clock, "+
			"or, if it is right, wait until the leader sets the log's time back (all nodes must have a version that can)", behind.Round(time.Millisecond))
	}
	if err := s.Log.CheckClock(); err != nil {
		return "", err
	}
	return "not behind the log's time", nil
}

// checkProjection returns the health check that fails if the view is not in force within checkTimeout.
func (s agentService) checkProjection(view fsm.View, tables *projections.Tables) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		if err := s.Projector.Err(); err != nil {
			return "", err
		}
		if err := s.Projector.Wait(ctx, view.Revision()); errors.Is(err, context.DeadlineExceeded) {
			return "", fmt.Errorf("revision %d is not in force after %s; the kernel does not answer, or the node is overloaded", view.Revision(), checkTimeout)
		} else if err != nil {
			return "", err
		}
		if tables == nil {
			return "", fmt.Errorf("nothing is in force yet")
		}
		return fmt.Sprintf("revision %d in force", tables.Revision), nil
	}
}

// maxMapPressure is how full a map may be before its health check fails. In a fuller map the next change may not fit, since
// during a change the map has the old and the new rows.
const maxMapPressure = 0.9

// checkMaps reports maps that are nearly full.
func (s agentService) checkMaps(tables *projections.Tables) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		if tables == nil {
			return "nothing is in force yet", nil
		}
		capacity, uses, rows := s.Kernel.Capacities(), s.Kernel.MapUses(), tables.Need()
		for _, name := range slices.Sorted(maps.Keys(capacity)) {
			uses = append(uses, datapath.MapUse{Map: name, Used: rows[name], Room: capacity[name]})
		}
		fullest, most := "", 0.0
		var errs []error
		for _, m := range uses {
			if m.Map == "held" { // has a fixed size, and keeps rows for only two seconds; the limit for each container is enough
				continue
			}
			full := float64(m.Used) / float64(m.Room)
			if full >= most {
				fullest, most = m.Map, full
			}
			if full >= maxMapPressure {
				errs = append(errs, fmt.Errorf("map %s is %.0f%% full, %d of %d rows; raise its size with %s",
					m.Map, 100*full, m.Used, m.Room, datapath.SizeFlag(m.Map)))
			}
		}
		if len(errs) > 0 {
			return "", errors.Join(errs...)
		}
		return fmt.Sprintf("fullest is %s, %.0f%%", fullest, 100*most), nil
	}
}

// checkShares lists the endpoints that have used up a share. It does not fail, since other endpoints are not affected.
func (s agentService) checkShares(context.Context) (string, error) {
	var all []string
	for _, o := range s.Overuses() {
		all = append(all, o.Endpoint+" "+o.String())
	}
	if len(all) == 0 {
		return "no container has used up its share", nil
	}
	return strings.Join(all, "; "), nil
}

// checkEndpoints names an endpoint that is not ready. It does not fail, since a container can cause this, for
// example if it ends before its endpoint is deleted.
func (s agentService) checkEndpoints(view fsm.View) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		var ready, bad int
		var first string
		for _, ep := range s.local.Of(view) {
			if state := s.Endpoints.State(ep.Ref); state == "ready" {
				ready++
			} else if bad++; bad == 1 {
				first = ep.Ref.String() + ": " + state
			}
		}
		if bad > 0 {
			return fmt.Sprintf("%d ready, %d not; %s", ready, bad, first), nil
		}
		return fmt.Sprintf("%d ready", ready), nil
	}
}

func (s agentService) checkKernel(tables *projections.Tables, resp *varvev1.StatusResponse) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		if tables == nil {
			return "", fmt.Errorf("nothing is in force yet")
		}
		diffs, err := s.Kernel.Verify(ctx, tables)
		if err != nil {
			return "", err
		}
		have, err := s.Kernel.KernelTables(ctx)
		if err != nil {
			return "", err
		}
		d := have.Digest()
		resp.KernelDigest = d[:]
		for i, sum := range have.Summaries() {
			resp.Tables[i].KernelDigest = sum.Digest[:]
		}
		for _, x := range diffs {
			resp.Differences = append(resp.Differences, &varvev1.Difference{Table: x.Map, Kind: x.Kind.String(), Key: x.Key, Want: x.Want, Have: x.Have})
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
		return "equal to the tables computed from the log, digest " + fmt.Sprintf("%.8s", d), nil
	}
}

// verifyNames lets the DNS proxy check the map `fqdn`, and returns how many rows differ.
func (s agentService) verifyNames(ctx context.Context, resp *varvev1.StatusResponse) (int, error) {
	if s.Names == nil {
		return 0, nil
	}
	n, told, err := s.Names.Verify(ctx)
	if err != nil {
		return 0, fmt.Errorf("cannot check the map fqdn: %w", err)
	}
	for _, x := range told {
		resp.Differences = append(resp.Differences, &varvev1.Difference{Table: x.Map, Kind: x.Kind.String(), Key: x.Key, Want: x.Want, Have: x.Have})
	}
	return n, nil
}
