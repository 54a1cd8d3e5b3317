// Package api is the Go client of a varve agent.
//
// The agent answers on a unix socket, for root and members of the group varve, and over TCP for clients with
// credentials. The protobuf files in varve/v1 describe the methods and messages. This package connects to the
// agent, repeats appends safely, and explains errors.
//
// This connects a container:
//
//	client, err := api.New(socket)
//	added, err := client.Endpoints.Add(ctx, connect.NewRequest(&varvev1.AddEndpointRequest{
//		Name: "web", Netns: "/run/netns/web", Labels: map[string]string{"app": "web"},
//	}))
package api

import (
	"context"
	"net"
	"net/http"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/apilevel"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/socket"
)

// Client calls an agent. It is safe for concurrent use. It opens connections when a call needs them, also
// after the agent has restarted, and later calls use them again.
type Client struct {
	// Log sends calls of Append that run at the same time over one stream; see WithUnaryAppends. If an answer
	// gets lost, for example because the agent restarts, Log sends the events again for up to a minute. They
	// are recorded only once; see WithoutSession.
	Log        varvev1connect.LogServiceClient
	Policies   varvev1connect.PolicyServiceClient
	Services   varvev1connect.ServiceServiceClient
	Endpoints  varvev1connect.EndpointServiceClient
	Namespaces varvev1connect.NamespaceServiceClient
	Identities varvev1connect.IdentityServiceClient
	Agent      varvev1connect.AgentServiceClient
	Datapath   varvev1connect.DatapathServiceClient
	Nodes      varvev1connect.NodeServiceClient
	Cluster    varvev1connect.ClusterServiceClient
	Mesh       varvev1connect.ClusterMeshServiceClient // connections to other clusters
	Snapshots  varvev1connect.SnapshotServiceClient
	Audit      varvev1connect.AuditServiceClient
	Flows      varvev1connect.FlowServiceClient
	Rules      varvev1connect.RuleServiceClient
	FQDN       varvev1connect.FQDNServiceClient
	HTTP       varvev1connect.HTTPServiceClient
	Traffic    varvev1connect.TrafficServiceClient
	WhatIf     varvev1connect.WhatIfServiceClient
	BGP        varvev1connect.BGPServiceClient
	Tables     varvev1connect.TableServiceClient
	Outages    varvev1connect.OutageServiceClient
	Reach      varvev1connect.ReachServiceClient
	Adoption   varvev1connect.AdoptionServiceClient
	Undo       varvev1connect.UndoServiceClient
	Objects    varvev1connect.ObjectServiceClient // applies manifests of all kinds as one change
	// Certificates makes and revokes certificates for calls over TCP.
	Certificates varvev1connect.CertificateServiceClient

	address   string
	url       string // base URL of requests
	transport *transports
	shared    *sharedLog
	servers   *servers // nil unless there are several
}

// Option changes how a Client calls.
type Option func(*options)

type options struct {
	connect   []connect.ClientOption
	unary     bool
	noSession bool
	dial      func(context.Context) (net.Conn, error)
	transport http.RoundTripper
	remote    *trust.Credentials // nil: over a unix socket
	oneNode   bool
	guarded   bool
	pings     bool
	report    func(server string, skipped []error)
	times     serverTimes
}

// WithCredentials makes the client call over TCP with TLS. The address is HOST or HOST:PORT of any node. If
// only a voter can answer a call, the client repeats it at a voter. For streams, the caller has to do this.
//
// The address may name several nodes of one cluster, with commas. The client then uses the first that has a leader, and
// stays there until it fails. It never reads a state that is older than its own writes. After a failure:
//
//   - A read goes to the next server, unless it has delivered a message or follows new ones.
//   - A write with a field request_id goes to the next server, and is recorded once. It gets a random id if it has none.
//   - Another write goes there only if the first server has certainly done nothing. See [ServersError].
//
// Calls that change one node, such as those for endpoints, are refused. An upload stays in memory until its answer.
func WithCredentials(c *trust.Credentials) Option { return func(o *options) { o.remote = c } }

// WithOneNode makes a client with several servers stay with the first that answers a call, also if it fails later. So all
// answers are about one node. After the first answer, calls may also change that node.
func WithOneNode() Option { return func(o *options) { o.oneNode = true } }

