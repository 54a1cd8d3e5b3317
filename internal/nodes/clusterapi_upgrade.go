package nodes

import (
	"context"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/x/timing"
)

// endWait is how long Upgrade waits for the end of an upgrade to be known. The leader says it in the answer to a report.
const endWait = 4 * time.Second

// Upgrade implements ClusterService.
func (s *ClusterService) Upgrade(
	ctx context.Context, _ *connect.Request[varvev1.UpgradeRequest],
) (*connect.Response[varvev1.UpgradeResponse], error) {
	followers := s.oldFollowers(ctx)
	ctx, cancel := context.WithTimeout(ctx, endWait)
	defer cancel()
	for {
		out := s.upgradeStatus()
		out.OldFollowers = followers
		endsByItself := out.Unfinished && len(out.OtherVersions) == 0 && !out.Manual
		if !endsByItself || out.EndsUnixNs != 0 || !timing.Sleep(ctx, endWait/40) {
			return connect.NewResponse(out), nil
		}
	}
}

// oldFollowers asks all nodes. Those of a silent node are missing.
func (s *ClusterService) oldFollowers(ctx context.Context) (all []string) {
	if s.Members == nil || !upgrade.Of(s.Log.View(), s.Version).Unfinished {
		return nil
	}
	for _, name := range s.Members.OldFollowers.Names() {
		all = append(all, name+" at "+s.Node)
	}
	ctx, cancel := context.WithTimeout(ctx, fanout.Timeout)
	defer cancel()
	fanout.Ask(ctx, s.OtherNodes, func(ctx context.Context, o fanout.Node) (*connect.Response[varvev1.UpgradeResponse], error) {
		return varvev1connect.NewClusterServiceClient(o.HTTP, o.URL).Upgrade(ctx, connect.NewRequest(new(varvev1.UpgradeRequest)))
	}, func(_ string, answer *connect.Response[varvev1.UpgradeResponse], err error) {
		if err == nil {
			all = append(all, answer.Msg.OldFollowers...)
		}
	})
	slices.Sort(all)
	return all
}

func (s *ClusterService) upgradeStatus() *varvev1.UpgradeResponse {
	view := s.Log.View()
	status := upgrade.Of(view, s.Version)
	out := &varvev1.UpgradeResponse{
		Unfinished:         status.Unfinished,
		Version:            status.Version,
		FinishedRevision:   uint64(view.FinishedUpgrade().Revision),
		Previous:           status.Previous,
		OtherVersions:      status.OtherVersions,
		WaitingFeatures:    status.Features,
		WaitingCorrections: status.Corrections,
	}
	if !status.Unfinished || s.Members.UpgradeEndsNS == nil {
		return out
	}
	ends := s.Members.UpgradeEndsNS()
	out.Manual = ends == upgrade.EndManual
	if !out.Manual && len(status.OtherVersions) == 0 {
		out.EndsUnixNs = ends
	}
	return out
}

// FinishUpgrade implements ClusterService.
func (s *ClusterService) FinishUpgrade(
	ctx context.Context, _ *connect.Request[varvev1.FinishUpgradeRequest],
) (*connect.Response[varvev1.FinishUpgradeResponse], error) {
	view := s.Log.View()
	status := upgrade.Of(view, s.Version)
	if len(status.OtherVersions) > 0 {
		return nil, apierr.FailedPrecondition("these nodes do not have version %s: %s; give all nodes the same version, "+
			"and remove those that are gone with `varve node remove`", s.Version, upgrade.ListNodes(status.OtherVersions))
	}
	out := &varvev1.FinishUpgradeResponse{Version: s.Version, Revision: uint64(view.FinishedUpgrade().Revision)}
	if !status.Unfinished {
		return connect.NewResponse(out), nil
	}
	r, err := s.Writer.AppendChecked(ctx, upgrade.Finish(view, s.Version))
	if err != nil {
		return nil, err
	}
	out.Revision = uint64(r.Revision)
	out.Changed = true
	return connect.NewResponse(out), nil
}
