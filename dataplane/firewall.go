package dataplane

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/projections"
)

// The code in firewall*.go decides which rules of netfilter a node needs. Package netfilter writes them.

// nodeFirewall keeps the node's rules of netfilter, and the map with which the programs masquerade in their place.
// It is safe for concurrent use.
type nodeFirewall struct {
	node  *kernel.Node
	Rules *netfilter.Rules

	mu   sync.Mutex
	spec hostnet.Spec
	// untranslated has the destination ranges that need no masquerading, by the name of the caller of Untranslated.
	untranslated map[string][]netip.Prefix
	// bpfRanges is the map with the address ranges that the programs masquerade; nil before they are loaded.
	bpfRanges  *ebpf.Map
	bpfEnabled bool
	guard      netfilter.Guard
	sources    []netfilter.Source
	detours    []netfilter.Detour
	transit    netfilter.Transit
	adopted    []string
}

// newNodeFirewall returns the firewall of a node. It adds no rule while the HostPrefix of its spec is empty.
func newNodeFirewall(node *kernel.Node, s hostnet.Spec) *nodeFirewall {
	return &nodeFirewall{node: node, Rules: netfilter.New(node.File), spec: s, untranslated: map[string][]netip.Prefix{}}
}

// Ensure adds the rules that s and transit need, and returns those that were missing.
func (f *nodeFirewall) Ensure(ctx context.Context, s hostnet.Spec, transit netfilter.Transit) (changed []string, err error) {
	sources, unknown := routeSources(ctx, f.node.Namespace)
	f.mu.Lock()
	defer f.mu.Unlock()
	follows := unknown == nil && !reflect.DeepEqual(sources, f.sources)
	if follows {
		f.sources = sources
	}
	follows = follows || (f.spec.HostPrefix != "" && !reflect.DeepEqual(transit, f.transit))
	f.spec, f.transit = s, transit
	changed, err = f.applyRules()
	if follows { // the host has changed, and nobody has removed a rule
		changed = nil
	}
	return changed, errors.Join(err, unknown)
}

// ClusterRanges is the caller of Untranslated whose ranges are those of other nodes' containers.
const ClusterRanges = "nodes"

// Untranslated sets one caller's list of destinations that are not masqueraded.
func (f *nodeFirewall) Untranslated(by string, ranges []netip.Prefix) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if slices.Equal(ranges, f.untranslated[by]) {
		return nil
	}
	f.untranslated[by] = slices.Clone(ranges)
	return f.update()
}

// SetGuard sets the rules that keep new interfaces closed.
func (f *nodeFirewall) SetGuard(guard netfilter.Guard) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if reflect.DeepEqual(guard, f.guard) {
		return nil
	}
	f.guard = guard
	return f.update()
}

// SetAdopted sets the interfaces through which the host reaches adopted containers.
func (f *nodeFirewall) SetAdopted(names []string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if slices.Equal(names, f.adopted) {
		return nil
	}
	f.adopted = names
	return f.update()
}

// KeepTransit sets what stays closed, for a caller that never calls Ensure.
func (f *nodeFirewall) KeepTransit(t netfilter.Transit) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.transit = t
}

// LimitsTransit reports whether the host forwards any packet only because of varve.
func (f *nodeFirewall) LimitsTransit() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.transit.Any()
}

// SetDetours sets where the datagrams of some sockets go.
func (f *nodeFirewall) SetDetours(detours []netfilter.Detour) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.detours = detours
	return f.update()
}

// MasqueradeByPrograms says whether the programs masquerade, instead of the rules. ranges is their map.
func (f *nodeFirewall) MasqueradeByPrograms(on bool, ranges *ebpf.Map) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bpfRanges, f.bpfEnabled = ranges, on
	return f.update()
}

// ProgramsMasquerade reports whether the programs masquerade.
func (f *nodeFirewall) ProgramsMasquerade() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bpfEnabled
}

// Spec returns what the rules were last made for. The caller must not change its slices.
func (f *nodeFirewall) Spec() hostnet.Spec {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.spec
}

// update applies a change, unless Ensure comes later and does that. The caller must hold f.mu.
func (f *nodeFirewall) update() (err error) {
	if f.spec.HostPrefix != "" {
		_, err = f.applyRules()
	}
	return err
}