// WithServerReport makes a client with several servers call report before it uses another one, also before the first.
// skipped has the failures that have led there. If no server has a leader, it also has that of the chosen one. report
// must not use the client, and is never called concurrently.
func WithServerReport(report func(server string, skipped []error)) Option {
	return func(o *options) { o.report = report }
}

// WithReleaseCheck makes the client refuse an agent that is older than the last release, because such an agent ignores
// new fields of a request. The call then changes nothing, and errors.As finds an [*OldAgentError] in its error. A client with
// several servers uses the next one. The check costs a round trip before a change or a stream, and none before another read.
func WithReleaseCheck() Option { return func(o *options) { o.guarded = true } }

// WithPings makes calls fail after 20 seconds if the agent hangs, however long they may take otherwise. They then use
// HTTP/2, which makes a short call slower. A client with several servers always does that, and waits less.
func WithPings() Option { return func(o *options) { o.pings = true } }

// WithDialer makes the client connect with dial, and ignore its address.
func WithDialer(dial func(context.Context) (net.Conn, error)) Option {
	return func(o *options) { o.dial = dial }
}

// WithTransport makes the client send its requests with t, which must speak HTTP/2, and ignore its address. The caller
// closes the connections of t.
func WithTransport(t http.RoundTripper) Option { return func(o *options) { o.transport = t } }

// WithGRPC makes the client speak gRPC instead of the Connect protocol. The agent supports both.
func WithGRPC() Option {
	return func(o *options) { o.connect = append(o.connect, connect.WithGRPC()) }
}

// WithUnaryAppends sends each call of Log.Append as a separate request. Otherwise, calls that run at the same time
// share one AppendStream, which takes a third of the time. The result of a call is the same in both cases: one atomic
// group with one answer or error. If the context ends before the answer, the group may or may not have been recorded.
func WithUnaryAppends() Option { return func(o *options) { o.unary = true } }

// WithoutSession is for programs that append only once. Without this option, the first append of a Client
// opens a session, which adds an event to the log. In a session, the client can safely send an append again
// if its answer got lost.
func WithoutSession() Option { return func(o *options) { o.noSession = true } }

// WithConnect passes options to Connect, such as interceptors. It implies WithUnaryAppends, so that
// interceptors see each call.
func WithConnect(opts ...connect.ClientOption) Option {
	return func(o *options) { o.connect, o.unary = append(o.connect, opts...), true }
}

