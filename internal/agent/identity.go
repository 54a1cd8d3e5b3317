package agent

import (
	"context"
	"errors"
	"net"
	"net/netip"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/ipam"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// join finds out which node of which cluster this machine is.
func (s start) join(ctx context.Context, cfg node.Config, j nodes.JoinConfig, stored *nodes.Stored) (m machine, err error) {
	if s.change != nil && s.change.Former {
		if err := j.LeaveFormerCluster(ctx, stored.ID); err != nil {
			return m, err
		}
		stored, s.change, j.Change = j.Read(ctx), nil, nil
	}
	if cfg.Orchestrator != nil && stored.Known && !s.named {
		cfg.Node = stored.ID.Node
	}
	m = machine{Config: cfg, start: s, id: cluster.Identity{Cluster: cfg.Cluster, Node: cfg.Node}, chooser: new(hostnet.Chooser)}
	if cfg.Orchestrator != nil {
		if m.Config, m.description, err = s.askOrchestrator(ctx, cfg, !stored.Known || s.removed); err != nil {
			return m, err
		}
	}
	if err := doctor.CheckFirstStart(ctx, &m.Config); err != nil { // before the log has the pool, and before the machine changes
		return m, err
	}
	j.Node = m.Node
	j.Worker = m.Worker
	j.Registry = m.Registry()
	j.Invitation = (*nodes.Invitation)(m.invitation)
	j.Request = func() member.JoinRequest { return m.joinRequest(m.finder()) }
	j.AwaitOperator, j.OnWait = m.awaitOperator, s.met.NotReady
	m.id, m.decision, err = nodes.Identity(ctx, j, stored)
	if err = errors.Join(err, j.Release()); err != nil {
		return m, err
	}
	if m.id == stored.ID && s.change == nil {
		m.enforced = log.Revision(stored.Enforced)
	}
	if m.Node != m.id.Node {
		m.Logger.Info("the hostname has changed, and the node keeps its stored name", "hostname", m.Node, "node", m.id.Node)
	}
	m.Cluster, m.Node, m.votes = m.id.Cluster, m.id.Node, member.Votes(m.StateDir)
	if m.Config, err = node.WithOldDefaults(m.Config); err != nil {
		return m, err
	}
	m.epoch, err = epoch.Load(m.StateDir)
	return m, err
}

// finder returns what chooses the addresses of a machine that has no port yet.
func (m machine) finder() self.Finder {
	return self.Finder{
		Identity: m.id, ClusterAddress: m.ClusterAddress, NodeAddresses: m.NodeAddresses, MachineAddresses: m.addresses, Undescribed: m.undescribed,
		IPv4Range: m.IPv4Range, IPv6Range: m.IPv6Range, Chooser: m.chooser, Logger: m.Logger,
	}
}

// joinRequest describes this machine for a cluster that it wants to join.
func (m machine) joinRequest(addresses self.Finder) member.JoinRequest {
	listen := m.ClusterAddress
	if host := addresses.Advertised(); host != "" && len(m.NodeAddresses)+len(m.addresses) > 0 {
		_, number, _ := net.SplitHostPort(listen)
		listen = net.JoinHostPort(host, number)
	}
	a := member.JoinRequest{
		Token: m.Token, Node: m.Node, PeerAddress: listen, Version: m.Version, Zone: m.Zone, Worker: m.Worker, Cluster: m.Cluster,
	}
	a.StateDir = m.StateDir
	for _, r := range []netip.Prefix{m.IPv4Range, m.IPv6Range} {
		if r.IsValid() {
			a.Ranges = append(a.Ranges, r.String())
		}
	}
	return a
}

// watchEpoch starts to watch for a lost quorum. It returns nil if the orchestrator cannot prove that a machine is gone.
func (m machine) watchEpoch(ctx context.Context, network *network, restart func(error)) (*nodes.JoinWatcher, error) {
	registry := m.Registry()
	if registry == nil {
		return nil, nil
	}
	w, err := nodes.Watch(ctx, nodes.WatchConfig{
		Identity: m.id, StateDir: m.StateDir, Registry: registry, Authority: network.credentials.Authorities,
		Epoch: m.epoch.Epoch, MayVote: !m.Worker, Votes: m.votes, Request: m.joinRequest(network.finderOf(m)),
		Latest: &network.latest, Voters: network.peers.Voters, Restart: restart, Logger: m.Logger,
	})
	if err == nil {
		m.parts.Add(w)
	}
	return w, err
}

// author returns what appends the events of this node's agent.
func (m machine) author(l *raftlog.Log) self.Author { return self.Author{Identity: m.id, Log: l} }

// ranges returns what asks the cluster for this node's address ranges.
func (m machine) ranges(l *raftlog.Log) ipam.Ranges {
	return ipam.Ranges{Author: m.author(l), Log: l, Orchestrated: m.PodRanges, Logger: m.Logger}
}