// applyRules sets up the programs and the firewall rules for the node, and returns what was
// missing. The caller must hold f.mu.
func (f *nodeFirewall) applyRules() (changed []string, err error) {
	c := f.rulesOf(f.spec)
	if f.bpfRanges != nil {
		from := abi.MasqueradeByRules
		if f.bpfEnabled {
			from = abi.MasqueradeFrom
			c.ByPrograms = int(f.node.Objs.Maps()["nat"].MaxEntries()) / 2 // short flows get half of the links
		}
		wrote, err := bpfmap.Sync("masquerade", f.bpfRanges, masqueradeRows(c.Masquerade, from))
		if err != nil {
			return nil, err
		}
		if wrote {
			changed = append(changed, "map masquerade")
		}
	}
	more, err := f.Rules.Ensure(c)
	return append(changed, more...), err
}

// masqueradeRows returns the rows that tell the programs what is masqueraded. from is the value for the sources.
func masqueradeRows(all []netfilter.Masquerade, from uint32) map[abi.IPCacheLPMKey]uint32 {
	rows := map[abi.IPCacheLPMKey]uint32{}
	for _, m := range all {
		for _, r := range m.Except {
			// Skip an exception that is inside one of the containers' own ranges. The row of that range covers it.
			if !slices.ContainsFunc(m.From, func(own netip.Prefix) bool { return own.Bits() <= r.Bits() && own.Contains(r.Addr()) }) {
				rows[projections.PrefixFrom(r)] = abi.MasqueradeKeep
			}
		}
		for _, r := range m.From {
			rows[projections.PrefixFrom(r)] = from
		}
	}
	return rows
}

// rulesOf returns the firewall rules that a node needs. The caller must hold f.mu.
func (f *nodeFirewall) rulesOf(s hostnet.Spec) netfilter.Config {
	c := netfilter.Config{
		Table:       TableOf(f.node.PinDir),
		Interfaces:  s.HostPrefix,
		Tunnel:      datapath.OverlayDevice,
		Ranges:      s.Ranges,
		ClusterPort: s.ClusterPort,
		Encrypted:   s.Encrypted,
		Detours:     f.detours,
	}
	c.LeaveOthers, c.Guard, c.Sources = s.LeaveHostFirewall, f.guard, f.sources
	c.Transit, c.Trial = f.transit, s.Trial
	if c.Transit.Any() {
		c.Adopted, c.Cluster = f.adopted, f.untranslated[ClusterRanges]
	}
	for _, m := range s.Masquerade {
		m.Except = slices.Clone(m.Except)
		for _, by := range slices.Sorted(maps.Keys(f.untranslated)) {
			for _, r := range f.untranslated[by] {
				if r.Addr().Is4() == m.From[0].Addr().Is4() && !slices.Contains(m.Except, r) {
					m.Except = append(m.Except, r)
				}
			}
		}
		c.Masquerade = append(c.Masquerade, m)
	}
	return c
}

// TableOf returns the name of the nftables table for an agent with these pins. Two agents
// in one network namespace have different tables.
func TableOf(pinDir string) string {
	pinDir = filepath.Clean(pinDir)
	if pinDir != "/sys/fs/bpf/varve" {
		return fmt.Sprintf("varve-%08x", kernel.OwnerOf(pinDir, [6]byte{}).Group)
	}
	return "varve"
}

// firewallLeftovers finds the rules of the agent whose table and interfaces config names.
func firewallLeftovers(node *netspace.Namespace, config netfilter.Config) (found []kernel.Leftover, err error) {
	rules := netfilter.New(node.File)
	names, err := rules.Find(config)
	for i, name := range names {
		what := "remove varve's rules"
		if strings.HasPrefix(name, "table ") {
			what = "remove"
		}
		if what == "remove" && config.Transit.Any() {
			what = "remove all but the chains that keep the host from routing between its own networks, since others need forwarding"
		}
		remove := func() error { return nil } // the first Remove removes all rules
		if i == 0 {
			remove = func() error { return rules.Remove(config) }
		}
		found = append(found, kernel.Leftover{Kind: "firewall", Name: name, What: what, Remove: remove})
	}
	return found, err
}
