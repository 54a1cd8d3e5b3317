package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/agent/apisocket"
	"github.com/varve-net/varve/internal/agent/gc"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/policies"
	"github.com/varve-net/varve/internal/recorder"
	"github.com/varve-net/varve/internal/witnesses"
	"github.com/varve-net/varve/projections"
)

// How long the API waits for the cluster's objects: at the first start, and at later ones.
const (
	firstList = time.Minute
	laterList = 5 * time.Second
)

// Record runs a recorder until ctx ends: the log, its audits and the API of a cluster whose network is not varve
// (ADR 137). It needs no rights on its machine. Of cfg, it uses what concerns the log, the flow record and the API.
func Record(ctx context.Context, cfg node.Config, r recorder.Sources) (err error) {
	cfg.Node, cfg.BPFRoot = recorded.Node, filepath.Join(cfg.StateDir, "no-pins")
	cfg.EnableIPv4, cfg.EnableIPv6 = true, false
	if err := errors.Join(cfg.Normalize(), r.Check(&cfg)); err != nil {
		return err
	}
	follower := &recorder.Follower{Source: r.Source, StateDir: cfg.StateDir, Logger: cfg.Logger}
	if err := follower.Load(ctx); err != nil {
		return err
	}
	s := start{parts: new(component.Set), began: time.Now()}
	s.named, s.waits, s.ready = true, func() {}, func() {}
	s.socket = &apisocket.Socket{Path: cfg.Socket, Group: cfg.Group, ReaderGroup: cfg.ReaderGroup, Logger: cfg.Logger}
	defer s.socket.Close()
	defer func() { err = errors.Join(err, s.parts.Close()) }()
	s.parts.Go(gc.Start())
	n, err := s.openRecordersLog(ctx, cfg)
	if err != nil {
		return err
	}
	listener, err := n.bindSocket()
	if err != nil {
		return err
	}
	follower.Log, follower.Cluster = n.log, n.Cluster
	follower.Host(n.log, policies.SettingsKeeper(n.env).Configure)
	if n.PolicySettings != nil {
		n.parts.Add(component.Status("policy-settings", func(context.Context) (string, error) {
			return n.log.View().PolicySettings().String(), nil
		}))
	}
	if err := follower.Resume(ctx, n.log); err != nil {
		return err
	}
	n.parts.Add(follower)
	return n.record(ctx, listener, follower, r)
}

// errRecordersLog is the error of an agent that would continue the log of a recorder.
var errRecordersLog = fmt.Errorf("%w: state-dir, archive: this is the log of a recorder, which no agent can use; give the agent its own",
	ErrConfig)

// openRecordersLog takes those steps of [run] that need no kernel.
func (s start) openRecordersLog(ctx context.Context, cfg node.Config) (n agent, err error) {
	s.met, err = openMetrics(cfg, s.parts)
	if err != nil {
		return n, err
	}
	settings := startSettings(cfg, true)
	settings.Release = func() error { return nil }
	settings.Enforce = func(context.Context, *nodes.Stored) error { return nil }
	n.machine, err = s.join(ctx, cfg, settings, settings.Read(ctx))
	if err != nil {
		return n, err
	}
	n.network, err = n.openNetwork(ctx)
	if err != nil {
		return n, err
	}
	replica, err := n.openLog(ctx, n.network)
	if err != nil {
		return n, err
	}
	if view := replica.log.View(); self.HasOthers(view, n.Node) && !recorded.Log(view) {
		return n, fmt.Errorf("%w: state-dir, archive: this is the log of agents; give the recorder its own", ErrConfig)
	}
	n.trustedReplica, err = n.checkPast(ctx, replica)
	if err != nil {
		return n, err
	}
	n.env = n.forFeatures()
	return n, n.stateChecked()
}

// record adds the remaining parts of a recorder, and runs all.
func (n agent) record(ctx context.Context, listener net.Listener, follower *recorder.Follower, r recorder.Sources) error {
	own, err := n.announceRecorder(ctx)
	if err != nil {
		return err
	}
	o := new(observers)
	o.heads = &witnesses.Signer{SigningKeys: own.Keys, Sync: n.log.History().SyncTo, Witnesses: n.witnesses, Announce: own.Announce}
	o.heads.Hold = func(_ context.Context, fn func(fsm.View, *projections.Tables) error) error {
		return fn(n.log.View(), nil)
	}
	n.parts.Add(o.heads)
	written := make(chan struct{})
	o.flows, err = r.TakeFlows(n.env, follower, n.flowsConfig(), written)
	if err != nil {
		return err
	}
	if err := n.observeFeatures(ctx, o, written); err != nil {
		return err
	}
	c, err := n.openMembership(o, own.PeerAddress, nil)
	if err != nil {
		return err
	}
	n.parts.Add(n.featureParts(memberStep)...)
	if r.Assertions != "" {
		n.parts.Add(&recorder.AssertionKeeper{Path: r.Assertions, Author: own.Author, Follower: follower, Logger: n.Logger})
	}
	n.env.Logins = r.Source
	n.env.AddStatusLine("objects", r.Source.CheckObjects)
	cfg, err := n.serverConfig(ctx, listener, o, c)
	if err != nil {
		return err
	}
	cfg.Log, cfg.NotEnforced = n.log, follower.Stale
	provideControllers(cfg, r.Source)
	api := n.newServer(cfg)
	n.parts.Add(component.Func(func(ctx context.Context) error {
		patience := laterList
		if seen, _ := follower.Current(); seen.IsZero() { // an answer would only say that a pod does not exist
			patience = firstList
		}
		wait, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		follower.AwaitCurrent(wait, false)
		n.met.Ready(n.logSources(api))
		defer n.met.NotReady("the recorder is stopping")
		api.RunChecks(ctx)
		n.Logger.Info("recording", "revision", n.log.View().Revision(), "took", time.Since(n.began), "socket", n.Socket)
		return api.Serve(ctx)
	}))
	if err := n.serveOthers(c, api); err != nil {
		return err
	}
	return n.serve(ctx, c)
}

func (n agent) announceRecorder(ctx context.Context) (own recorder.Node, err error) {
	own = recorder.Node{Author: n.author(n.log), Version: n.Version, PeerAddress: n.finderOf(n.machine).PeerAddress()}
	if n.backup != nil {
		config := cluster.FactsConfig{Log: n.log, View: n.log.View, Cluster: n.Cluster, Node: n.Node, Server: n.id.ServerID}
		facts, err := cluster.OpenFacts(config, filepath.Join(n.StateDir, "facts"), n.Logger)
		if err != nil {
			return own, err
		}
		if err := errors.Join(n.backup.Record(ctx, facts), facts.Close()); err != nil {
			return own, err
		}
	}
	own.Keys = witnesses.OpenKeys(n.StateDir, n.id, n.Logger)
	return own, own.Announce(ctx)
}
