package matrix

import (
	"slices"
	"strings"
)

// value is one choice in a dimension. No two dimensions have the same value.
type value string

// Clients. "Here" is the node of the server's container, "there" the other node of its cluster.
const (
	containerHere  value = "container-here"
	containerThere value = "container-there"
	hostHere       value = "host-here"
	hostThere      value = "host-there"
	outside        value = "outside"
	otherCluster   value = "other-cluster" // a container of a connected cluster
)

// Ways to the server. The server is a container, except for the last two.
const (
	address        value = "address"
	socketIP       value = "cluster-ip-by-socket"
	packetIP       value = "cluster-ip-by-packet"
	nodePortHere   value = "node-port-here"
	nodePortThere  value = "node-port-there"
	loadBalancer   value = "load-balancer" // the router sends its address to the node there
	byARP          value = "pool-and-arp"  // the node there answers ARP and NDP for an address of a pool
	byBGP          value = "pool-and-bgp"  // the node there announces an address of a pool to the router
	hostPort       value = "host-port"
	nodeAddress    value = "node-address"    // the server is a process of the node here
	outsideAddress value = "outside-address" // the server is outside
)

// Rules. rules_test.go has their policies.
const (
	noRule    value = "no-rule"
	allowRule value = "allow"
	denyRule  value = "deny"
	cidrRule  value = "cidr"
	dnsRule   value = "dns-name"
	httpRule  value = "http"
	tlsRule   value = "tls-name"
	nodeRule  value = "node-policy"
	auditRule value = "audit"
)

// The end that has the rule: the server or the client.
const (
	ingress value = "ingress"
	egress  value = "egress"
)

// Modes of the agents.
const (
	tunnel     value = "tunnel"
	native     value = "native"
	masquerade value = "bpf-masquerade"
	adopted    value = "adopted"
	sockmap    value = "sockmap"
	ipsec      value = "ipsec"
	ipsecNodes value = "ipsec-nodes" // with --encrypt-node, and keys from certificates
	ipvlan     value = "ipvlan"
)

// Traffic. Long messages do not fit into a packet. The link to the outside then has a small MTU, which
// senders learn only from ICMP errors.
const (
	ipv4  value = "ipv4"
	ipv6  value = "ipv6"
	tcp   value = "tcp"
	udp   value = "udp"
	short value = "short"
	long  value = "long"
	// megabyte is sent in each direction. The link to the outside has the MTU of its network.
	megabyte value = "megabyte"
)

// The nodes' interface to the outside.
const (
	ethernet value = "ethernet"
	tun      value = "tun" // has no Ethernet header, like WireGuard and PPP
)

// What happens meanwhile, that is, while long flows are open. meanwhile_test.go has these events.
const (
	backendLeaves   value = "backend-leaves"   // another takes its place, and it still runs
	backendReplaced value = "backend-replaced" // it is gone without a FIN, and then another takes its place
	addressReused   value = "address-reused"   // the same, and a container that is no backend gets its address
	serviceAnew     value = "service-anew"     // it is deleted, and made again with the same addresses
	entryChanges    value = "entry-changes"    // the router sends the load balancer's address to the node here
	flood           value = "flood"            // more short flows pass than the maps hold
	timePasses      value = "time-passes"      // more than any lifetime of a flow
)

// How a node forwards a client outside to a backend on another node.
const (
	snat             value = "snat"
	dsr              value = "dsr"                // direct server return
	hybrid           value = "hybrid"             // dsr for TCP, snat for UDP
	dsrByAnnotation  value = "dsr-by-annotation"  // the agents have snat
	snatByAnnotation value = "snat-by-annotation" // the agents have dsr
)

// Networks. links_test.go builds them.
const (
	mtu1280      value = "mtu-1280"
	mtu1450      value = "mtu-1450"
	mtu9000      value = "mtu-9000"
	mixedMTUs    value = "mixed-mtus"    // the node here has 9000; the node there is behind the router, and has 1500
	icmpFiltered value = "icmp-filtered" // the router passes no error about an MTU
	twoRouters   value = "two-routers"   // each node has two uplinks, with ECMP
)

// Rules that hold at the same time. together_rules_test.go has their policies.
const (
	noDNSRule     value = "no-dns-rule"
	dnsAtClient   value = "dns-at-client"
	dnsAtBoth     value = "dns-at-both" // the server's container has a DNS rule too
	noHTTPRule    value = "no-http-rule"
	httpAtClient  value = "http-at-client"
	httpAtServer  value = "http-at-server"
	httpAtBoth    value = "http-at-both"
	noHostPolicy  value = "no-host-policy"
	hasHostPolicy value = "host-policy" // for both nodes, in both directions
)

// modes are those that this kernel runs. The emulated kernel runs the others.
var modes = []value{tunnel, native, masquerade, adopted, sockmap}

// The dimensions that only some spaces have come last.
const (
	eventDimension = 9 + iota
	forwardingDimension
	networkDimension
	dnsDimension
	httpDimension
	hostPolicyDimension
	dimensionCount
)

// space has the values that a test uses of each dimension. It leaves out a dimension without values.
type space [dimensionCount][]value

// spaces returns the space of each test.
func spaces() []space {
	return []space{shortFlows(), longFlows(), directFlows(), networkFlows(), conversations()}
}

// dimensions returns all values of each dimension.
func dimensions() (all space) {
	for _, s := range spaces() {
		for d, values := range s {
			for _, v := range values {
				if !slices.Contains(all[d], v) {
					all[d] = append(all[d], v)
				}
			}
		}
	}
	return all
}

// shortFlows is the space of TestCombinations.
func shortFlows() space {
	return space{
		modes,
		{containerHere, containerThere, hostHere, hostThere, outside, otherCluster},
		{address, socketIP, packetIP, nodePortHere, nodePortThere, loadBalancer, byARP, byBGP, hostPort, nodeAddress, outsideAddress},
		{noRule, allowRule, denyRule, cidrRule, dnsRule, httpRule, tlsRule, nodeRule, auditRule},
		{ingress, egress},
		{ipv4, ipv6},
		{tcp, udp},
		{short, long},
		{ethernet, tun},
	}
}

// combination has one value of each dimension of a space, and "" for the others.
type combination [dimensionCount]value

// has reports whether c has one of the values.
func (c combination) has(values ...value) bool {
	return slices.ContainsFunc(values, func(v value) bool { return slices.Contains(c[:], v) })
}

// String returns the name of c, as -only takes it.
func (c combination) String() string {
	var words []string
	for _, v := range c {
		if v != "" {
			words = append(words, string(v))
		}
	}
	return strings.Join(words, ",")
}

func (c combination) fromHost() bool { return c.has(hostHere, hostThere) }

// toNodePort reports whether the client uses an address of a service that is meant for the outside.
func (c combination) toNodePort() bool {
	return c.has(nodePortHere, nodePortThere, loadBalancer, byARP, byBGP)
}

// combinations returns every combination of s that makes sense.
func (s space) combinations() (all []combination) {
	var c combination
	var fill func(d int)
	fill = func(d int) {
		switch {
		case d == dimensionCount:
			if makesSense(c) {
				all = append(all, c)
			}
		case len(s[d]) == 0:
			fill(d + 1)
		default:
			for _, c[d] = range s[d] {
				fill(d + 1)
			}
		}
	}
	fill(0)
	return all
}
