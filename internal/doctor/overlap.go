//go:build linux

package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/doctor/othernet"
	"github.com/varve-net/varve/internal/x/phrase"
)

// Refusal returns why a machine must not become a node with these settings, or nil. It names all settings to change.
func Refusal(ctx context.Context, c Config) error {
	found, err := c.checkOverlap(ctx)
	if err == nil {
		var port []Finding
		port, err = c.checkTunnelPort()
		found = append(found, port...)
	}
	if err != nil {
		return fmt.Errorf("cannot look for other networks on this machine: %w", err)
	}
	return errorOf(slices.DeleteFunc(found, func(f Finding) bool { return !f.refuses }))
}

// claim is a CIDR that another network uses.
type claim struct {
	cidr    netip.Prefix
	what    string
	owner   *othernet.Network // nil: not known
	command string            // removes it if it has no owner; empty: none is known
}

// checkOverlap finds the networks that use the CIDRs which this machine would get as a new node.
func (c Config) checkOverlap(ctx context.Context) ([]Finding, error) {
	if !c.FirstStart || c.Running {
		return nil, nil
	}
	machine, err := c.survey(ctx, new(othernet.Surveyor))
	if err != nil {
		return nil, err
	}
	podCIDRs, err := c.podCIDRsBesideOthers(ctx)
	if err != nil {
		return nil, err
	}
	declared, err := c.declaredClaims(podCIDRs)
	if err != nil {
		return nil, err
	}
	ranges := c.Ranges
	if c.PodRanges {
		ranges = slices.Concat(ranges, podCIDRs)
	}
	var overlapped []netip.Prefix
	var claims []claim
	for _, family := range []func(netip.Addr) bool{netip.Addr.Is4, netip.Addr.Is6} {
		wanted := slices.DeleteFunc(slices.Clone(ranges), func(r netip.Prefix) bool { return !family(r.Addr()) })
		// If varve has these CIDRs already, only its state directory is new. Its containers need the agent.
		if slices.ContainsFunc(machine.OwnCIDRs, func(own netip.Prefix) bool { return slices.ContainsFunc(wanted, own.Overlaps) }) {
			continue
		}
		if more := c.claimsOn(wanted, machine, declared); len(more) > 0 {
			overlapped = append(overlapped, wanted[slices.IndexFunc(wanted, more[0].cidr.Overlaps)])
			claims = append(claims, more...)
		}
	}
	if len(claims) == 0 {
		return nil, nil
	}
	used := slices.Concat(podCIDRs, usedCIDRs(machine, declared))
	return []Finding{c.overlapFinding(overlapped, claims, machine, used)}, nil
}

// podCIDRsBesideOthers returns the podCIDRs of all Nodes, but only on a machine that has the configuration of another
// CNI. A node without pods has nothing else of that CNI than routes to these CIDRs.
func (c Config) podCIDRsBesideOthers(ctx context.Context) ([]netip.Prefix, error) {
	if c.CNI == nil || c.Cluster == nil {
		return nil, nil
	}
	others, err := c.CNI.others()
	if len(others) == 0 {
		return nil, err
	}
	all, err := c.Cluster.PodCIDRs(ctx)
	if err != nil {
		return nil, fmt.Errorf("the podCIDRs of the Nodes: %w", err)
	}
	return all, nil
}

// flannelEnvironment is the file in which flanneld tells its plugin the CIDRs.
const flannelEnvironment = "/run/flannel/subnet.env"

var flannelNetworks = regexp.MustCompile(`(?m)^FLANNEL_(?:IPV6_)?NETWORK=(.*)$`)

