package server

import (
	"context"
	"crypto/x509"
	"net/http"
	"os"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/encoded"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/access/certificateapi"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/audit/auditapi"
	"github.com/varve-net/varve/internal/audit/connections"
	"github.com/varve-net/varve/internal/audit/outageapi"
	"github.com/varve-net/varve/internal/audit/outages"
	"github.com/varve-net/varve/internal/bgp/bgpapi"
	"github.com/varve-net/varve/internal/bgp/plan"
	"github.com/varve-net/varve/internal/clustermesh/meshapi"
	"github.com/varve-net/varve/internal/endpoint/endpointapi"
	"github.com/varve-net/varve/internal/endpoint/workloadapi"
	"github.com/varve-net/varve/internal/events/logapi"
	"github.com/varve-net/varve/internal/flows/flowapi"
	"github.com/varve-net/varve/internal/flows/flownames"
	"github.com/varve-net/varve/internal/flows/flowrecord"
	"github.com/varve-net/varve/internal/flows/gather"
	"github.com/varve-net/varve/internal/flows/lookups"
	"github.com/varve-net/varve/internal/gitops/objectapi"
	"github.com/varve-net/varve/internal/hubble"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/credential"
	"github.com/varve-net/varve/internal/kit/api/exportfile"
	"github.com/varve-net/varve/internal/kit/api/health"
	"github.com/varve-net/varve/internal/kit/api/linearize"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/staged"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/nodes/clusterapi"
	"github.com/varve-net/varve/internal/nodes/peerapi"
	"github.com/varve-net/varve/internal/nodes/workers"
	"github.com/varve-net/varve/internal/policies/policyapi"
	"github.com/varve-net/varve/internal/policies/ruleapi"
	"github.com/varve-net/varve/internal/proxy/dnsproxy"
	"github.com/varve-net/varve/internal/proxy/fqdnapi"
	"github.com/varve-net/varve/internal/proxy/requestlog"
	"github.com/varve-net/varve/internal/reconcile/datapathapi"
	"github.com/varve-net/varve/internal/replay/seen"
	"github.com/varve-net/varve/internal/replay/whatifapi"
	"github.com/varve-net/varve/internal/restore/snapshotapi"
	"github.com/varve-net/varve/internal/service/serviceapi"
	"github.com/varve-net/varve/internal/sqltable/tableapi"
	"github.com/varve-net/varve/internal/status/agentapi"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/internal/traffic"
	"github.com/varve-net/varve/internal/traffic/trafficapi"
	"github.com/varve-net/varve/internal/witnesses"
	"github.com/varve-net/varve/log"
)

// shared has the parts that several services call.
type shared struct {
	access    access.Authenticator
	members   *membership.Node
	auditor   *audit.Auditor
	local     *workload.Local
	states    *states.Reader
	writer    *changes.Writer
	guard     *linearize.Guard
	issuer    *credential.Issuer
	witnesses *witnesses.Checker
	files     *exportfile.Writer
	records   *flowrecord.Records
	allNodes  *gather.Nodes
	namer     *flownames.Namer
	proxy     *dnsproxy.Client
	requests  *requestlog.Reader
	checker   *health.Checker
	traffic   *seen.Source
}

