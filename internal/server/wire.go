package server

import (
	"context"
	"crypto/x509"
	"net/http"
	"os"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/fsm/encoded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/health"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/kit/workload"
)

// newAPI returns what the features build their handlers from.
func newAPI(c Config, handlerFor func(*access.Peer) http.Handler) *feature.API {
	a := &feature.API{
		APIConfig:   c.APIConfig,
		Shared:      c.Shared.Clone(),
		Access:      clusterAccess(c),
		HandlerFor:  handlerFor,
		Mux:         http.NewServeMux(),
		JoinMux:     http.NewServeMux(),
		JoinOptions: connect.WithReadMaxBytes(middleware.MaxJoinBytes),
	}
	a.Provide(c.Endpoints, c.Monitor, c.Flows, c.ArchivedFlows, c.Workloads, c.Names)
	a.States = &states.Reader{
		Node:        c.Node,
		Archive:     c.Archive,
		Log:         c.Log,
		Past:        c.Past,
		Projector:   c.Projector,
		NotEnforced: c.NotEnforced,
		LockedDown:  c.LockedDown,
		OtherNodes:  c.OtherNodes,
	}
	if c.Members != nil && c.Members.Peers != nil {
		a.States.CatchUp = func(ctx context.Context) error {
			if err := c.Members.CatchUp(ctx); err != nil {
				return err
			}
			return c.Members.Await(ctx, c.Log.View().Revision()) // a View is published before the head
		}
	}
	a.Writer = &changes.Writer{Cluster: c.Cluster, Node: c.Node, Log: c.Log, Past: c.Past, Projector: c.Projector}
	a.Guard = &middleware.Linearizer{Node: c.Node, Log: c.Log, Members: c.Members}
	a.Issuer = &membership.CredentialIssuer{Log: c.Log, CA: c.CA, Members: c.Members, Access: a.Access, Writer: a.Writer}
	a.Files = &serving.Writer{
		Node:    c.Node,
		Version: c.Info.Version,
		Signer:  c.Signer,
		Logger:  c.Logger,
		States:  encoded.CacheOf(c.Log),
	}
	endpoints, _ := a.Find[Endpoints]()
	a.Checker = &health.Checker{
		Archive:   c.Archive,
		Log:       c.Log,
		Projector: c.Projector,
		Kernel:    c.Kernel,
		Endpoints: endpoints,
		Drift:     c.Drift,
		Firewalls: c.Firewalls,
		Overuses:  c.Overuses,
		Further:   c.Checks,
		Local:     workload.NewLocal(c.Node),
	}
	if store := a.Use[*flows.Store](); store != nil {
		a.Checker.CheckFlows = store.Check
	}
	return a
}

// localAccess decides who may call on the unix socket.
func localAccess(c Config) access.Authenticator {
	return access.Authenticator{UID: uint32(os.Geteuid()), Group: c.Group, Readers: c.ReaderGroup, Restorers: c.RestoreGroup}
}

// clusterAccess decides who may call on the unix socket and over TCP.
func clusterAccess(c Config) access.Authenticator {
	a := localAccess(c)
	a.Voters = c.Voters
	a.Worker = func() bool {
		self, known := c.Log.View().Node(c.Node)
		return c.Worker || (known && c.Members.IsWorker(self))
	}
	a.LookupCertificate = func(shown *x509.Certificate) (Actor, error) { return access.CertificateActor(c.Log.View(), shown) }
	return a
}
