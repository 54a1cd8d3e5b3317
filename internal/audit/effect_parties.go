package audit

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// affectedPeer stands for all clients or servers that no rule tells apart.
type affectedPeer struct {
	name      string
	was, is   verdict.Party
	addrs     []netip.Addr
	namespace string
	labels    []policy.Labels // before and after; nil outside the cluster
	// subject says that its own rules may differ, and peer that others' rules may select it differently.
	subject, peer bool

	edges []affectedPort // see [comparison.edgesOf]
}

const world = "world"

// The addresses of a world that no rule names are for documentation (RFC 5737 and 3849).
var worldAddrs = []netip.Addr{netip.MustParseAddr("203.0.113.254"), netip.MustParseAddr("2001:db8:ffff::1")}

// changedPolicies returns both versions of the policies that differ.
func changedPolicies(was, is fsm.View) (all []*policy.Policy) {
	for _, views := range [][]fsm.View{{was, is}, {is, was}} {
		for p := range views[0].Policies() {
			other, ok := views[1].Policy(p.Policy.Ref)
			if !ok || other.Policy != p.Policy {
				all = append(all, p.Policy)
			}
		}
	}
	return all
}

func (c *comparison) findParties() {
	c.addWorkloads()
	c.addNodes()
	c.parties = append(c.parties, &affectedPeer{name: world, addrs: worldAddrs})
	for _, p := range c.changed {
		for _, spec := range p.Specs {
			for _, x := range c.parties {
				x.subject = x.subject || slices.ContainsFunc(x.labels, spec.Selects)
			}
		}
	}
	// An unchanged rule may begin or cease to count, for example by a new DNS rule.
	for _, x := range c.parties {
		if !x.subject {
			continue
		}
		for _, rule := range c.rulesOf(x) {
			c.addPeers(rule.Peers)
		}
	}
}

// rulesOf returns the rules that select a party in either state.
func (c *comparison) rulesOf(p *affectedPeer) (rules []policy.Rule) {
	for _, x := range slices.Concat(c.policiesOf[""], c.policiesOf[p.namespace]) {
		for _, spec := range x.Specs {
			if slices.ContainsFunc(p.labels, spec.Selects) {
				rules = append(rules, spec.Rules...)
			}
		}
	}
	return rules
}

func (c *comparison) addWorkloads() {
	type kind struct {
		workload      string
		was, is       uint32
		subject, peer bool
	}
	seen := map[kind]bool{}
	for was := range c.was.AllEndpoints() {
		is, ok := c.is.Endpoint(was.Ref)
		if !ok {
			continue
		}
		k := kind{workload: workload.NameOf(was.Ref.String()), was: was.Identity, is: is.Identity}
		k.peer = was.Identity != is.Identity || !slices.Equal(was.NamedPorts, is.NamedPorts)
		k.subject = k.peer || was.AuditMode != is.AuditMode || c.nodeDiffers(was.Node)
		if seen[k] {
			continue
		}
		seen[k] = true
		c.parties = append(c.parties, &affectedPeer{
			name:      k.workload,
			was:       verdict.Party{Endpoint: was},
			is:        verdict.Party{Endpoint: is},
			addrs:     []netip.Addr{was.IPv4, was.IPv6},
			namespace: was.Ref.Namespace,
			labels:    []policy.Labels{labelsOf(c.was, was), labelsOf(c.is, is)},
			subject:   k.subject,
			peer:      k.peer,
		})
	}
}

func labelsOf(view fsm.View, e *fsm.Endpoint) policy.Labels {
	if id, ok := view.Identity(e.Identity); ok {
		return id.Labels
	}
	return nil
}

func (c *comparison) nodeDiffers(name string) bool {
	was, _ := c.was.Node(name)
	is, _ := c.is.Node(name)
	if was == is {
		return false
	}
	settingsDiffer := was.AuditMode != is.AuditMode || was.Enforcement != is.Enforcement || was.KubeAPIServer != is.KubeAPIServer
	return settingsDiffer || phrase.Labels(was.AllLabels()) != phrase.Labels(is.AllLabels())
}

// maxNodes limits the unchanged nodes that are tried.
const maxNodes = 16

func (c *comparison) addNodes() {
	unchanged := 0
	for was := range c.was.Nodes() {
		is, _ := c.is.Node(was.Name)
		differs := c.nodeDiffers(was.Name)
		if was.Left || (!differs && unchanged == maxNodes) {
			c.skippedNodes = c.skippedNodes || !was.Left
			continue
		}
		if !differs {
			unchanged++
		}
		c.parties = append(c.parties, &affectedPeer{
			name:    "node " + was.Name,
			was:     verdict.Party{Node: was},
			is:      verdict.Party{Node: is},
			addrs:   slices.Concat(was.TunnelAddresses, was.Addresses),
			labels:  []policy.Labels{policy.NodeLabels(abi.IdentityHost, was.AllLabels()), policy.NodeLabels(abi.IdentityHost, is.AllLabels())},
			subject: differs,
			peer:    differs,
		})
	}
}

// addPeers adds the CIDRs and DNS names of a rule.
func (c *comparison) addPeers(peers []policy.Peer) {
	for _, peer := range peers {
		for _, cidr := range append(slices.Clip(peer.Except), peer.CIDR) {
			if cidr.Bits() > 0 {
				c.addOutside(cidr)
			}
		}
		name := strings.TrimSuffix(peer.FQDN.String(), ".")
		if name == "" || c.named[name] {
			continue
		}
		c.named[name] = true
		example, err := verdict.ParseParty(fsm.View{}, strings.ReplaceAll(name, "*", "x")+".")
		if err == nil {
			c.dialled = append(c.dialled, &affectedPeer{name: name, was: example, is: example})
		}
	}
}

func (c *comparison) addOutside(cidr netip.Prefix) {
	name, addr := cidr.String(), cidr.Addr().Next()
	if cidr.IsSingleIP() {
		name, addr = cidr.Addr().String(), cidr.Addr()
	}
	if !c.named[name] {
		c.named[name] = true
		c.parties = append(c.parties, &affectedPeer{name: name, addrs: []netip.Addr{addr}})
	}
}

// findServices adds the services whose ports or backends differ.
func (c *comparison) findServices() {
	for _, view := range []fsm.View{c.was, c.is} {
		for x := range view.Services() {
			name := "service " + x.Ref.String()
			if c.named[name] || !c.serviceDiffers(x.Ref) {
				continue
			}
			c.named[name] = true
			to := verdict.Party{Service: x.Ref}
			c.dialled = append(c.dialled, &affectedPeer{name: name, was: to, is: to, peer: true})
		}
	}
}

func (c *comparison) serviceDiffers(ref fsm.ServiceRef) bool {
	backends := func(view fsm.View) (all []netip.Addr) {
		for _, b := range view.BackendsOf(ref) {
			if b.Usable() {
				all = append(all, b.Addr)
			}
		}
		return all
	}
	was, _ := c.was.Service(ref)
	is, _ := c.is.Service(ref)
	return was != is || !slices.Equal(backends(c.was), backends(c.is))
}