// declaredClaims returns the CIDRs from which the plugins before varve's give addresses. The configuration of a network
// that varve replaces claims nothing.
func (c Config) declaredClaims(podCIDRs []netip.Prefix) (claims []claim, err error) {
	chained, err := c.chainedConfigs()
	add := func(text, format string, args ...any) {
		if cidr, err := netip.ParsePrefix(text); err == nil {
			claims = append(claims, claim{cidr: cidr.Masked(), what: text + fmt.Sprintf(format, args...)})
		}
	}
	for _, conf := range chained {
		subnets := conf.Subnets()
		for _, subnet := range subnets {
			add(subnet, " in %s", conf.Path)
		}
		isFlannel := hasPlugin(conf, "flannel")
		for _, cidr := range podCIDRs {
			if isFlannel || usesPodCIDRs(subnets, podCIDRs) {
				add(cidr.String(), " (a podCIDR, which %s uses)", conf.Path)
			}
		}
		if !isFlannel {
			continue
		}
		for _, line := range flannelNetworks.FindAllStringSubmatch(c.read(flannelEnvironment), -1) {
			add(line[1], " in %s", flannelEnvironment)
		}
	}
	return claims, err
}

// usesPodCIDRs reports whether one of the subnets of a CNI configuration is the podCIDR of its Node.
func usesPodCIDRs(subnets []string, podCIDRs []netip.Prefix) bool {
	return slices.ContainsFunc(subnets, func(subnet string) bool {
		cidr, _ := netip.ParsePrefix(subnet)                                              // Calico has a word in its place
		return strings.HasPrefix(subnet, "usePodCidr") || slices.Contains(podCIDRs, cidr) // also usePodCidrIPv6
	})
}

// claimsOn returns the claims that overlap one of the CIDRs.
func (c Config) claimsOn(cidrs []netip.Prefix, machine othernet.Machine, declared []claim) (claims []claim) {
	for _, a := range machine.Addresses {
		if slices.ContainsFunc(cidrs, func(cidr netip.Prefix) bool { return cidr.Contains(a.Addr) }) {
			what := fmt.Sprintf("the address %s of %s", a.Addr, a.Device)
			claims = append(claims, claim{cidr: netip.PrefixFrom(a.Addr, a.BitLen()), what: what, owner: a.Owner})
		}
	}
	for _, r := range machine.Routes {
		if slices.ContainsFunc(cidrs, func(cidr netip.Prefix) bool { return r.To.Overlaps(cidr) && c.competes(r, cidr) }) {
			found := claim{cidr: r.To, what: "the route " + r.String(), owner: r.Owner}
			if r.Protocol != unix.RTPROT_KERNEL { // such a route belongs to an address, maybe the machine's own
				found.command = "ip route del " + r.String()
			}
			claims = append(claims, found)
		}
	}
	for _, d := range declared {
		if slices.ContainsFunc(cidrs, d.cidr.Overlaps) {
			claims = append(claims, d)
		}
	}
	return claims
}

var (
	runtimeBridge  = regexp.MustCompile(`^(docker0|(cni-)?podman\d+)$`)
	routingDaemons = []netlink.RouteProtocol{unix.RTPROT_BGP, unix.RTPROT_BIRD, unix.RTPROT_OSPF, unix.RTPROT_ZEBRA}
)

// competes reports whether a route that overlaps a CIDR of varve leads to another network.
func (c Config) competes(r othernet.Route, cidr netip.Prefix) bool {
	switch {
	case r.To.Bits() == 0:
		return false
	case r.Owner != nil || runtimeBridge.MatchString(r.Device):
		return true
	case r.Type != unix.RTN_UNICAST: // a blackhole, from which a routing daemon announces the CIDR
		return false
	case r.To.Bits() < cidr.Bits(): // an aggregate
		return false
	case !r.HasGateway():
		return true
	}
	isWholePool := r.To == cidr && !c.PodRanges
	isLearnt := slices.Contains(routingDaemons, r.Protocol) && r.Priority > 0 // with another metric than varve's routes
	return !c.Native && !isWholePool && !isLearnt
}

// usedCIDRs returns all that the machine knows to be in use, without default routes and other large aggregates.
func usedCIDRs(machine othernet.Machine, declared []claim) (used []netip.Prefix) {
	const largest = 9
	for _, r := range machine.Routes {
		if r.To.Bits() >= largest || r.Protocol == unix.RTPROT_KERNEL {
			used = append(used, r.To)
		}
	}
	for _, a := range machine.Addresses {
		used = append(used, netip.PrefixFrom(a.Addr, a.BitLen()))
	}
	for _, p := range machine.Networks {
		used = append(used, p.CIDRs...)
	}
	for _, d := range declared {
		used = append(used, d.cidr)
	}
	return used
}

