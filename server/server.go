package server

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/user"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/integrations/hubble"
	"github.com/varve-net/varve/integrations/hubble/observer/observerconnect"
	"github.com/varve-net/varve/integrations/hubble/peer/peerconnect"
	"github.com/varve-net/varve/internal/feature/archive"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/past/inforce"
	"github.com/varve-net/varve/server/internal/lookups"
	"github.com/varve-net/varve/traffic"
)

// maxRequestBytes is the largest size of a client's message, unless it has a manifest.
const maxRequestBytes = 16 << 20

// shutdownGrace is how long unary calls may still run when the server stops.
const shutdownGrace = 2 * time.Second

// maxStreams is how many calls of one connection can run at the same time.
const maxStreams = 1000

// services are the names of all services of this server.
var services = []string{
	varvev1connect.LogServiceName, varvev1connect.PolicyServiceName, varvev1connect.EndpointServiceName, varvev1connect.RuleServiceName,
	varvev1connect.NamespaceServiceName, varvev1connect.IdentityServiceName, varvev1connect.AgentServiceName,
	varvev1connect.DatapathServiceName, varvev1connect.AuditServiceName, varvev1connect.FlowServiceName,
	varvev1connect.NodeServiceName, varvev1connect.FQDNServiceName, varvev1connect.HTTPServiceName, varvev1connect.SnapshotServiceName,
	varvev1connect.ClusterServiceName, varvev1connect.PeerServiceName, varvev1connect.ClusterMeshServiceName,
	varvev1connect.CertificateServiceName, varvev1connect.TrafficServiceName, varvev1connect.ServiceServiceName,
	varvev1connect.WhatIfServiceName, varvev1connect.BGPServiceName,
	observerconnect.ObserverName, peerconnect.PeerName,
}

// Config has the settings and dependencies of a Server.
type Config struct {
	Listener net.Listener // from Bind
	Group    string       // group whose members may make calls, like root; "": only root
	// ReaderGroup is the group whose members may make calls that change nothing; "": nobody.
	ReaderGroup string
	// RestoreGroup is the group whose members may restore snapshots, if they are also in Group; "": only
	// root.
	RestoreGroup string
	Cluster      string
	Node         string
	Info         Info

	Log       Log
	Projector Projector
	Endpoints Endpoints
	Kernel    Kernel
	Monitor   Monitor
	Past      *past.Past
	Signer    Signer // nil: the server signs nothing
	// InForce returns the digests of the tables that this node had in force; nil if it records none.
	InForce func() ([]inforce.Record, error)
	// Authority issues certificates. It is nil if this node does not vote.
	Authority *trust.Authority
	// Voters returns the addresses of the voters; nil if nobody can make calls over TCP.
	Voters func() []string
	// Worker says that this node never votes, and may append only facts about itself. Users' changes must go to a voter.
	Worker bool
	// Workloads asks the orchestrator about a workload that the log lacks, when a worker connects it. The answer names
	// the workload's node, and is nil if there is no such workload. Workloads is nil without an orchestrator.
	Workloads endpoint.Workloads
	// NodeRanges asks the orchestrator for the ranges of a node; nil: it gives none.
	NodeRanges func(ctx context.Context, node string) ([]netip.Prefix, error)
	// Archive says that the server answers from an archive: the log does not change, there is no kernel, and "now"
	// means the newest revision.
	Archive bool
	Flows   *flows.Store       // nil: flows are not recorded
	Drift   func() DriftReport // nil: the kernel is not checked for changes
	// ArchivedFlows has the flows in the cluster's archive; nil if there is none. ArchivedFrom returns when those with this
	// node's name begin, or 0.
	ArchivedFlows archive.FlowStore
	ArchivedFrom  func() int64
	// Firewalls returns the firewalls of other programs to which varve has added rules for containers' packets,
	// or why such packets cannot leave the node. It is nil if that is not checked.
	Firewalls func() (admitted []string, err error)
	// Overuses returns the endpoints that have used up their share of a common resource; nil if that is not
	// checked.
	Overuses func() []datapath.Overuse
	// Checks are further checks of the node's health. The server also has its own.
	Checks []Check
	// StatusOnly are further lines of `varve status`. They run only when it asks, and are no part of the node's health.
	StatusOnly []Check
	// Names gives access to the node's DNS proxy; nil if there is none.
	Names Names
	// DNSSocket is the path of the DNS proxy's socket; "" if there is none.
	DNSSocket string
	// Speaker gives access to the BGP speaker; nil for an archive.
	Speaker Speaker
	// OtherNodes returns the other nodes, sorted by name, whose flows can be requested; nil if there are
	// none.
	OtherNodes func() []OtherNode
	// Page makes a link with which a browser can log in to this node's web page. The page uses api for its
	// calls, and can change something only if allowChanges is true. Page is nil if the node serves no page.
	Page func(api http.Handler, allowChanges bool) string
	// Reach returns which other nodes this one reaches; nil if there are no probes.
	Reach func() []*varvev1.ReachedNode
	// TunnelPort is the UDP port of the tunnel between nodes.
	TunnelPort int
	// NoServices says that this node leaves services to kube-proxy or another program.
	NoServices bool
	// DNSNameError says that the DNS proxy of this node refuses queries with NXDOMAIN.
	DNSNameError bool
	// StaysOpen describes the connections that policies for nodes never close.
	StaysOpen []string
	// NoProxies is the reason why rules that need a proxy do not work on this node, and their connections
	// stay closed; "" if they work.
	NoProxies string
	// Members has the calls about the cluster and its nodes; nil for an archive.
	Members *Membership
	Logger  *slog.Logger
}