// New returns a client of the agent at address: the path of its unix socket, also as unix:///path, or @name
// for an abstract socket. An empty address means $VARVE_SOCKET or, if that is not set, DefaultSocket. For
// other machines use WithCredentials.
//
// New does not connect. If the agent is down, calls fail with an error in which errors.As finds a *DialError.
func New(address string, opts ...Option) (*Client, error) {
	o := options{connect: []connect.ClientOption{connect.WithCodec(Codec())}, times: defaultServerTimes}
	for _, opt := range opts {
		opt(&o)
	}
	at, err := o.route(address)
	if err != nil {
		return nil, err
	}
	at.transport.guard = &apilevel.Guard{Send: at.transport.send, Reads: isRead}
	at.transport.guardsAll = o.guarded
	h, url, c := httpClient{at.transport}, at.url, append(at.options, o.connect...)
	c = append(c, connect.WithInterceptors(connect.UnaryInterceptorFunc(awaitGrowth)))
	log := varvev1connect.NewLogServiceClient(h, url, connect.WithClientOptions(c...), connect.WithInterceptors(withVocabulary{}))
	shared := &sharedLog{LogServiceClient: log, session: newSession(log), unary: o.unary}
	shared.session.disabled = o.noSession
	if at.servers != nil {
		shared.unary = o.unary || o.noSession // only separate requests get request ids
		for _, server := range at.servers.order {
			node, err := New(server, opts...)
			if err != nil {
				return nil, err
			}
			at.servers.single = append(at.servers.single, node)
		}
	}
	return &Client{
		Log:          shared,
		Policies:     varvev1connect.NewPolicyServiceClient(h, url, c...),
		Services:     varvev1connect.NewServiceServiceClient(h, url, c...),
		Endpoints:    varvev1connect.NewEndpointServiceClient(h, url, c...),
		Namespaces:   varvev1connect.NewNamespaceServiceClient(h, url, c...),
		Identities:   varvev1connect.NewIdentityServiceClient(h, url, c...),
		Agent:        varvev1connect.NewAgentServiceClient(h, url, c...),
		Datapath:     varvev1connect.NewDatapathServiceClient(h, url, c...),
		Objects:      varvev1connect.NewObjectServiceClient(h, url, c...),
		Snapshots:    varvev1connect.NewSnapshotServiceClient(h, url, c...),
		Nodes:        varvev1connect.NewNodeServiceClient(h, url, c...),
		Cluster:      varvev1connect.NewClusterServiceClient(h, url, c...),
		Mesh:         varvev1connect.NewClusterMeshServiceClient(h, url, c...),
		Audit:        varvev1connect.NewAuditServiceClient(h, url, c...),
		Flows:        varvev1connect.NewFlowServiceClient(h, url, c...),
		Rules:        varvev1connect.NewRuleServiceClient(h, url, c...),
		FQDN:         varvev1connect.NewFQDNServiceClient(h, url, c...),
		HTTP:         varvev1connect.NewHTTPServiceClient(h, url, c...),
		Traffic:      varvev1connect.NewTrafficServiceClient(h, url, c...),
		WhatIf:       varvev1connect.NewWhatIfServiceClient(h, url, c...),
		Outages:      varvev1connect.NewOutageServiceClient(h, url, c...),
		Reach:        varvev1connect.NewReachServiceClient(h, url, c...),
		Adoption:     varvev1connect.NewAdoptionServiceClient(h, url, c...),
		Undo:         varvev1connect.NewUndoServiceClient(h, url, c...),
		Tables:       varvev1connect.NewTableServiceClient(h, url, c...),
		BGP:          varvev1connect.NewBGPServiceClient(h, url, c...),
		Certificates: varvev1connect.NewCertificateServiceClient(h, url, c...),
		address:      at.address,
		url:          at.url,
		transport:    at.transport,
		shared:       shared,
		servers:      at.servers,
	}, nil
}

// route says how to connect to an agent.
type route struct {
	address   string
	url       string // base URL of requests
	transport *transports
	options   []connect.ClientOption
	servers   *servers // nil unless there are several
}

func (o *options) route(address string) (*route, error) {
	if o.transport != nil {
		return &route{address: "varve", url: "http://varve", transport: &transports{given: o.transport}}, nil
	}
	if o.remote != nil {
		return o.remoteRoute(address)
	}
	path, err := socket.Path(address)
	if err != nil {
		return nil, err
	}
	dial := dialer(path)
	if o.dial != nil {
		dial = func(ctx context.Context, _, _ string) (net.Conn, error) { return o.dial(ctx) }
	}
	return &route{
		address: path,
		url:     "http://varve", // HTTP needs a host name, but the socket decides where the request goes
		// On one machine, compression costs more time than it saves.
		transport: newTransports(dial, o.pings), options: []connect.ClientOption{connect.WithAcceptCompression("gzip", nil, nil)},
	}, nil
}

// Address returns the path of the agent's socket, or its HOST:PORT. Several are separated by commas.
func (c *Client) Address() string { return c.address }

// AddEndpoint connects a container. If the agent restarts during the call, the client asks again. This is
// safe, since an existing endpoint stays as it is.
func (c *Client) AddEndpoint(ctx context.Context, req *varvev1.AddEndpointRequest) (*varvev1.AddEndpointResponse, error) {
	var p backoff
	for {
		resp, err := c.Endpoints.Add(ctx, connect.NewRequest(req))
		if err == nil {
			return resp.Msg, nil
		}
		if !isStopping(err) || !p.wait(ctx, err) {
			return nil, err
		}
	}
}

// Close closes all connections that are not in use.
func (c *Client) Close() {
	c.shared.close(c.transport.closeIdle)
	if c.servers == nil {
		return
	}
	for _, node := range c.servers.single {
		node.Close()
	}
}
