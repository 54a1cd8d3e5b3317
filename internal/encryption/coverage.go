package encryption

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
)

// This file says which packets between nodes IPsec encrypts, and which stay in clear text.

// MaxExtraPorts is how many exempt ports an operator may add.
const MaxExtraPorts = 8

// maxNeededPorts is what is left of the 16 ports that the log takes.
const maxNeededPorts = 8

// defaultClusterPort is where nodes of other clusters listen unless they say otherwise.
const defaultClusterPort = 4747

// controlPlanePorts are those of the API server, of etcd, and of RKE2's supervisor. All have TLS.
var controlPlanePorts = []uint32{2379, 2380, 6443, 9345}

var controlPlaneLabels = []string{"node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master", "node-role.kubernetes.io/etcd"}

// NeededPorts returns the TCP ports of a node that a machine without keys must reach to get some: the cluster port,
// and those of Kubernetes' control plane. They leave room for [MaxExtraPorts].
func NeededPorts(v fsm.View, n *fsm.Node) (ports []uint32) {
	addresses := []string{n.PeerAddress}
	if x, ok := v.RemoteCluster(n.Cluster()); ok {
		ports, addresses = []uint32{defaultClusterPort}, x.Addresses
	}
	for _, a := range addresses {
		_, text, _ := net.SplitHostPort(a)                                                                  // empty for a node without a port
		if port, _ := strconv.ParseUint(text, 10, 16); port != 0 && !slices.Contains(ports, uint32(port)) { // 0 if it is empty
			ports = append(ports, uint32(port))
		}
	}
	controls := n.KubeAPIServer || slices.ContainsFunc(controlPlaneLabels, func(l string) bool {
		_, has := n.OrchestratorLabels[l]
		return has
	})
	for list, b := range v.APIServers() {
		for _, p := range list.PortsOf(b) {
			if slices.Contains(n.Addresses, b.Addr) && !slices.Contains(ports, uint32(p.Port)) {
				controls, ports = true, append(ports, uint32(p.Port))
			}
		}
	}
	for _, port := range controlPlanePorts {
		if controls && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	return ports[:min(len(ports), maxNeededPorts)]
}

// ExemptPorts returns exempt ports as the log has them.
func ExemptPorts(tcp, udp []uint32) (out []*eventpb.ExemptPort) {
	for i, ports := range [][]uint32{tcp, udp} {
		for _, port := range slices.Compact(slices.Sorted(slices.Values(ports))) {
			out = append(out, &eventpb.ExemptPort{Port: port, Udp: i == 1})
		}
	}
	return out
}

// AnnouncedCoverage returns the scope that a node has announced; nil if it has not.
func AnnouncedCoverage(n *fsm.Node) *eventpb.EncryptionScope {
	if n.Encryption == nil {
		return nil
	}
	return n.Encryption.Scope
}

// CoverageScope is [AnnouncedCoverage], but has the needed ports for a node that has announced nothing.
func CoverageScope(v fsm.View, n *fsm.Node) *eventpb.EncryptionScope {
	if s := AnnouncedCoverage(n); s != nil {
		return s
	}
	return &eventpb.EncryptionScope{Exempt: ExemptPorts(NeededPorts(v, n), nil)}
}

// listed is how many names a sentence has.
const listed = 5

// Exempt lists what a node and those with which it encrypts send each other in clear text.
func Exempt(v fsm.View, me *fsm.Node) (lines []string) {
	if me.Encryption == nil {
		return nil
	}
	var open, unknown, workers, order []string
	var remote bool
	owners := map[string][]string{} // by ports
	note := func(n *fsm.Node) {
		if ports := portsText(CoverageScope(v, n)); ports != "" {
			owners[ports] = append(owners[ports], n.Name)
			if len(owners[ports]) == 1 {
				order = append(order, ports)
			}
		}
	}
	note(me)
	for n := range v.AllNodes() {
		if n.Name == me.Name || n.Encryption == nil {
			continue
		}
		note(n)
		if n.Worker && !AnnouncedCoverage(me).GetNodes() {
			workers = append(workers, n.Name)
		}
		remote = remote || n.Cluster() != ""
		switch {
		case AnnouncedCoverage(me).GetNodes() || AnnouncedCoverage(n).GetNodes():
		case AnnouncedCoverage(me) == nil || AnnouncedCoverage(n) == nil:
			unknown = append(unknown, n.Name)
		default:
			open = append(open, n.Name)
		}
	}
	if len(open) > 0 {
		lines = append(lines,
			fmt.Sprintf("the hosts' own connections between %s and %s; start the agents with --encrypt-node", me.Name, phrase.List(open, listed)))
	}
	if len(unknown) > 0 {
		lines = append(lines, fmt.Sprintf("perhaps connections to the hosts' addresses, also from containers, between %s and %s; "+
			"the log does not say until all nodes are upgraded",
			me.Name, phrase.List(unknown, listed)))
	}
	for _, ports := range order {
		lines = append(lines, ports+" of "+phrase.List(owners[ports], listed))
	}
	if len(workers) > 0 {
		lines = append(lines, fmt.Sprintf("other addresses than those of the tunnel, of %s, which never vote; start %s with --encrypt-node",
			phrase.List(workers, listed), me.Name))
	}
	if remote {
		lines = append(lines, "further addresses of nodes, between clusters: these know only the addresses of the tunnel")
	}
	return append(lines,
		"ARP, neighbour discovery, DHCP, and packets to broadcast, multicast and link-local addresses",
		"packets to a load balancer's address, if the sender's node does not translate them",
		"what a machine sends before its agent has started")
}

func portsText(s *eventpb.EncryptionScope) string {
	var parts []string
	for _, p := range s.GetExempt() {
		parts = append(parts, fmt.Sprintf("%d/%s", p.Port, map[bool]string{false: "TCP", true: "UDP"}[p.Udp]))
	}
	switch len(parts) {
	case 0:
		return ""
	case 1:
		return "port " + parts[0]
	}
	return "ports " + strings.Join(parts, ", ")
}

// Foreign returns the containers that another network carries between nodes, by node. varve cannot encrypt that.
func Foreign(v fsm.View) map[string][]string {
	byNode := map[string][]string{}
	for e := range v.AllEndpoints() {
		if e.Routed {
			byNode[e.Node] = append(byNode[e.Node], e.Ref.String())
		}
	}
	return byNode
}

// ForeignText describes a result of [Foreign].
func ForeignText(containers []string) string {
	return "another network carries the packets of " + phrase.List(containers, listed) +
		", without varve's encryption; connect them with varve"
}