func newShared(c Config) *shared {
	p := &shared{
		access:  localAccess(c),
		members: (*membership.Node)(c.Members),
		auditor: &audit.Auditor{Past: c.Past, DNSNameError: c.DNSNameError},
		local:   workload.NewLocal(c.Node),
	}
	p.access.Voters = c.Voters
	p.access.Worker = func() bool {
		self, known := c.Log.View().Node(c.Node)
		return c.Worker || (known && p.members.IsWorker(self))
	}
	p.access.LookupCertificate = func(shown *x509.Certificate) (Actor, error) { return access.CertificateActor(c.Log.View(), shown) }
	if c.NoServices {
		p.auditor.KubeProxyNode = c.Node
	}
	p.states = &states.Reader{
		Node:       c.Node,
		Archive:    c.Archive,
		Log:        c.Log,
		Past:       c.Past,
		Projector:  c.Projector,
		NotInForce: c.NotInForce,
		LockedDown: c.LockedDown,
		OtherNodes: c.OtherNodes,
	}
	p.writer = &changes.Writer{Cluster: c.Cluster, Node: c.Node, Log: c.Log, Past: c.Past, Projector: c.Projector}
	p.guard = &linearize.Guard{Node: c.Node, Log: c.Log, Members: p.members}
	p.issuer = &credential.Issuer{Log: c.Log, Authority: c.Authority, Members: p.members, Access: p.access, Writer: p.writer}
	p.witnesses = &witnesses.Checker{Log: c.Log, Past: c.Past}
	p.files = &exportfile.Writer{Node: c.Node, Version: c.Info.Version, Signer: c.Signer, Logger: c.Logger, States: encoded.CacheOf(c.Log)}
	p.records = &flowrecord.Records{
		Node:             c.Node,
		Archive:          c.Archive,
		OfClusterArchive: c.Archive && c.OtherNodes != nil,
		Past:             c.Past,
		Flows:            c.Flows,
		ArchivedFlows:    archive.FlowOpener(c.ArchivedFlows),
		ArchivedFrom:     c.ArchivedFrom,
	}
	p.allNodes = &gather.Nodes{Node: c.Node, Log: c.Log, Members: p.members, OtherNodes: c.OtherNodes, Records: p.records}
	p.namer = &flownames.Namer{
		Node:    c.Node,
		Log:     c.Log,
		Past:    c.Past,
		Lookups: &lookups.Index{Past: c.Past, Node: c.Node},
		States:  p.states,
		Records: p.records,
		Logger:  c.Logger,
	}
	p.proxy = &dnsproxy.Client{
		Node:   c.Node,
		Socket: c.DNSSocket,
		HTTP:   dnsproxy.HTTPClient(c.DNSSocket),
		Names:  c.Names,
		Logger: c.Logger,
	}
	p.traffic = &seen.Source{Node: c.Node, Archive: c.Archive, Log: c.Log, Kernel: c.Kernel, Proxy: p.proxy}
	p.requests = &requestlog.Reader{Node: c.Node, Log: c.Log, Past: c.Past, Flows: c.Flows, Proxy: p.proxy}
	p.checker = &health.Checker{
		Archive:   c.Archive,
		Log:       c.Log,
		Projector: c.Projector,
		Kernel:    c.Kernel,
		Endpoints: c.Endpoints,
		Drift:     c.Drift,
		Firewalls: c.Firewalls,
		Overuses:  c.Overuses,
		Further:   c.Checks,
		Local:     p.local,
	}
	if c.Flows != nil {
		p.checker.CheckFlows = c.Flows.Check
	}
	return p
}

// localAccess decides who may call on the unix socket.
func localAccess(c Config) access.Authenticator {
	return access.Authenticator{UID: uint32(os.Geteuid()), Group: c.Group, Readers: c.ReaderGroup, Restorers: c.RestoreGroup}
}

// services has the handlers of all calls.
type services struct {
	log         *logapi.Service
	policy      *policyapi.Service
	rule        *ruleapi.Service
	endpoint    *endpointapi.Service
	namespace   *endpointapi.Namespaces
	identity    *endpointapi.Identities
	snapshot    *snapshotapi.Service
	object      *objectapi.Service
	service     *serviceapi.Service
	certificate *certificateapi.Service
	agent       *agentapi.Service
	datapath    *datapathapi.Service
	flow        *flowapi.Service
	hubble      *hubble.Service
	fqdn        *fqdnapi.Service
	whatIf      *whatifapi.Service
	audit       *auditapi.Service
	bgp         *bgpapi.Service
	traffic     *trafficapi.Service
	workload    *workloadapi.Service
	table       *tableapi.Service
	outage      *outageapi.Service
	mesh        *meshapi.Service
	export      *meshapi.Exporter
	cluster     *clusterapi.Service
	node        *clusterapi.Nodes
	peer        *peerapi.Service
	join        *peerapi.Joiner
}

func newServices(c Config, p *shared, handlerFor func(*access.Peer) http.Handler) *services {
	s := new(services)
	s.wireLog(c, p)
	s.wirePolicies(c, p)
	s.wireWorkloads(c, p)
	s.wireFlows(c, p)
	s.wireAgent(c, p, handlerFor)
	s.wireCluster(c, p)
	if p.members != nil && !c.Archive {
		p.states.Current, p.states.Reported = p.members.Current, s.cluster.Reported
	}
	return s
}

func (p *shared) staged(c Config) *staged.Appender {
	return &staged.Appender{Writer: p.writer, Admit: c.Admit, Logger: c.Logger}
}

