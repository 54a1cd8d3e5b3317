package cni

import (
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/cni/plugin"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/x/cniconf"
)

// Agent registers the settings of the CNI plugin, and the part that installs it.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Steps:    node.Steps{Fill: a.fill, Host: a.hostParts, Serve: addPassiveCheck},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	install bool
	place   node.CNI
	version string
}

// chainedTunnelPort is the tunnel's port if another CNI plugin connects the containers. That plugin may be
// flannel, whose tunnel already uses the default port.
const chainedTunnelPort = 8473

func (a *agent) addSettings(l *setting.List, _ *node.Config) {
	l.Under(setting.Common)
	l.Add(&a.install, "cni", false, "install the CNI plugin and its configuration, so that this machine's container runtimes use varve").
		Helm("cni.install").Preset("true").Always()

	l.Under(setting.CNI)
	l.Group("cni", "")
	l.Add(&a.place.ConfDir, "cni-conf-dir", plugin.DefaultConfDir, "directory where runtimes look for CNI configurations").
		NoValue(setting.FixedByMounts)
	l.Value("cni.confPath", "/etc/cni/net.d", "").Schema(setting.IsPath)
	l.Add(&a.place.BinDir, "cni-bin-dir", plugin.DefaultBinDir, "directory where runtimes look for CNI plugins").NoValue(setting.FixedByMounts)
	l.Value("cni.binPath", "/opt/cni/bin", "").Schema(setting.IsPath)
	l.Add(&a.place.Exclusive, "cni-exclusive", true,
		"with --cni: rename the configurations of other CNIs to *.varve_bak").
		Helm("cni.exclusive").Example(false).Always()
	l.Choice((*string)(&a.place.Chaining), "cni-chaining-mode", string(cniconf.ChainNone), "CNI chaining: another "+
		"plugin connects containers, and varve applies policy: none, flannel, or generic-veth for any plugin that makes veth pairs; "+
		"with passive, varve only records the containers, and the other plugin applies policy",
		string(cniconf.ChainNone), string(cniconf.ChainVeth), string(cniconf.ChainFlannel), string(cniconf.ChainPassive)).
		Helm("cni.chainingMode").
		Comment("generic-veth, flannel or passive: another plugin connects pods; see docs/networking/cni-chaining.md").
		Example("generic-veth").
		Needs("encryption.enabled=false").Needs("ipam.mode=cluster-pool") // another network carries the packets
	l.Add(&a.version, "cni-version", plugin.DefaultVersion,
		"version of CNI in the configuration; 1.1.0 lets runtimes ask for the plugin's status, and containerd 1.6 refuses it").
		Helm("cni.version").Example("1.1.0").Always()
}

func (a *agent) fill(c *node.Config, flags *pflag.FlagSet) error {
	if a.place.Chained() {
		a.install = a.install || !flags.Changed("cni")
		a.place.Routed = c.Kubernetes || a.place.Chaining == cniconf.ChainFlannel
		if !flags.Changed("tunnel-port") {
			c.TunnelPort = chainedTunnelPort
		}
	}
	if a.install {
		c.CNI = &a.place
	}
	return nil
}

func (a *agent) hostParts(n *node.Agent) []component.Component {
	if n.CNI == nil {
		return nil
	}
	installer := &plugin.Installer{
		ConfDir:   n.CNI.ConfDir,
		BinDir:    n.CNI.BinDir,
		Socket:    n.Socket,
		Version:   a.version,
		Exclusive: n.CNI.Exclusive,
		Chaining:  n.CNI.Chaining,
		Routed:    n.CNI.Routed,
		Logger:    n.Logger,
	}
	return []component.Component{component.Task(installer.Run)}
}
