package agent

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"net/netip"

	"github.com/varve-net/varve/agent/internal/hostnet"
	"github.com/varve-net/varve/agent/internal/ipam"
	"github.com/varve-net/varve/agent/internal/join"
	"github.com/varve-net/varve/agent/internal/self"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/feature/bgp/link"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/log/raftlog"
)

// join finds out which node of which cluster this machine is.
func (s start) join(ctx context.Context, cfg Config) (m machine, err error) {
	own, err := cluster.LoadIdentity(cfg.StateDir)
	if errors.Is(err, fs.ErrNotExist) {
		own, err = cluster.Identity{}, nil
	}
	if err != nil {
		return m, err
	}
	kernel := dataplane.Config{PinDir: cfg.BPFRoot, HostRecord: HostRecord(cfg.StateDir)}
	if s.change != nil && s.change.Former {
		former := join.Config{StateDir: cfg.StateDir, DNSSocket: cfg.DNSSocket, Speaker: link.FolderOf(cfg.Socket), Kernel: kernel, Logger: cfg.Logger}
		if err := former.LeaveFormerCluster(ctx, own); err != nil {
			return m, err
		}
		own, s.change = cluster.Identity{}, nil
	}
	m = machine{Config: cfg, start: s, id: cluster.Identity{Cluster: cfg.Cluster, Node: cfg.Node}, chooser: new(hostnet.Chooser)}
	if cfg.Orchestrator != nil {
		if m.Config, m.description, err = s.askOrchestrator(ctx, cfg, own.Node == "" || s.removed); err != nil {
			return m, err
		}
	}
	m.id, err = join.Identity(ctx, join.Config{
		StateDir: m.StateDir, DNSSocket: m.DNSSocket, Kernel: kernel,
		Cluster: m.Cluster, Node: m.Node, Join: m.Join, Token: m.Token, Reset: m.Reset, Archive: m.Archive,
		NoPort: m.ClusterAddress == ClusterAddressOff, Worker: m.Worker,
		Orchestrated: m.Orchestrator != nil, Registry: m.registry(), Invitation: (*join.Invitation)(m.invitation),
		Removed: s.removed, Change: s.change, Request: func() member.JoinRequest { return m.joinRequest(m.finder()) },
		Speaker: link.FolderOf(m.Socket), FindMissing: m.findMissing, AwaitOperator: m.awaitOperator, OnWait: s.met.NotReady, Logger: m.Logger,
	}, own)
	if err != nil {
		return m, err
	}
	m.Cluster, m.votes = m.id.Cluster, member.Votes(m.StateDir)
	if m.Config, err = withOldDefaults(m.Config); err != nil {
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
func (m machine) watchEpoch(ctx context.Context, network *network, restart func(error)) (*join.Watcher, error) {
	registry := m.registry()
	if registry == nil {
		return nil, nil
	}
	w, err := join.Watch(ctx, join.WatchConfig{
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
