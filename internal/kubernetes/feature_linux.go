package kubernetes

import (
	"context"
	"net/netip"

	"github.com/varve-net/varve/internal/kit/apiroute"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
)

// Agent registers the settings for Kubernetes, the client that makes it the orchestrator, its checks and its metric.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Connect:  a.connect,
		Metrics:  func(m *metrics.Metrics) { m.Declare(descFindings) },
		Scrape:   scrape,
		Steps:    node.Steps{Fill: a.fill, Host: hostParts},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	vips           vipFlags
	voters         voterFlags
	taintKey       string
	recordUsers    bool
	dropEvents     bool
	noEndpointCRD  bool
	apiServerGiven bool
}

// connect makes the client, which works only in a pod.
func (a *agent) connect(c *node.Config) error {
	if !c.Kubernetes {
		return nil
	}
	client, err := InCluster(c.Logger)
	if err == nil {
		client.Router().Prefer(a.vips.apiHosts)
		client.Router().Remember(c.StateDir)
		client, err = client.Limited(a.vips.qps, a.vips.burst)
	}
	if err != nil {
		return err
	}
	client.SelectVoters(a.voters.label)
	client.SelectTaint(a.taintKey)
	if a.dropEvents {
		c.DropEvents = client.PodWarner()
	}
	c.Orchestrator = kubernetesAgent{
		Client:          client,
		logger:          c.Logger,
		blocksMatchPods: c.BlocksMatchPods,
		isCNI:           c.CNI != nil,
		vips:            a.vips.VIPSettings,
		apiServerGiven:  a.apiServerGiven,
		recordUsers:     a.recordUsers,
		writeEndpoints:  !a.noEndpointCRD,
		voterLabel:      a.voters.label,
		secrets:         a.voters.secrets(client, c),
	}
	return nil
}

// hostParts returns the part that checks the connection to the API server.
func hostParts(n *node.Agent) []component.Component {
	n.AboutOthers = append(n.AboutOthers, apiroute.CheckName)
	o := n.Orchestrator
	if o == nil {
		return nil
	}
	n.AddStatusLine("objects", o.CheckObjects)
	router := o.Router()
	if router == nil {
		return nil
	}
	run := func(ctx context.Context) {
		router.Run(ctx, func() []netip.AddrPort { return apiServersInLog(n) }, n.Logger)
	}
	return []component.Component{component.Task(run, component.Check{Name: apiroute.CheckName, Run: router.Check})}
}

func apiServersInLog(n *node.Agent) (servers []netip.AddrPort) {
	for list, backend := range n.Log.View().APIServers() {
		for _, port := range list.PortsOf(backend) {
			servers = append(servers, netip.AddrPortFrom(backend.Addr, port.Port))
		}
	}
	return servers
}

var (
	descFindings = metrics.Gauge("kubernetes_findings",
		"Objects of Kubernetes that do not do what they say. Only the node that follows Kubernetes counts them; the "+
			"others have 0.", "problem")
)

func scrape(n *node.Agent, s metrics.Scrape) {
	if n.Orchestrator == nil {
		return
	}
	for problem, count := range n.Orchestrator.FindingCounts() {
		s.Set(descFindings, float64(count), problem)
	}
}
