package agent

import (
	"context"
	"maps"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/agent/gc"
	"github.com/varve-net/varve/internal/backup"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/networking"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/internal/witnesses"
)

// loadKernel starts to load the datapath. The result waits for it.
func (m machine) loadKernel() func() (*dataplane.Dataplane, error) {
	loaded := inBackground(func() (*dataplane.Dataplane, error) {
		defer gc.MapsLoaded()
		c := m.KernelConfig(m.mapSizes)
		c.Owner = m.id.ServerID
		return dataplane.Load(c)
	})
	m.parts.OnClose(func() error {
		if kernel, err := loaded(); err == nil { // else openKernel has returned the error
			return kernel.Close()
		}
		return nil
	})
	return loaded
}

// withRoom loads the datapath again if the state needs larger maps. A first round that fails would cost a whole start for each map.
func (n agent) withRoom(loaded func() (*dataplane.Dataplane, error)) (*dataplane.Dataplane, error) {
	kernel, err := loaded()
	if err != nil || n.Services == nil {
		return kernel, err
	}
	larger := reconcile.GrowthForState(n.log.View(), kernel.Capacities(), node.MapSizes(&n.Config))
	if len(larger) == 0 {
		return kernel, nil
	}
	n.Logger.Info("the state needs larger maps", "entries", map[string]uint32(larger))
	maps.Copy(n.mapSizes, larger)
	if err := kernel.Close(); err != nil {
		return nil, err
	}
	return n.loadKernel()()
}

// host is a machine's kernel, set up for containers.
type host struct {
	kernel *dataplane.Dataplane
	mtu    *endpoint.MTU // of containers
	tunnel *networking.Overlay
}

// openKernel takes the kernel over from an earlier agent, and sets up the host.
func (n agent) openKernel(ctx context.Context, loaded func() (*dataplane.Dataplane, error)) (h host, err error) {
	n.met.NotReady("the datapath is being loaded")
	h.kernel, err = n.withRoom(loaded)
	if err != nil {
		return h, err
	}
	client := proxy.ClientConfig{StateDir: n.StateDir, Socket: n.DNSSocket, Child: n.DNSProxy == node.DNSProxyChild, Logger: n.Logger}
	if err := proxy.TakeOver(ctx, h.kernel, client); err != nil {
		return h, err
	}
	n.parts.OnClose(func() error { n.met.NotReady("the agent is stopping"); return nil }) // runs before the scraped parts close
	if private, err := bpf.IsPrivate(n.BPFRoot); err == nil && private {                  // only for the warning
		n.Logger.Warn("the pins are in a mount namespace of this process's own, as `ip netns exec` makes one: when its last process ends, "+
			"containers lose network and policy; start the agent with `nsenter --net=/run/netns/NAME varve agent` instead", "bpf_root", n.BPFRoot)
	}
	n.env.Kernel = h.kernel
	if err := n.callFeatures(ctx, kernelStep); err != nil {
		return h, err
	}
	h.mtu, h.tunnel = n.env.Use[*endpoint.MTU](), n.env.Use[*networking.Overlay]()
	n.met.Bootstrapped(phaseBPF, time.Since(n.began))
	return h, nil
}

// journal has what appends the events that only this node can know.
type journal struct {
	facts     *cluster.Facts
	keys      *witnesses.SigningKeys
	announcer *self.Announcer
}

// openJournal opens the journal for events about this node, and appends those that the log lacks.
func (n agent) openJournal(ctx context.Context, h host) (j journal, err error) {
	c := cluster.FactsConfig{Log: n.log, View: n.log.View, Cluster: n.Cluster, Node: n.Node, Server: n.id.ServerID}
	j.facts, err = cluster.OpenFacts(c, filepath.Join(n.StateDir, "facts"), n.Logger)
	if err != nil {
		return j, err
	}
	n.parts.OnClose(j.facts.Close)
	if n.backup != nil {
		if err := n.backup.Record(ctx, j.facts); err != nil {
			return j, err
		}
	}
	j.keys = witnesses.OpenKeys(n.StateDir, n.id, n.Logger)
	j.announcer, err = self.Announce(ctx, self.Config{
		Finder:          n.finderOf(n.machine),
		Version:         n.Version,
		Zone:            n.Zone,
		Worker:          n.Worker,
		KubeAPIServer:   n.KubeAPIServer,
		PolicyAuditMode: n.PolicyAuditMode,
		KeepsRanges:     n.PodRanges,
		Labels:          n.NodeLabels,
		Enforcement:     n.Enforcement(),
		LBMode:          n.RecordedLBMode(),
		Native:          n.Native,
		TakesNative:     h.tunnel.Native(),
		Log:             n.log,
		Facts:           j.facts,
		Keys:            j.keys,
		BeforeAppend:    h.tunnel.AttachAtNewAddresses,
		Settings:        n.RecordedSettings(),
	})
	if err != nil {
		return j, err
	}
	backup.AbandonRestore(ctx, n.id, n.log, n.Logger)
	if err := nodes.RestoreEndpointsAfterJoin(ctx, n.StateDir, n.epoch, j.facts, n.Logger); err != nil {
		return j, err
	}
	n.env.Facts, n.env.Announcer = j.facts, j.announcer
	n.env.Provide(j.keys)
	n.parts.Add(j.announcer)
	return j, n.parts.Start(ctx, n.featureParts(journalStep)...)
}
