package endpoint

import (
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the adoption of other networks' containers, and the quotas of endpoints.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Settings: addSettings,
		Metrics:  func(m *metrics.Metrics) { m.Declare(descOveruse) },
		Scrape:   scrape,
		Steps:    node.Steps{Host: hostParts},
	}
}

func addSettings(l *setting.List, c *node.Config) {
	l.AtEndOf(setting.CNI)
	l.Add(&c.AdoptBehind, "flannel-master-device", "",
		"apply policy only to containers on this bridge of flannel, such as cni0 (default: all)").
		Helm("flannel.masterDevice").
		Comment("of the pods of another CNI, apply policy only to those on this bridge, such as cni0").Example("cni0").
		Needs("encryption.enabled=false")
	l.Add(&c.ManageExisting, "flannel-manage-existing-containers", false, "the same as --manage-existing-containers, by Cilium's name").
		NoValue("another flag does the same").Hidden()
	l.Add(&c.ManageExisting, "manage-existing-containers", false,
		"apply policy to containers that Docker, podman, containerd and CRI-O connect: running ones, and those that start later").
		Helm("manageExistingContainers").Comment("apply policy to pods that another CNI has connected").
		Example(true).Needs("encryption.enabled=false")
}

func hostParts(n *node.Agent) []component.Component {
	return []component.Component{component.If(n.ManageExisting, NewAdopter(adoptConfig(n))), CollectConntrack(n.Kernel)}
}

func adoptConfig(n *node.Agent) AdopterConfig {
	c := AdopterConfig{
		Node:      n.Node,
		Routed:    n.CNI != nil && n.CNI.Routed,
		View:      n.Log.View,
		Endpoints: n.Use[*Manager](),
		Kernel:    n.Kernel,
		Logger:    n.Logger,
	}
	if n.Orchestrator != nil {
		c.Pods = n.Orchestrator.Running
	}
	return c
}

var (
	descOveruse = metrics.Gauge("endpoint_share_used",
		"How much of its share of a common resource an endpoint uses; 1 is all. Only for endpoints that have used up "+
			"their share.", "endpoint", "of")
)

func scrape(n *node.Agent, s metrics.Scrape) {
	shares, ok := n.Find[*QuotaWatcher]()
	if !ok {
		return
	}
	for _, o := range shares.List() {
		used := 1.0
		if o.Limit > 0 {
			used = float64(o.Uses) / float64(o.Limit)
		}
		s.Set(descOveruse, used, o.Endpoint, o.Resource)
	}
}
