package agent

import (
	"cmp"
	"maps"
	"net"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/agent/internal/hostnet"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/integrations/cni"
	"github.com/varve-net/varve/internal/model/edge"
)

// mapSizes returns the sizes of BPF maps that are set in the configuration.
func mapSizes(cfg *Config) map[string]uint32 {
	sizes := map[string]uint32{}
	if cfg.ConntrackMax > 0 {
		sizes["ct4"], sizes["ct6"] = uint32(cfg.ConntrackMax), uint32(cfg.ConntrackMax)
	}
	if cfg.PolicyMax > 0 {
		sizes["policy"] = uint32(cfg.PolicyMax)
	}
	if cfg.FragmentsMax > 0 {
		sizes["fragments"] = uint32(cfg.FragmentsMax)
	}
	maps.Copy(sizes, cfg.MapMax)
	return sizes
}

// hasRun reports whether the state directory belongs to a node already.
func (c *Config) hasRun() bool {
	_, identity := os.Stat(filepath.Join(c.StateDir, cluster.IdentityFile))
	_, history := os.Stat(filepath.Join(c.StateDir, "log", "history"))
	return identity == nil || history == nil
}

// listenOptions returns the options for all addresses in the settings. A node that has run before starts before the
// network. On a new one, an address that the host lacks is a mistake.
func (c *Config) listenOptions() net.ListenConfig {
	if c.hasRun() {
		return hostnet.ListenAhead(c.Logger)
	}
	return net.ListenConfig{}
}

// portIsOptional reports whether a single node may run without its port, because nobody has asked for one.
func (c *Config) portIsOptional() bool { return c.ClusterAddress == "" || c.Defaulted.ClusterAddress }

// enforcement returns the configured mode.
func (c *Config) enforcement() fsm.Enforcement {
	if c.EnablePolicy == "default" {
		return fsm.EnforceDefault
	}
	return fsm.Enforcement(c.EnablePolicy)
}

// lbMode returns the mode for the log. Containers with IPVLAN get no packets from the tunnel.
func (c *Config) lbMode() string {
	switch {
	case c.Services == nil || c.IPVLANMaster != "":
		return edge.ModeNone
	case c.LBMode == edge.ModeSNAT:
		return ""
	}
	return c.LBMode
}

// replacesOtherNetworks reports whether varve is to be the only network of this machine's containers.
func (c *Config) replacesOtherNetworks() bool {
	return c.CNI != nil && c.CNI.Exclusive && cmp.Or(c.CNI.Chaining, cni.ChainNone) == cni.ChainNone
}
