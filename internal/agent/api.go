package agent

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/agent/status"
	"github.com/varve-net/varve/internal/backup/lastbackup"
	"github.com/varve-net/varve/internal/bgp/bgpapi"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/internal/login/portal"
	"github.com/varve-net/varve/internal/server"
	"github.com/varve-net/varve/internal/ui/page"
)

// bindSocket opens the socket of the API. It fails if another agent answers there.
func (n node) bindSocket() (net.Listener, error) {
	listener, err := n.socket.Listen()
	if err == nil {
		n.parts.OnClose(func() error { listener.Close(); return nil }) // usually the server has closed it already
	}
	return listener, err
}

// openServer makes the API, with the checks of all parts that were added until now.
func (n node) openServer(ctx context.Context, listener net.Listener, e *enforcer, o *observers, c *membership) (*server.Server, error) {
	cfg := n.serverConfig(listener, o, c)
	cfg.Info.BootstrapWritten = uint64(e.written.Total())
	cfg.Log, cfg.Projector, cfg.Endpoints = logWithFacts{n.log, e.facts}, e.loop, e.endpoints
	cfg.InForce, cfg.NotInForce, cfg.LockedDown = e.digests.All, n.notInForce(e, c), e.gaps.LockedDown
	cfg.Kernel, cfg.Firewalls = watchedKernel{e.kernel, n.met}, e.kernel.FirewallStatus
	cfg.Shared.Provide(bgpapi.Speaker(e.bgp))
	cfg.Fit = e.grower.Checker()
	cfg.Monitor, cfg.Drift = o.events, o.drift.Report
	cfg.Overuses, cfg.Reach = o.shares.List, o.reach.Report
	cfg.Probe = o.reach.ProbeNow
	cfg.Workloads, cfg.NodeRanges = n.Orchestrator, n.nodeRanges()
	own := []server.Check{{Name: "owners", Run: c.owners.Status}, {Name: "secrets", Run: e.secrets.Check}}
	cfg.StatusOnly = slices.Concat(n.findingLines(), own, cfg.StatusOnly)
	cfg.DNSSocket, cfg.NoProxies = n.DNSSocket, n.NoProxies()
	cfg.StaysOpen, cfg.NoServices = n.staysOpen(), n.Services == nil
	cfg.DNSNameError = slices.Contains(n.DNSProxyArgs, "--tofqdns-dns-reject-response-code=nameError")
	if o.names != nil {
		cfg.Names = o.names
	}
	api, err := n.newServer(ctx, cfg, o)
	if err != nil {
		return nil, err
	}
	if err := n.openPortal(ctx, api, n.Orchestrator); err != nil {
		return nil, err
	}
	n.parts.Add(part.Func(api.Serve))
	n.met.Bootstrapped(phaseOverall, time.Since(n.began))
	api.RunChecks(ctx)
	n.met.Ready(n.sources(e, o, c, api))
	if n.PrometheusServeAddr != "" {
		n.parts.Go(func(ctx context.Context) { measurePolicyDelay(ctx, n.met, n.log, e.loop, n.Logger) })
	}
	n.Logger.Info("enforcing", "revision", e.loop.Current().Revision,
		"rows_written", e.written.Total(), "took", time.Since(n.began), "socket", n.Socket)
	return api, nil
}

// serverConfig returns those settings of the API that need no kernel.
func (n node) serverConfig(listener net.Listener, o *observers, c *membership) server.Config {
	info := server.Info{
		Version: n.Version, Cluster: n.Cluster, Node: n.Node, ServerID: n.id.ServerID, PID: os.Getpid(), StartedUnixNS: n.began.UnixNano(),
		ReplayedEvents: n.log.Replayed(), ReplayNS: int64(n.replayed), BootstrapNS: int64(time.Since(n.began)),
	}
	cfg := server.Config{
		Listener:     listener,
		Group:        n.Group,
		ReaderGroup:  n.ReaderGroup,
		RestoreGroup: n.RestoreGroup,
		Cluster:      n.Cluster,
		Node:         n.Node,
		Info:         info,
		Past:         n.past,
		Signer:       o.heads,
		Flows:        o.flows,
		TunnelPort:   n.TunnelPort,
		Checks:       status.InOrder(n.parts.Checks()),
		Logger:       n.Logger,
		Members:      c.Membership,
		Admit:        upgrade.Admit,
		Authority:    c.Admitter.Authority,
		Voters:       n.peers.Addresses,
		Worker:       n.Worker,
		OtherNodes:   n.otherNodes,
		Shared:       new(feature.Shared),
	}
	backups := lastbackup.Folder(n.StateDir)
	cfg.Shared.Provide(backups)
	cfg.ArchivedFlows, cfg.ArchivedFrom = o.archivedFlows.Store, o.archivedFlows.ArchivedFrom
	cfg.SendLastFlows = o.archivedFlows.SendLast
	cfg.StatusOnly = []server.Check{{Name: "backup", Run: func(context.Context) (string, error) {
		if _, err := trust.Load(filepath.Join(n.StateDir, member.AuthorityFile)); err != nil && c.Admitter.Authority != nil {
			return "", fmt.Errorf("the CA's key cannot be backed up, and the next start will wait for it; put the file back: %w", err)
		}
		known := lastbackup.Node{Now: time.Now(), Revision: n.log.View().Revision(), Votes: n.votes, Archive: n.archiveAge(o)}
		return backups.Describe(known), nil
	}}}
	if !n.ArchivesFlows() {
		cfg.StatusOnly = append(cfg.StatusOnly, server.Check{Name: "copies", Run: o.archivedFlows.CopiesStatus})
	}
	return cfg
}

// archiveAge is for [lastbackup.Node].
func (n node) archiveAge(o *observers) string {
	switch {
	case o.archive != nil:
		return o.archive.Age()
	case n.Archive != "":
		return "the voters know the age of the archive"
	}
	return ""
}

// newServer adds the web UI and the check of credentials to cfg. The caller must serve the result.
func (n node) newServer(ctx context.Context, cfg server.Config, o *observers) (*server.Server, error) {
	credentials := status.CredentialFiles{n.credentials.Err}
	if o.feed != nil {
		credentials = append(credentials, o.feed.CredentialsErr)
	}
	if o.archive != nil {
		credentials = append(credentials, o.archive.Archive.CredentialsErr)
	}
	if n.UI != nil {
		p, err := page.Open(ctx, page.Config{
			Address:  n.UI.Address,
			Listen:   n.listen,
			CertFile: n.UI.CertFile,
			KeyFile:  n.UI.KeyFile,
			Own:      n.credentials.Server().GetCertificate,
			Logger:   n.Logger,
		})
		if err != nil {
			return nil, err
		}
		n.parts.Add(p)
		cfg.Page = p.Link
		credentials = append(credentials, p.CredentialsErr)
	}
	cfg.Checks = append(cfg.Checks, server.Check{Name: "credentials", Run: credentials.Check})
	api := server.New(cfg)
	n.addDropEvents(api)
	n.parts.Add(part.Task(api.WatchHealth))
	return api, nil
}

// openPortal adds the part at which the orchestrator's users log in, if the settings ask for it.
func (n node) openPortal(ctx context.Context, api *server.Server, provider orchestrator.LoginProvider) error {
	if n.LoginAddress == "" {
		return nil
	}
	p, err := portal.Open(ctx, portal.Config{Address: n.LoginAddress, Provider: provider, API: api.HandlerFor, Logger: n.Logger})
	if err == nil {
		n.parts.Add(p)
	}
	return err
}
