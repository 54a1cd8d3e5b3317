//go:build linux

package networking

import (
	"context"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/kit/workload"
)

// The code in hostsetup*.go sets up the host for the node's endpoints: gateways, sysctls, masquerade, and rules in its firewalls.

// HostConfig has the settings that decide how the host is set up.
type HostConfig struct {
	Node                 string
	IPv4Range, IPv6Range netip.Prefix
	// Masquerade and the ranges for native routing are as in the agent's settings.
	IPv4Masquerade, IPv6Masquerade       bool
	IPv4NativeRouting, IPv6NativeRouting netip.Prefix
	DNSProxy, LeaveHostFirewall          bool
	Encrypted                            bool
	// Translates says that varve serves Services and host ports on this node, and not kube-proxy.
	Translates bool
	// ClusterPort is this node's port for others; 0: none.
	ClusterPort, TunnelPort uint16
	Kernel                  interface {
		SetupNode(context.Context, dataplane.NodeSpec) error
		SetAlwaysOpenPorts(cluster, tunnel uint16) error
		CheckShared(context.Context, dataplane.NodeSpec) ([]datapath.Drift, error)
		EmptyChains() (idle []string, others int, err error)
		limitsKernel
	}
	// HostRecord and TrialPath are files of the state directory.
	HostRecord, TrialPath string
	// Upgraded reports whether the cluster's upgrade to this version is finished.
	Upgraded func() bool
	Logger   *slog.Logger
}

var _ interface {
	component.Follower
	component.Repairer
	component.Checker
} = (*Host)(nil)

// Host is the part.
type Host struct {
	HostConfig
	// Flows is the node's flow record, or nil. Set it before Run.
	Flows *flows.Store

	mu   sync.Mutex
	seen fsm.View // from which spec was made
	spec dataplane.NodeSpec
	// others tells when spec.Encrypted.Nodes is outdated.
	others index.NodeFeed

	began     time.Time
	booted    bool                           // this is the first agent since the boot
	trial     trial                          // only Run uses it after Open
	unsaved   bool                           // the trial has no file yet
	before    map[netfilter.Limits]sightings // the results of earlier
	trialText atomic.Pointer[string]
}

// OpenHost sets up the host for a view.
func OpenHost(ctx context.Context, c HostConfig, view fsm.View) (*Host, error) {
	m := &Host{HostConfig: c, began: time.Now(), before: map[netfilter.Limits]sightings{}}
	ofLastRelease, _ := dataplane.SetUpByLastRelease(c.HostRecord) // SetupNode reports or replaces a bad file
	m.trial, m.unsaved = readTrial(c.TrialPath, ofLastRelease)
	if m.unsaved {
		m.unsaved = m.trial.save(c.TrialPath) != nil // Run tries again, and reports the error
	}
	if len(m.trial) > 0 {
		isSetUp, _ := c.Kernel.IsStillSetUp(ctx) // without an answer, the limits only wait longer
		m.booted = !isSetUp
	}
	m.spec.Trial = m.trial.bits()
	m.trialText.Store(new(m.trial.describe(c.TrialPath)))
	if err := m.follow(ctx, view); err != nil {
		return nil, err
	}
	return m, c.Kernel.SetAlwaysOpenPorts(c.ClusterPort, c.TunnelPort)
}

// Follow implements [component.Follower].
func (m *Host) Follow(ctx context.Context, now component.Enforced) {
	if err := m.follow(ctx, now.View); err != nil && ctx.Err() == nil {
		m.Logger.Error("the host could not be set up for all address ranges of this node; it is tried again", "error", err)
	}
}

// follow sets up the host for the address ranges that the node has in a view.
func (m *Host) follow(ctx context.Context, view fsm.View) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	differs := view.MayDiffer(m.seen, fsm.ChangeNode)
	m.seen = view
	if !differs {
		return nil
	}
	spec := nodeSpec(m.HostConfig, view)
	spec.Trial = m.spec.Trial
	if m.Encrypted {
		spec.Encrypted = netfilter.Encrypted{Port: m.TunnelPort, Nodes: m.tunnelEnds(view)}
	}
	if reflect.DeepEqual(spec, m.spec) {
		return nil
	}
	m.spec = spec
	return m.Kernel.SetupNode(ctx, spec)
}

// tunnelEnds returns those of the other nodes. It reads the nodes only if one has changed its own.
func (m *Host) tunnelEnds(view fsm.View) (ends []netip.Addr) {
	same := true
	m.others.Follow(view, func(was, is *fsm.Node) {
		stays := was != nil && is != nil && slices.Equal(was.TunnelAddresses, is.TunnelAddresses)
		same = same && stays
	})
	if same {
		return m.spec.Encrypted.Nodes
	}
	for n := range view.AllNodes() {
		if n.Name != m.Node && !n.Left {
			ends = append(ends, n.TunnelAddresses...)
		}
	}
	return ends
}

// Repair corrects what others have changed, and returns the changes.
func (m *Host) Repair(ctx context.Context) ([]datapath.Drift, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.Kernel.CheckShared(ctx, m.spec)
}

// nodeSpec returns how the host itself has to be set up.
func nodeSpec(cfg HostConfig, view fsm.View) dataplane.NodeSpec {
	s := dataplane.NodeSpec{
		Gateway4: workload.Gateway(cfg.IPv4Range), Gateway6: workload.Gateway(cfg.IPv6Range), HostPrefix: datapath.HostPrefix,
		DNSProxy: cfg.DNSProxy, LeaveHostFirewall: cfg.LeaveHostFirewall, ClusterPort: cfg.ClusterPort,
	}
	for _, f := range []struct {
		own, native netip.Prefix
		masquerade  bool
	}{{cfg.IPv4Range, cfg.IPv4NativeRouting, cfg.IPv4Masquerade}, {cfg.IPv6Range, cfg.IPv6NativeRouting, cfg.IPv6Masquerade}} {
		if !f.own.IsValid() {
			continue
		}
		ranges := workload.Ranges(view, cfg.Node, f.own)
		for _, r := range self.RangesInUse(view, cfg.Node, []netip.Prefix{cfg.IPv4Range, cfg.IPv6Range}) {
			if r.Addr().Is4() == f.own.Addr().Is4() {
				ranges = append(ranges, r)
			}
		}
		s.Ranges = append(s.Ranges, ranges...)
		if f.masquerade {
			m := netfilter.Masquerade{From: ranges}
			if f.native.IsValid() {
				m.Except = []netip.Prefix{f.native}
			}
			s.Masquerade = append(s.Masquerade, m)
		}
	}
	return s
}

// Checks implements [component.Checker].
func (m *Host) Checks() []component.Check {
	return []component.Check{{Name: "netfilter", Run: m.checkNetfilter}, {Name: "host-limits", Run: m.checkTrial}}
}

// checkNetfilter lists the firewall chains that have no rules but slow down packets.
func (m *Host) checkNetfilter(context.Context) (string, error) {
	idle, others, err := m.Kernel.EmptyChains()
	switch {
	case err != nil:
		return "", err
	case len(idle) > 0:
		return "these have no rules, but slow down packets between containers and the outside: " + strings.Join(idle, ", "), nil
	case others > 0:
		return "every chain that packets pass has rules", nil
	}
	return "no packet passes netfilter", nil
}
