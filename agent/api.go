package agent

import (
	"context"
	"net"
	"os"
	"slices"
	"time"

	"github.com/varve-net/varve/agent/internal/page"
	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/server"
)

// bindSocket opens the socket of the API. It fails if another agent answers there.
func (n node) bindSocket() (net.Listener, error) {
	listener, err := n.socket.listen()
	if err == nil {
		n.parts.OnClose(func() error { listener.Close(); return nil }) // usually the server has closed it already
	}
	return listener, err
}

// openServer makes the API, with the checks of all parts that were added until now.
func (n node) openServer(ctx context.Context, listener net.Listener, e *enforcer, o *observers, c *membership) (*server.Server, error) {
	info := server.Info{
		Version: n.Version, Cluster: n.Cluster, Node: n.Node, ServerID: n.id.ServerID, PID: os.Getpid(), StartedUnixNS: n.began.UnixNano(),
		ReplayedEvents: n.log.Replayed(), ReplayNS: int64(n.replayed), BootstrapNS: int64(time.Since(n.began)), BootstrapWritten: uint64(e.written.Total()),
	}
	cfg := server.Config{
		Listener: listener, Group: n.Group, ReaderGroup: n.ReaderGroup, RestoreGroup: n.RestoreGroup, Cluster: n.Cluster, Node: n.Node, Info: info,
		Log: logWithFacts{n.log, e.facts}, Past: n.past, Projector: e.loop, Endpoints: e.endpoints, InForce: e.digests.All, NotInForce: n.notInForce(e, c),
		LockedDown: e.gaps.LockedDown,
		Kernel:     watchedKernel{e.kernel, n.met}, Firewalls: e.kernel.FirewallStatus,
		Monitor: o.events, Signer: o.heads, Flows: o.flows, Drift: o.drift.Report, Overuses: o.shares.List, Reach: o.reach.Report,
		Members: c.Membership, Authority: c.Admitter.Authority, Voters: n.peers.Addresses, Worker: n.Worker, OtherNodes: n.otherNodes,
		Workloads: n.Orchestrator, Checks: inStatusOrder(n.parts.Checks()), StatusOnly: append(n.findingLines(), server.Check{Name: "owners", Run: c.owners.Status}),
		Speaker: e.bgp, DNSSocket: n.DNSSocket, TunnelPort: n.TunnelPort, StaysOpen: n.staysOpen(), NoProxies: n.noProxies(), Logger: n.Logger,
		NoServices: n.Services == nil, NodeRanges: n.nodeRanges(),
		DNSNameError: slices.Contains(n.DNSProxyArgs, "--tofqdns-dns-reject-response-code=nameError"),
	}
	if o.names != nil {
		cfg.Names = o.names
	}
	cfg.ArchivedFlows, cfg.ArchivedFrom = o.archivedFlows.Store, o.archivedFlows.ArchivedFrom
	cfg.SendLastFlows = o.archivedFlows.SendLast
	if !n.archivesFlows() {
		cfg.StatusOnly = append(cfg.StatusOnly, server.Check{Name: "copies", Run: o.archivedFlows.CopiesStatus})
	}
	credentials := credentialFiles{n.credentials.Err}
	if o.feed != nil {
		credentials = append(credentials, o.feed.CredentialsErr)
	}
	if o.archive != nil {
		credentials = append(credentials, o.archive.Archive.CredentialsErr)
	}
	if n.UI != nil {
		p, err := page.Open(ctx, page.Config{
			Address: n.UI.Address, Listen: n.listen, CertFile: n.UI.CertFile, KeyFile: n.UI.KeyFile, Own: n.credentials.Server().GetCertificate, Logger: n.Logger,
		})
		if err != nil {
			return nil, err
		}
		n.parts.Add(p)
		cfg.Page = p.Link
		credentials = append(credentials, p.CredentialsErr)
	}
	cfg.Checks = append(cfg.Checks, server.Check{Name: "credentials", Run: credentials.check})
	api := server.New(cfg)
	n.parts.Add(part.Func(api.Serve), part.Task(api.WatchHealth))
	n.met.Bootstrapped(phaseOverall, time.Since(n.began))
	api.RunChecks(ctx)
	n.met.Ready(n.sources(e, o, c, api))
	if n.PrometheusServeAddr != "" {
		n.parts.Go(func(ctx context.Context) { measurePolicyDelay(ctx, n.met, n.log, e.loop, n.Logger) })
	}
	n.Logger.Info("enforcing", "revision", e.loop.Current().Revision, "rows_written", e.written.Total(), "took", time.Since(n.began), "socket", n.Socket)
	return api, nil
}