func (s *services) wireLog(c Config, p *shared) {
	s.log = &logapi.Service{
		Cluster:       c.Cluster,
		Node:          c.Node,
		Version:       c.Info.Version,
		Archive:       c.Archive,
		FetchPatience: logapi.FetchPatience,
		Backups:       c.Backups,
		Log:           c.Log,
		Past:          c.Past,
		Signer:        c.Signer,
		Members:       p.members,
		States:        p.states,
		Writer:        p.writer,
		Fit:           c.Fit,
		Witnesses:     p.witnesses,
		Files:         p.files,
		Logger:        c.Logger,
	}
	s.snapshot = &snapshotapi.Service{
		Cluster:   c.Cluster,
		Log:       c.Log,
		Past:      c.Past,
		Workloads: c.Workloads,
		States:    p.states,
		Writer:    p.writer,
		Guard:     p.guard,
		Fit:       c.Fit,
		Files:     p.files,
		Staged:    p.staged(c),
		Complete: func(ctx context.Context, r log.Record) (*varvev1.Record, error) {
			return subscription.Complete(ctx, c.Past, r)
		},
	}
}

func (s *services) wirePolicies(c Config, p *shared) {
	s.policy = &policyapi.Service{
		Cluster:    c.Cluster,
		Node:       c.Node,
		TunnelPort: c.TunnelPort,
		StaysOpen:  c.StaysOpen,
		NoProxies:  c.NoProxies,
		Log:        c.Log,
		OtherNodes: c.OtherNodes,
		Auditor:    p.auditor,
		States:     p.states,
		Writer:     p.writer,
		Staged:     p.staged(c),
		Fit:        c.Fit,
		Proxy:      p.proxy,
	}
	s.object = &objectapi.Service{
		Cluster:    c.Cluster,
		Kubernetes: c.Workloads != nil,
		StaysOpen:  c.StaysOpen,
		NoProxies:  c.NoProxies,
		Log:        c.Log,
		OtherNodes: c.OtherNodes,
		States:     p.states,
		Writer:     p.writer,
		Staged:     p.staged(c),
		Fit:        c.Fit,
	}
	s.rule = &ruleapi.Service{
		Node:     c.Node,
		Past:     c.Past,
		States:   p.states,
		Source:   p.traffic,
		Flows:    c.Flows,
		Members:  p.members,
		Records:  p.records,
		AllNodes: p.allNodes,
	}
	s.whatIf = &whatifapi.Service{
		Node:     c.Node,
		Log:      c.Log,
		Source:   p.traffic,
		Preview:  s.object.Preview,
		Flows:    c.Flows,
		Auditor:  p.auditor,
		States:   p.states,
		Records:  p.records,
		AllNodes: p.allNodes,
		Namer:    p.namer,
	}
	waiter, _ := c.Monitor.(connections.Waiter)
	s.audit = &auditapi.Service{
		Node:          c.Node,
		TunnelPort:    c.TunnelPort,
		Log:           c.Log,
		Past:          c.Past,
		InForce:       c.InForce,
		ReplayCluster: s.whatIf.ReplayCluster,
		Evidence: &connections.Reader{
			Node:       c.Node,
			Log:        c.Log,
			Records:    p.records,
			OtherNodes: c.OtherNodes,
			Waiter:     waiter,
			Forwarder:  c.Kernel,
			Reached:    c.Reach,
			Probe:      c.Probe,
		},
		Auditor:   p.auditor,
		States:    p.states,
		Witnesses: p.witnesses,
	}
	s.outage = &outageapi.Service{States: p.states, Records: p.records, AllNodes: p.allNodes, Why: s.audit.WhyAt, WhyByLog: s.audit.WhyByLog}
}

func (s *services) wireWorkloads(c Config, p *shared) {
	s.endpoint = &endpointapi.Service{
		Node:      c.Node,
		Log:       c.Log,
		Projector: c.Projector,
		Endpoints: c.Endpoints,
		States:    p.states,
		Guard:     p.guard,
		Access:    p.access,
		Members:   p.members,
		Writer:    p.writer,
	}
	if !c.Archive && c.Node != recorded.Node { // the nodes in their logs take no calls
		s.endpoint.OtherNodes = c.OtherNodes
	}
	s.namespace = &endpointapi.Namespaces{States: p.states, Writer: p.writer}
	s.identity = &endpointapi.Identities{States: p.states}
	s.service = &serviceapi.Service{Log: c.Log, States: p.states, Writer: p.writer, Staged: p.staged(c), Advertisers: plan.Advertisers}
}

