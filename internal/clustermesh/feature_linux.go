package clustermesh

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the settings of the cluster mesh, the DNS server for exported services, a check and metrics.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check: func(c *node.Config, _ *setting.Problems) {
			c.ClusterMeshStaleness = cmp.Or(c.ClusterMeshStaleness, mesh.DefaultStaleness)
		},
		Metrics:  a.declareSeries,
		Scrape:   a.scrape,
		Steps:    node.Steps{Fill: a.fill, Host: a.hostParts, Member: memberParts},
		Recorder: node.Steps{Member: memberParts},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	dnsAddress string // of the server for the names of exported services; empty: none
	global     *index.Index[fsm.Service]
}

func (a *agent) addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.ClusterMesh)
	l.Group("clustermesh", "connections to other clusters; see docs/networking/clustermesh.md")
	l.Add(&c.ClusterMeshConfig, "clustermesh-config", "", "folder with a file NAME.json for each cluster to connect with, "+
		"such as a mounted Secret; \"varve clustermesh describe\" prints the file in that cluster")
	l.Value("clustermesh.secretName", `""`,
		"a Secret with a key NAME.json for each other cluster; its value is the output of `varve clustermesh describe` there")
	l.Add(&c.ClusterMeshStaleness, "clustermesh-staleness", mesh.DefaultStaleness,
		"how long another cluster may be silent; after that its backends get connections only if there are no others").
		Helm("clustermesh.staleness").Example("30s")
	l.Add(&a.dnsAddress, "clusterset-dns", "",
		"HOST:PORT of a DNS server for services that clusters export, SERVICE.NAMESPACE.svc.clusterset.local (default off)").
		Helm("clustermesh.dns").Comment(`HOST:PORT of a DNS server on each node for exported services, such as ":5300"`).Example(":5300").
		Schema(`pattern: "^([^ ]*:[0-9]+)?$"`)
	l.Value("clustermesh.mcsapi.enabled", "false",
		"lets varve write Services and EndpointSlices for services of other clusters; secretName does so too")
}

func (a *agent) fill(c *node.Config, _ *pflag.FlagSet) error {
	c.Listens("clusterset-dns", a.dnsAddress)
	return setting.CheckInterval("clustermesh-staleness", c.ClusterMeshStaleness)
}

func (a *agent) hostParts(n *node.Agent) []component.Component {
	return []component.Component{component.If(a.dnsAddress != "", NewClusterSetDNS(a.dnsAddress, n.Listen, n.Log.View))}
}

func memberParts(n *node.Agent) []component.Component {
	return []component.Component{component.Status("clustermesh", func(context.Context) (string, error) { return checkClusters(n.Log.View()) })}
}

// remoteClusters returns the names of the connected clusters.
func remoteClusters(view fsm.View) (heard, silent []string) {
	for x := range view.RemoteClusters() {
		if x.Silent {
			silent = append(silent, x.Name)
		} else {
			heard = append(heard, x.Name)
		}
	}
	return heard, silent
}

// checkClusters checks that all connected clusters answer.
func checkClusters(view fsm.View) (string, error) {
	heard, silent := remoteClusters(view)
	switch {
	case len(silent) > 0:
		return "", fmt.Errorf("silent: %s; their backends get connections only if there are no others; see `varve clustermesh status`",
			strings.Join(silent, ", "))
	case len(heard) > 0:
		return "followed: " + strings.Join(heard, ", "), nil
	}
	return "no other cluster is connected", nil
}

var (
	descClusters = metrics.Gauge("clustermesh_remote_clusters",
		"Other clusters that this one follows, by whether they answer: heard or silent.", "state")
	descGlobal = metrics.Gauge("clustermesh_global_services", "Services that also have backends in other clusters.")
)

func (a *agent) declareSeries(m *metrics.Metrics) {
	a.global = index.Services((*fsm.Service).Global)
	m.Declare(descClusters, descGlobal)
}

func (a *agent) scrape(_ *node.Agent, s metrics.Scrape) {
	heard, silent := remoteClusters(s.View)
	s.Set(descClusters, float64(len(heard)), "heard")
	s.Set(descClusters, float64(len(silent)), "silent")
	s.Set(descGlobal, float64(a.global.Len(s.View)))
}
