package encryption

import (
	"path/filepath"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
)

// Agent registers the settings of IPsec, its part and its metrics.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    checkSettings,
		Metrics:  a.series.declare,
		Steps:    node.Steps{Fill: a.fill, Host: a.hostParts},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	ipsec      bool
	keySource  string
	exempt     []string
	encryption node.Encryption

	series series
}

func (a *agent) hostParts(n *node.Agent) []component.Component {
	c := Config{
		Node:        n.Node,
		Settings:    dataplane.Encryption{Port: uint16(n.TunnelPort)},
		RunDir:      filepath.Dir(n.Socket),
		Credentials: n.Credentials,
		Seals:       n.Kernel.Seals(),
		Kernel:      n.Kernel.Encrypter,
		View:        n.Log.View,
		Append:      n.Author().AsNode,
		Metrics:     &a.series,
		Logger:      n.Logger,
	}
	if e := n.Encryption; e != nil {
		c.KeyFile, c.ByCertificate, c.Settings.Strict, c.Nodes = e.KeyFile, e.Certificates, e.Strict, e.Nodes
		c.ExemptPorts = exemptPortsSetting(e)
	}
	return []component.Component{New(c)}
}