// Server answers the API.
type Server struct {
	Config
	auditor    *audit.Auditor
	lookups    *lookups.Index
	local      *endpoint.Local
	http       *http.Server
	handler    http.Handler // handles requests after the authentication
	auth       authenticator
	proxy      *http.Client // calls the DNS proxy; nil if there is none
	health     atomic.Pointer[health]
	restoring  sync.Mutex // locked while a snapshot is restored
	rotating   sync.Mutex // locked while a rotation of the CA begins
	followers  followers
	lost       lostPositions
	endStreams context.CancelFunc
	joinTimes  sync.Map // when nodes joined, in ns since 1970; key: log.Revision
}

// New makes a server that is ready to Serve.
func New(cfg Config) *Server {
	s := &Server{Config: cfg, auditor: &audit.Auditor{Past: cfg.Past, DNSNameError: cfg.DNSNameError}, local: endpoint.NewLocal(cfg.Node)}
	if cfg.NoServices {
		s.auditor.KubeProxyNode = cfg.Node
	}
	s.lookups = &lookups.Index{Past: cfg.Past, Node: cfg.Node}
	streams, endStreams := context.WithCancel(context.Background())
	s.endStreams = endStreams
	mux := http.NewServeMux()
	opts := connect.WithHandlerOptions(
		connect.WithReadMaxBytes(4*maxRequestBytes), // after decompression; limitMessages has the other limits
		connect.WithConditionalHandlerOptions(func(spec connect.Spec) []connect.HandlerOption {
			if spec.StreamType&connect.StreamTypeClient == 0 {
				return nil
			}
			return []connect.HandlerOption{connect.WithReadMaxBytes(maxRequestBytes)}
		}),
		connect.WithCodec(api.Codec()), connect.WithCodec(jsonCodec{}), connect.WithInterceptors(stopping{streams}, linearizable{s}),
	)
	mux.Handle(varvev1connect.NewLogServiceHandler(logService{s}, opts))
	mux.Handle(varvev1connect.NewPolicyServiceHandler(policyService{s}, opts))
	mux.Handle(varvev1connect.NewRuleServiceHandler(ruleService{s}, opts))
	mux.Handle(varvev1connect.NewEndpointServiceHandler(endpointService{s}, opts))
	mux.Handle(varvev1connect.NewNamespaceServiceHandler(namespaceService{s}, opts))
	mux.Handle(varvev1connect.NewIdentityServiceHandler(identityService{s}, opts))
	mux.Handle(varvev1connect.NewSnapshotServiceHandler(snapshotService{s}, opts))
	mux.Handle(varvev1connect.NewNodeServiceHandler(nodeService{s}, opts))
	mux.Handle(varvev1connect.NewServiceServiceHandler(serviceService{s}, opts))
	mux.Handle(varvev1connect.NewCertificateServiceHandler(certificateService{s}, opts))
	mux.Handle(varvev1connect.NewAgentServiceHandler(agentService{s}, opts))
	mux.Handle(varvev1connect.NewDatapathServiceHandler(datapathService{s}, opts))
	mux.Handle(varvev1connect.NewFlowServiceHandler(flowService{s}, opts))
	mux.Handle(varvev1connect.NewAuditServiceHandler(auditService{s}, opts))
	mux.Handle(varvev1connect.NewWhatIfServiceHandler(whatIfService{s}, opts))
	mux.Handle(varvev1connect.NewBGPServiceHandler(bgpService{s}, opts))
	mux.Handle(varvev1connect.NewTrafficServiceHandler(trafficService{s, &traffic.Changes{Log: cfg.Past.Log}}, opts))

	if cfg.Members != nil || cfg.Archive {
		mux.Handle(varvev1connect.NewClusterServiceHandler(clusterService{s}, opts))
		mux.Handle(varvev1connect.NewClusterMeshServiceHandler(meshService{s}, opts))
	}
	if cfg.Members != nil {
		mux.Handle(varvev1connect.NewPeerServiceHandler(peersService{s}, opts))
	}

	s.handleFQDN(mux, opts)
	handleProfiles(mux)
	if cfg.Flows != nil {
		s.hubble().Handle(mux, opts)
	}

	// For grpcurl and gRPC health probes. These calls also need authentication.
	reflector := grpcreflect.NewStaticReflector(services...)
	mux.Handle(grpcreflect.NewHandlerV1(reflector))
	mux.Handle(grpcreflect.NewHandlerV1Alpha(reflector))
	mux.Handle(grpchealth.NewHandler(grpchealth.NewStaticChecker(append(slices.Clone(services), hubble.HealthName)...)))

	var routes http.Handler = mux
	if cfg.Archive {
		routes = refuseInArchive(mux)
	}
	s.handler = plainContentType(limitMessages(jsonLines(flushOnRequest(routes))))
	s.auth = authenticator{
		uid: uint32(os.Geteuid()), group: cfg.Group, readers: cfg.ReaderGroup, restorers: cfg.RestoreGroup,
		lookupCertificate: func(c *x509.Certificate) (Actor, error) { return certificateActor(cfg.Log.View(), c) }, worker: cfg.Worker, voters: cfg.Voters,
	}
	s.http = newHTTP(s.handler, s.auth, cfg.Logger)
	return s
}