func (s *services) wireFlows(c Config, p *shared) {
	s.flow = &flowapi.Service{
		Node:       c.Node,
		Archive:    c.Archive,
		Log:        c.Log,
		Flows:      c.Flows,
		OtherNodes: c.OtherNodes,
		Records:    p.records,
		AllNodes:   p.allNodes,
		Namer:      p.namer,
		ProxyLogs:  &requestlog.AllProxies{Own: p.requests, AllNodes: p.allNodes},
	}
	s.hubble = hubble.NewService(hubble.Config{
		Cluster: c.Cluster, Node: c.Node, Version: c.Info.Version, Started: time.Unix(0, c.Info.StartedUnixNS),
		Flows: c.Flows, View: c.Log.View, Log: c.Log,
	}, p.namer, c.OtherNodes)
	s.fqdn = &fqdnapi.Service{Node: c.Node, States: p.states, AllNodes: p.allNodes, Proxy: p.proxy, Requests: p.requests}
	s.traffic = &trafficapi.Service{
		Node:       c.Node,
		Log:        c.Log,
		Past:       c.Past,
		Flows:      c.Flows,
		Members:    p.members,
		OtherNodes: c.OtherNodes,
		Auditor:    p.auditor,
		Changes:    &traffic.Changes{Log: c.Past.Log},
		States:     p.states,
		Records:    p.records,
		Namer:      p.namer,
		Outages:    &outages.Finder{Flows: c.Flows, Auditor: p.auditor, States: p.states},
	}
	s.workload = &workloadapi.Service{States: p.states}
	s.table = &tableapi.Service{Cluster: c.Cluster, States: p.states, Records: p.records, AllNodes: p.allNodes}
}

func (s *services) wireAgent(c Config, p *shared, handlerFor func(*access.Peer) http.Handler) {
	s.agent = &agentapi.Service{
		Node:       c.Node,
		Info:       c.Info,
		Votes:      c.Authority != nil,
		Log:        c.Log,
		Projector:  c.Projector,
		Kernel:     c.Kernel,
		Names:      c.Names,
		Flows:      c.Flows,
		OtherNodes: c.OtherNodes,
		Drift:      c.Drift,
		StatusOnly: c.StatusOnly,
		Reached:    c.Reach,
		Page:       c.Page,
		HandlerFor: handlerFor,
		Access:     p.access,
		Local:      p.local,
		States:     p.states,
		Checker:    p.checker,
	}
	s.datapath = &datapathapi.Service{Node: c.Node, Kernel: c.Kernel, Events: c.Monitor, States: p.states, Proxy: p.proxy}
	s.bgp = &bgpapi.Service{Node: c.Node, Speaker: c.Speaker, States: p.states}
}

func (s *services) wireCluster(c Config, p *shared) {
	s.certificate = &certificateapi.Service{Authority: c.Authority, States: p.states, Writer: p.writer, Issuer: p.issuer}
	s.mesh = &meshapi.Service{
		Cluster:    c.Cluster,
		Node:       c.Node,
		TunnelPort: c.TunnelPort,
		Log:        c.Log,
		Authority:  c.Authority,
		Members:    p.members,
		Reach:      c.Reach,
		Access:     p.access,
		States:     p.states,
		Writer:     p.writer,
		Guard:      p.guard,
		Issuer:     p.issuer,
	}
	s.export = &meshapi.Exporter{Log: c.Log, Past: c.Past, Members: p.members, Logger: c.Logger}
	s.cluster = &clusterapi.Service{
		OtherNodes: c.OtherNodes,
		Version:    c.Info.Version,
		Cluster:    c.Cluster,
		Node:       c.Node,
		Archive:    c.Archive,
		Log:        c.Log,
		Past:       c.Past,
		Authority:  c.Authority,
		Members:    p.members,
		Health:     p.checker.Results,
		MeshStatus: s.mesh.Status,
		Access:     p.access,
		States:     p.states,
		Writer:     p.writer,
		Guard:      p.guard,
		Issuer:     p.issuer,
	}
	s.node = &clusterapi.Nodes{Cluster: s.cluster, Node: c.Node, Members: p.members, States: p.states}
	s.peer = &peerapi.Service{
		Node:          c.Node,
		Log:           c.Log,
		Past:          c.Past,
		Projector:     c.Projector,
		ArchivedFlows: c.ArchivedFlows,
		LastFlows:     c.SendLastFlows,
		Authority:     c.Authority,
		Members:       p.members,
		Workloads:     c.Workloads,
		States:        p.states,
		Workers:       &workers.Guard{NodeRanges: c.NodeRanges},
	}
	s.join = &peerapi.Joiner{Cluster: c.Cluster, Node: c.Node, Log: c.Log, Past: c.Past, Members: p.members, Logger: c.Logger}
}
