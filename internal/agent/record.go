package agent

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/varve-net/varve/internal/ipam"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// readOwnRecord completes the settings from the log's record of this node. Its endpoints get addresses from the
// configured ranges, or else from those that the cluster has given to this node. A node that the log does not
// know, because it founds a cluster or was restored under a new name, takes the first free range of each pool.
func (m machine) readOwnRecord(ctx context.Context, network *network, r trustedReplica, watcher *nodes.JoinWatcher) (none agent,
	err error) {
	if err := m.configure(ctx, r.log); err != nil {
		return none, err
	}
	view, err := self.Await(ctx, r.log, m.id, m.votes)
	if err != nil {
		return none, err
	}
	if nodes.JoinsWithoutToken(&m.Config) && !self.HasOthers(view, m.Node) {
		return none, fmt.Errorf("%w: join: this machine is a cluster of its own, so it needs --token; "+
			"`varve token create` on a node of the other cluster prints one", ErrConfig)
	}
	families, err := ipam.ChooseFamilies(ctx, &m.Config, view, m.podFamilies)
	if err != nil {
		return none, err
	}
	m.EnableIPv4, m.EnableIPv6 = families.IPv4, families.IPv6
	n := agent{machine: m, network: network, trustedReplica: r, watcher: watcher}
	if recorded, ok := self.In(view, m.id); ok {
		n.TakeRecord(recorded, m.undescribed)
	}
	for _, given := range []netip.Prefix{m.IPv4Range, m.IPv6Range} {
		if err := m.ranges(r.log).AddFamily(ctx, given, m.VoterLabel()); err != nil {
			return none, err
		}
	}
	n.IPv4Range = ipam.UsableRange(&m.Config, m.fixedRanges, view, m.IPv4Range)
	n.IPv6Range = ipam.UsableRange(&m.Config, m.fixedRanges, view, m.IPv6Range)
	if m.EnableIPv4 && !n.IPv4Range.IsValid() {
		n.IPv4Range, err = m.ranges(r.log).First(ctx, view.Settings().IPv4Pool)
	}
	if m.EnableIPv6 && !n.IPv6Range.IsValid() && err == nil {
		n.IPv6Range, err = m.ranges(r.log).First(ctx, view.Settings().IPv6Pool)
	}
	n.env = n.forFeatures()
	return n, err
}

// configure writes the address pools of a new cluster as the first event of its log.
func (m machine) configure(ctx context.Context, l *raftlog.Log) error {
	pools := m.PoolsEvent()
	if !m.votes || pools == nil {
		return nil
	}
	for range l.View().Nodes() {
		return nil // the log has events already
	}
	r, err := log.AppendOne(ctx, l, m.author(l).OfAdmin(pools))
	if r.Outcome == log.OutcomeRejected {
		err = fmt.Errorf("%w: cluster-pool: %s", ErrConfig, r.Reason)
	}
	return err
}