// NewHTTP makes a server for the listener of Bind. Root, the process's own user and members of a group can
// use it. It supports HTTP/1 and HTTP/2 without TLS.
func NewHTTP(h http.Handler, group string, logger *slog.Logger) *http.Server {
	return newHTTP(h, authenticator{uid: uint32(os.Geteuid()), group: group}, logger)
}

func newHTTP(h http.Handler, auth authenticator, logger *slog.Logger) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler:           countCalls(logPanics(auth.authenticate(h), logger)),
		ConnContext:       auth.identify,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams},
		Protocols:         protocols,
		ReadHeaderTimeout: 10 * time.Second,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
}

// logPanics logs a panic of a handler. The panic ends only this call.
func logPanics(h http.Handler, logger *slog.Logger) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if p := recover(); p != nil {
				if p != http.ErrAbortHandler { //nolint:errorlint // package http compares it in the same way
					logger.Error("a call failed because of a bug in varve; please report it", "call", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
				}
				panic(http.ErrAbortHandler)
			}
		}()
		h.ServeHTTP(w, r)
	})
}

// Bind opens the unix socket at path, for its owner, for the members of group, and for those of readers, who
// may only read. Both groups may be "". It creates the directory if necessary. It replaces the socket of a
// dead agent, but fails if somebody answers on it. Clients can connect from now on, and wait until Serve is
// called.
func Bind(path, group, readers string) (net.Listener, error) {
	if c, err := net.DialTimeout("unix", path, time.Second); err == nil {
		c.Close()
		return nil, fmt.Errorf("socket %s: another agent answers on it; stop that one or choose another --socket", path)
	}
	return Replace(path, group, readers)
}

