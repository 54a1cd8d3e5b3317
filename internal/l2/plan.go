//go:build linux

package l2

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

var le = binary.LittleEndian

// plan is what the node must do, at one revision and with its current interfaces. Only peers and the secrets change: they are
// those of the keyring.
type plan struct {
	revision log.Revision
	selected bool              // by some policy
	guards   bool              // it says hello even without an address
	unable   map[string]string // see [Announcer.Unable]
	owned    map[netip.Addr]abi.L2Address
	disabled []netip.Addr // owned by the log's word, but of a family that is switched off
	// sets has the interfaces for each [abi.L2Address.Interfaces], and for 0 those of all policies.
	sets  map[uint64][]dataplane.L2Link
	peers map[uint64]string // the names of the other nodes, by their numbers
	spec  dataplane.L2Spec
}

func (a *Announcer) makePlan(now component.Enforced, links []dataplane.L2Link, serving bool) plan {
	p := plan{revision: now.Tables.Revision, owned: map[netip.Addr]abi.L2Address{}, sets: map[uint64][]dataplane.L2Link{}}
	self, ok := now.View.Node(a.Node)
	if !ok {
		return p
	}
	for o := range now.View.VIPConfigs(eventpb.EdgeKind_L2_POLICY) {
		policy := o.Set.L2Policy
		if !fsm.SelectsNode(policy.NodeSelector, self) {
			continue
		}
		p.selected = true
		for _, l := range matching(links, policy.Interfaces) {
			if !slices.Contains(p.sets[0], l) {
				p.sets[0] = append(p.sets[0], l)
			}
		}
		if why := a.obstacle(links, serving, policy.Interfaces); why != "" {
			if p.unable == nil {
				p.unable = map[string]string{}
			}
			p.unable[o.Set.Ref.Name] = why
		}
	}
	if !p.selected {
		return p
	}
	a.addOwned(&p, now, self, links)
	a.moves.follow(now.View)
	p.guards = len(p.owned) == 0 && a.moves.anyLoss() && a.elders.has(now.View, self)
	cluster := sha256.Sum256([]byte(a.Cluster))
	p.spec.Config = abi.L2Config{Session: a.session, Revision: uint64(p.revision), Cluster: le.Uint32(cluster[:])}
	p.spec.Config.Node = a.keyring.follow(a.Config, now.View)
	p.peers, p.spec.Secrets = a.keyring.names, a.keyring.shared
	for addr := range p.owned {
		p.spec.Config.AddEnding(abi.AddrFrom(addr))
	}
	p.spec.Links = map[abi.L2LinkKey]abi.L2Link{}
	for id, set := range p.sets {
		for _, l := range set {
			p.spec.Links[abi.L2LinkKey{Interfaces: id, Ifindex: l.Index}] = abi.L2Link{MAC: l.MAC}
		}
	}
	return p
}

// elders are the two living nodes with the oldest keys that policies select. A node whose agent has stopped believes only
// nodes that it knew by then, and may not know the new owners.
type elders struct {
	policies []*fsm.VIPConfig
	since    log.Revision // of this node's key
	older    *index.Index[fsm.Node]
}

func keySince(n *fsm.Node) log.Revision { return n.Keys[len(n.Keys)-1].Revision }

func (e *elders) has(view fsm.View, self *fsm.Node) bool {
	if len(self.Keys) == 0 {
		return false
	}
	policies, since := slices.Collect(view.VIPConfigs(eventpb.EdgeKind_L2_POLICY)), keySince(self)
	isOlder := func(n *fsm.Node) bool {
		selects := func(o *fsm.VIPConfig) bool { return fsm.SelectsNode(o.Set.L2Policy.NodeSelector, n) }
		return len(n.Keys) > 0 && keySince(n) < since && slices.ContainsFunc(policies, selects)
	}
	if since != e.since || !slices.Equal(policies, e.policies) {
		*e = elders{policies, since, index.Nodes(isOlder)}
	}
	living := e.older.Len(view)
	for found := range view.Conditions() {
		if n, ok := view.Node(found.Node); ok && found.Dead && isOlder(n) {
			living--
		}
	}
	return living < 2
}

// addOwned adds the rows that the kernel has, and their interfaces.
func (a *Announcer) addOwned(p *plan, now component.Enforced, self *fsm.Node, links []dataplane.L2Link) {
	for row := range projections.L2AddressMap.In(now.Tables).All() {
		addr, value := abi.Addr([]byte(row.Key)).Addr(), abi.L2Address{}
		_, _ = binary.Decode([]byte(row.Value), le, &value) // it was encoded from this type
		if (addr.Is4() && !a.IPv4) || (addr.Is6() && !a.IPv6) {
			p.disabled = append(p.disabled, addr)
			continue
		}
		p.owned[addr] = value
		if _, known := p.sets[value.Interfaces]; known {
			continue
		}
		if in := projections.L2InterfacesOf(now.View, self, addr); in.ID == value.Interfaces {
			p.sets[in.ID] = matching(links, in.Patterns)
		} else if had, ok := a.plan.sets[value.Interfaces]; ok { // the view is newer than the tables
			p.sets[value.Interfaces] = had
		}
	}
}

// matching returns the interfaces whose name matches a pattern; all if there is no pattern.
func matching(links []dataplane.L2Link, patterns []string) []dataplane.L2Link {
	return slices.DeleteFunc(slices.Clone(links), func(l dataplane.L2Link) bool {
		return len(patterns) > 0 && !slices.ContainsFunc(patterns, func(pattern string) bool {
			ok, _ := regexp.MatchString(pattern, l.Name) // the log takes only valid patterns
			return ok
		})
	})
}

// obstacle says why the node cannot answer on the interfaces of a policy, or "".
func (a *Announcer) obstacle(links []dataplane.L2Link, serving bool, patterns []string) string {
	switch found := matching(links, patterns); {
	case !a.Services:
		return "varve does not serve services on this node; start its agent with --kube-proxy-replacement"
	case !serving || slices.ContainsFunc(found, isUp):
		return ""
	case len(found) > 0:
		return "the link of " + names(found) + " is down"
	case len(links) == 0:
		return "no Ethernet interface serves services; give one an address, or name it in --devices"
	}
	return fmt.Sprintf("spec.interfaces %q matches no interface that serves services (%s); change it, or name the interface in --devices",
		patterns, names(links))
}

func isUp(l dataplane.L2Link) bool { return l.Up }

func names(links []dataplane.L2Link) string {
	var all []string
	for _, l := range links {
		all = append(all, l.Name)
	}
	return strings.Join(all, ", ")
}

// up returns the interfaces of a set that have a carrier.
func (p *plan) up(set uint64) []dataplane.L2Link {
	return slices.DeleteFunc(slices.Clone(p.sets[set]), func(l dataplane.L2Link) bool { return !l.Up })
}

// groups returns the IPv6 addresses for which each interface must get the questions.
func (p *plan) groups() map[dataplane.L2Link][]netip.Addr {
	all := map[dataplane.L2Link][]netip.Addr{}
	for addr, row := range p.owned {
		if addr.Is6() {
			for _, l := range p.up(row.Interfaces) {
				all[l] = append(all[l], addr)
			}
		}
	}
	return all
}
