package agent

import (
	"context"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/server"
)

// bindSocket opens the socket of the API. It fails if another agent answers there.
func (n agent) bindSocket() (net.Listener, error) {
	listener, err := n.socket.Listen()
	if err == nil {
		n.parts.OnClose(func() error { listener.Close(); return nil }) // usually the server has closed it already
	}
	return listener, err
}

// provideControllers lets the features list the controllers of a source, if it has any. source may be nil.
func provideControllers(cfg server.Config, source any) {
	if lister, ok := source.(orchestrator.ControllerLister); ok {
		cfg.Shared.Provide(orchestrator.ListControllers(lister.Controllers))
	}
}

// openServer makes the API of an agent.
func (n agent) openServer(ctx context.Context, listener net.Listener, e *enforcer, o *observers, c *membership) (*server.Server, error) {
	cfg, err := n.serverConfig(ctx, listener, o, c)
	if err != nil {
		return nil, err
	}
	cfg.Info.BootstrapWritten = uint64(e.written.Total())
	cfg.Log, cfg.Projector, cfg.Endpoints = logWithFacts{n.log, e.facts}, e.loop, e.endpoints
	cfg.Enforced, cfg.NotEnforced, cfg.LockedDown = e.digests.All, n.notInForce(e, c), e.gaps.LockedDown
	cfg.Kernel, cfg.Firewalls = watchedKernel{e.kernel, n.met}, e.kernel.FirewallStatus
	cfg.Fit = e.grower.Checker()
	cfg.Monitor, cfg.Drift, cfg.Overuses = o.events, o.drift.Report, o.shares.List
	cfg.Workloads, cfg.NodeRanges = n.Orchestrator, n.NodeRanges()
	provideControllers(cfg, n.Orchestrator)
	cfg.DNSSocket, cfg.NoProxies = n.DNSSocket, n.NoProxies()
	cfg.StaysOpen, cfg.NoServices = n.staysOpen(), n.Services == nil
	cfg.DNSNameError = slices.Contains(n.DNSProxyArgs, "--tofqdns-dns-reject-response-code=nameError")
	if o.names != nil {
		cfg.Names = o.names
	}
	api := n.newServer(cfg)
	n.parts.Add(component.Func(api.Serve))
	n.met.Bootstrapped(phaseOverall, time.Since(n.began))
	api.RunChecks(ctx)
	n.met.Ready(n.sources(e, api))
	if n.PrometheusServeAddr != "" {
		n.parts.Go(func(ctx context.Context) { measurePolicyDelay(ctx, n.met, n.log, e.loop, n.Logger) })
	}
	n.Logger.Info("enforcing", "revision", e.loop.Current().Revision,
		"rows_written", e.written.Total(), "took", time.Since(n.began), "socket", n.Socket)
	return api, nil
}

// serverConfig takes the last step of the features. It returns those settings of the API that need no kernel, with the
// checks of all parts that were added until now.
func (n agent) serverConfig(ctx context.Context, listener net.Listener, o *observers, c *membership) (server.Config, error) {
	n.env.HandlerFor = func(lookup func() (server.Actor, error)) http.Handler {
		return n.env.Use[*server.Server]().HandlerFor(lookup)
	}
	n.env.Served = func() *feature.Shared { return n.env.Use[*server.Server]().Provided() }
	if err := n.callFeatures(ctx, serveStep); err != nil {
		return server.Config{}, err
	}
	cfg := server.Config{
		Listener:     listener,
		Group:        n.Group,
		ReaderGroup:  n.ReaderGroup,
		RestoreGroup: n.RestoreGroup,
		APIConfig:    n.env.API.APIConfig,
		Shared:       &n.env.API.Shared,
		Flows:        o.flows,
	}
	cfg.Info = server.Info{
		Version: n.Version, Cluster: n.Cluster, Node: n.Node, ServerID: n.id.ServerID, PID: os.Getpid(), StartedUnixNS: n.began.UnixNano(),
		ReplayedEvents: n.log.Replayed(), ReplayNS: int64(n.replayed), BootstrapNS: int64(time.Since(n.began)),
	}
	cfg.Cluster, cfg.Node = n.Cluster, n.Node
	cfg.Worker, cfg.TunnelPort = n.Worker, n.TunnelPort
	cfg.Past, cfg.Admit, cfg.Logger = n.past, upgrade.Admit, n.Logger
	cfg.Members, cfg.CA = c.Membership, c.Admitter.Authority
	cfg.Voters, cfg.OtherNodes = n.peers.Addresses, n.otherNodes
	for _, check := range n.parts.Checks() {
		cfg.Checks = append(cfg.Checks, server.Check(check))
	}
	credentials := func(context.Context) (string, error) { return checkCredentials(n.env.CredentialFiles) }
	cfg.Checks = append(inOrder(cfg.Checks), server.Check{Name: "credentials", Run: credentials})
	cfg.StatusOnly = inOrder(cfg.StatusOnly)
	return cfg, nil
}

// newServer makes the API. The caller must serve it.
func (n agent) newServer(cfg server.Config) *server.Server {
	api := server.New(cfg)
	n.env.Provide(api)
	n.parts.Go(api.WatchHealth)
	return api
}