// Replace is like Bind, but does not check whether somebody answers on the socket.
func Replace(path, group, readers string) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, fmt.Errorf("socket directory: %w", err)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != fs.ModeSocket {
		return nil, fmt.Errorf("socket %s: exists, and is not a socket; choose another path, or move that file away", path)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("stale socket: %w", err)
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("socket %s: %w", path, err)
	}
	if err := restrict(path, group, readers); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

// Share makes another listener for a socket that Bind has opened. Closing it does not close the socket.
func Share(l net.Listener) (net.Listener, error) {
	f, err := l.(*net.UnixListener).File()
	if err != nil {
		return nil, fmt.Errorf("socket %s: %w", l.Addr(), err)
	}
	defer f.Close()
	return net.FileListener(f)
}

// restrict sets the permissions of the socket, for its owner and for the groups that exist. The server also
// checks the credentials of each connection.
func restrict(path, group, readers string) error {
	mode := os.FileMode(0o600)
	gid, err := groupID(group)
	if err != nil {
		return err
	}
	if gid >= 0 {
		if err := os.Chown(path, -1, gid); err != nil {
			return fmt.Errorf("socket %s: %w", path, err)
		}
		mode = 0o660
	}
	if err := os.Chmod(path, mode); err != nil {
		return err
	}
	reading, err := groupID(readers)
	if err != nil || reading < 0 || reading == gid {
		return err
	}
	if err := setSocketACL(path, gid >= 0, reading); err != nil {
		return fmt.Errorf("socket %s: permissions for group %s: %w; choose a file system with access control lists for the socket, or leave out --reader-group", path, readers, err)
	}
	return nil
}

// groupID returns a group's number, or -1 if the group does not exist.
func groupID(name string) (int, error) {
	g, err := user.LookupGroup(name)
	if name == "" || err != nil {
		return -1, nil
	}
	gid, err := strconv.Atoi(g.Gid)
	if err != nil {
		return -1, fmt.Errorf("group %s: %w", name, err)
	}
	return gid, nil
}

// Serve answers calls until ctx ends.
func (s *Server) Serve(ctx context.Context) error { return ServeHTTP(ctx, s.http, s.Listener) }

// Finish accepts no new calls, ends all streams, and waits a moment for the other running calls.
func (s *Server) Finish() {
	s.endStreams()
	grace, cancel := context.WithTimeout(context.Background(), shutdownGrace)
	defer cancel()
	_ = s.http.Shutdown(grace) // the remaining calls end with the context of Serve
}

// ServeHTTP runs a server of NewHTTP until ctx ends. Then it waits a moment for the calls to say why they end.
func ServeHTTP(ctx context.Context, h *http.Server, l net.Listener) error {
	return serveHTTP(ctx, h, l, shutdownGrace)
}

func serveHTTP(ctx context.Context, h *http.Server, l net.Listener, wait time.Duration) error {
	// With this cause, handlers can distinguish a stopping server from a disconnected client.
	serving, end := context.WithCancelCause(context.WithoutCancel(ctx))
	defer end(errStopping)
	stop := context.AfterFunc(ctx, func() {
		end(errStopping)
		grace, cancel := context.WithTimeout(context.Background(), wait)
		defer cancel()
		if err := h.Shutdown(grace); err != nil {
			// Streams never end by themselves.
			h.Close()
		}
	})
	defer stop()
	calls := new(runningCalls)
	h.BaseContext = func(net.Listener) context.Context { return calls.in(serving) }
	if err := h.Serve(l); err != nil && !errors.Is(err, http.ErrServerClosed) {
		h.SetKeepAlivesEnabled(false) // clients must connect again, to whoever listens now
		return fmt.Errorf("api: %w", err)
	}
	<-ctx.Done() // after Finish, the running calls need their context
	calls.wait(wait)
	return nil
}
