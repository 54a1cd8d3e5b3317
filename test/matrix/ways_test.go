package matrix

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/eventpb"
)

// A server's port is firstPort or higher. Its other ports have the same distance from these.
const (
	firstPort        = 10000
	firstServicePort = 15000
	firstHostPort    = 20000
	firstNodePort    = 30000
	nodePorts        = 2768
)

var clusterIPs = parseDual("10.96.0.10", "fd00:96::10")

// clientNode returns the node on which the client runs, or nil.
func (x *trial) clientNode() *node {
	switch {
	case x.has(containerHere, hostHere):
		return x.w.here
	case x.has(containerThere, hostThere):
		return x.w.there
	case x.has(otherCluster):
		return x.w.far
	}
	return nil
}

// nodeAddr returns the address of a node on the link in use.
func (x *trial) nodeAddr(n *node) netip.Addr {
	if x.has(tun) {
		return n.tunAddrs[x.family]
	}
	return n.addrs[x.family]
}

func (x *trial) outsidePlace() place { return place{ns: x.w.outside, addr: x.outsideAddr} }

func (x *trial) clientPlace() place {
	n := x.clientNode()
	switch {
	case n == nil:
		return x.outsidePlace()
	case x.fromHost():
		return place{ns: n.NS, cgroup: n.cgroup}
	case x.has(packetIP): // as in a virtual machine, whose sockets the node does not see
		return place{ns: x.w.clients[n].ns}
	}
	return place{ns: x.w.clients[n].ns, cgroup: n.cgroup}
}

func (x *trial) serverPlace() place {
	switch here := x.w.here; {
	case x.has(outsideAddress):
		return x.outsidePlace()
	case x.has(nodeAddress):
		return place{here.NS, here.cgroup, x.nodeAddr(here)}
	default:
		return place{x.w.server.ns, here.cgroup, x.w.server.addrs[x.family]}
	}
}

// target returns where the client connects to reach a port of the server.
func (x *trial) target(port uint16) netip.AddrPort {
	offset := port - firstPort
	switch {
	case x.has(socketIP, packetIP):
		return netip.AddrPortFrom(clusterIPs[x.family], firstServicePort+offset)
	case x.has(loadBalancer, byARP, byBGP):
		return netip.AddrPortFrom(x.balancerAddrs()[x.family], firstServicePort+offset)
	case x.has(nodePortHere):
		return netip.AddrPortFrom(x.nodeAddr(x.w.here), firstNodePort+offset)
	case x.has(nodePortThere):
		return netip.AddrPortFrom(x.nodeAddr(x.w.there), firstNodePort+offset)
	case x.has(hostPort):
		return netip.AddrPortFrom(x.nodeAddr(x.w.here), firstHostPort+offset)
	}
	return netip.AddrPortFrom(x.serverPlace().addr, port)
}

// openWay makes these ports of the server reachable at their targets.
func (x *trial) openWay(ports ...uint16) {
	switch {
	case x.has(hostPort):
		x.publish(x.w.here, ports...)
	case x.has(otherCluster) && x.has(socketIP, packetIP):
		x.applyService(x.w.here, ports)
		x.applyService(x.w.far, ports)
	case x.has(byARP, byBGP):
		x.announce(func() { x.applyService(x.w.here, ports) })
	case x.has(socketIP, packetIP) || x.toNodePort():
		x.applyService(x.w.here, ports)
	case x.has(outside) && x.has(address):
		x.w.wire.allow(x.outsideAddr)
	}
}

// publish translates ports of a node in its firewall, as the CNI plugin portmap and Docker do.
func (x *trial) publish(n *node, ports ...uint16) {
	var rules string
	for _, port := range ports {
		rules += fmt.Sprintf("%s daddr %s %s dport %d dnat to %s\n", [...]string{"ip", "ip6"}[x.family],
			x.target(port).Addr(), x.protocolAt(port), x.target(port).Port(), netip.AddrPortFrom(x.serverPlace().addr, port))
	}
	x.Must(runScript(n.NS, fmt.Sprintf(`table inet published {
		chain entering { type nat hook prerouting priority -100; %s }
		chain own { type nat hook output priority -100; %[1]s }
	}`, rules), "nft", "-f", "-"))
	x.Cleanup(func() { x.Must(runScript(n.NS, "delete table inet published", "nft", "-f", "-")) })
}

// applyService makes a global service for the server in the cluster of a node, and waits until it works.
func (x *trial) applyService(n *node, ports []uint16) {
	var list []string
	for _, port := range ports {
		list = append(list, fmt.Sprintf("{name: p%d, protocol: %s, targetPort: %[1]d, port: %[3]d, nodePort: %d}",
			port, strings.ToUpper(string(x.protocolAt(port))), firstServicePort+port-firstPort, firstNodePort+port-firstPort))
	}
	ref := &eventpb.ServiceRef{Namespace: "default", Name: fmt.Sprint("server-", x.port)}
	addrs, status := x.balancerAddrs(), ""
	if !x.has(byARP, byBGP) {
		status = fmt.Sprintf("loadBalancer: {ingress: [{ip: %q}, {ip: %q}]}", addrs[0], addrs[1])
	}
	manifest := fmt.Sprintf(`{apiVersion: v1, kind: Service,
		metadata: {name: %s, labels: {address: %q}, annotations: {service.cilium.io/global: "true"%s}},
		spec: {type: LoadBalancer, selector: {app: server}, clusterIPs: [%q, %q], ports: [%s]}, status: {%s}}`,
		ref.Name, addrs[0], x.forwardingAnnotation(), clusterIPs[0], clusterIPs[1], strings.Join(list, ", "), status)
	ctx := x.limit(startLimit)
	_, err := n.Client.Services.Apply(ctx, connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: manifest}))
	x.Must(err)
	x.Cleanup(func() {
		_, err := n.Client.Services.Delete(x.w.Context(), connect.NewRequest(&varvev1.DeleteServiceRequest{Ref: ref}))
		x.Must(err, x.w.settle(x.w.Context(), n))
	})
	x.Must(testwait.Poll(ctx, func(context.Context) error {
		got, err := n.Client.Services.Get(ctx, connect.NewRequest(&varvev1.GetServiceRequest{Ref: ref}))
		if err == nil && got.Msg.Service.Usable == 0 {
			err = fmt.Errorf("the service has no backend at %s", n.Name)
		}
		return err
	}))
	x.Must(x.w.settle(ctx, n))
}