// freePool returns a pool of the default size that overlaps nothing in use, so that most nodes name the same one. It
// leaves out the usual CIDRs of Services.
func freePool(ipv6 bool, used []netip.Prefix) string {
	for _, form := range []struct {
		format      string
		first, last int
	}{{"10.%d.0.0/16", 245, 254}, {"172.%d.0.0/16", 24, 29}, {"100.%d.0.0/16", 80, 95}, {"fd00:10:%d::/48", 245, 254}} {
		for n := form.first; n <= form.last; n++ {
			pool := netip.MustParsePrefix(fmt.Sprintf(form.format, n))
			if pool.Addr().Is6() == ipv6 && !slices.ContainsFunc(used, pool.Overlaps) {
				return pool.String()
			}
		}
	}
	return "CIDR"
}

// overlapFinding describes claims. overlapped has one of varve's CIDRs for each IP family with a claim.
func (c Config) overlapFinding(overlapped []netip.Prefix, claims []claim, machine othernet.Machine, used []netip.Prefix) Finding {
	f := Finding{Severity: Fault, Breaks: "one of the two would lose its traffic, and the agent does not start", refuses: true}
	network := "another network"
	// The survey recognises Cilium's routes. So beside Cilium, a route without an owner belongs to somebody else.
	hasCilium := slices.ContainsFunc(machine.Networks, func(p *othernet.Presence) bool { return p.Network == othernet.Cilium })
	var names []string
	for _, found := range claims {
		names = append(names, found.what)
		if found.owner == nil && found.command != "" && !hasCilium {
			f.Commands = append(f.Commands, found.command)
		}
	}
	for _, p := range machine.Networks {
		if slices.ContainsFunc(claims, func(found claim) bool { return found.owner == p.Network }) {
			network = p.Name
			f.Commands = append(f.Commands, p.Commands()...)
		}
	}
	var cidrs, flags, values []string
	if c.PodRanges {
		flags, values = []string{"--ipam=cluster-pool"}, []string{"ipam.mode=cluster-pool"}
	}
	for _, cidr := range overlapped {
		family := map[bool]int{false: 4, true: 6}[cidr.Addr().Is6()]
		pool := freePool(cidr.Addr().Is6(), used)
		cidrs = append(cidrs, cidr.String())
		flags = append(flags, fmt.Sprintf("--cluster-pool-ipv%d-cidr=%s", family, pool))
		values = append(values, fmt.Sprintf("ipam.operator.clusterPoolIPv%dPodCIDRList={%s}", family, pool))
	}
	f.Problem = fmt.Sprintf("varve's pod CIDR %s overlaps %s (%s)",
		strings.Join(cidrs, " and "), network, phrase.List(names, maxNamed))
	f.Remedy = fmt.Sprintf("give a new cluster a pool of its own with %s (Helm: %s)", strings.Join(flags, " "), strings.Join(values, ","))
	if c.OwnRange {
		f.Remedy = "give this node another --ipv4-range or --ipv6-range, or leave them out and " + f.Remedy
	}
	if c.Kubernetes {
		f.Remedy += ", and pods can move node by node"
	}
	if c.CNI != nil && c.CNI.Chained {
		f.Commands = nil // varve needs that network
	}
	if len(f.Commands) > 0 {
		f.Remedy += "; or, if " + strings.Replace(network, "another", "that", 1) + " is gone with its containers, run the commands below"
	}
	return f
}

// errorOf joins findings to one error, or returns nil. Its first line has the findings. Each further line has one
// command, after four spaces.
func errorOf(found []Finding) error {
	if len(found) == 0 {
		return nil
	}
	var texts []string
	commands := ""
	for _, f := range found {
		texts = append(texts, f.String())
		for _, command := range f.Commands {
			commands += "\n    " + command
		}
	}
	return errors.New(strings.Join(texts, "; ") + commands)
}
