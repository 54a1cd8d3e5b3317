package matrix

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/bpf/record"
)

// Two modes have a fallback that delivers the same data: the network stack for sockmap, and nftables for BPF
// masquerade. This file reads from the nodes' maps that the mode itself has carried a connection.

// pinned opens a map of a node, until the trial ends.
func (x *trial) pinned(n *node, name string) *ebpf.Map {
	m, err := ebpf.LoadPinnedMap(filepath.Join(n.Dir, "bpf", fmt.Sprint("v", abi.Layout), "maps", name), nil)
	x.Must(err)
	x.Cleanup(func() { _ = m.Close() })
	return m
}

// watchPath returns a function that checks the path of c, after c has been made.
func (x *trial) watchPath(c connection) (check func() error) {
	answered := c.want == passes || c.want == audited
	canSplice := x.has(sockmap) && x.has(containerHere) && x.has(tcp)
	proxied := x.has(httpRule, tlsRule, dnsRule)
	untranslated := x.has(address, socketIP, nodePortHere, loadBalancer, byARP, byBGP)
	containerToOutside := x.clientNode() != nil && !x.fromHost() && c.target.Addr() == x.outsideAddr
	switch {
	case answered && canSplice && !proxied && untranslated:
		before := x.socketBytes()
		return func() error {
			if x.socketBytes() == before {
				return errors.New("no data went from socket to socket")
			}
			return nil
		}
	case answered && x.has(masquerade, ipvlan) && containerToOutside:
		return func() error { return x.checkMasqueraded(c) }
	}
	return func() error { return nil }
}

// socketBytes returns how much data the node here has sent from socket to socket.
func (x *trial) socketBytes() (sum uint64) {
	var perCPU []abi.CounterValue
	x.Must(x.pinned(x.w.here, "paths").Lookup(uint32(abi.PathSocket), &perCPU))
	for _, c := range perCPU {
		sum += c.Bytes
	}
	return sum
}

// checkMasqueraded looks for the row with which the client's node gives c its own address. If nftables had
// masqueraded, the programs would not have seen the container's address.
func (x *trial) checkMasqueraded(c connection) error {
	n := x.clientNode()
	client := x.w.clients[n].addrs[x.family]
	var key abi.NATKey
	var link record.Link
	rows := x.pinned(n, pins.OfMap("nat")).Iterate()
	for rows.Next(&key, &link) {
		forReplies := key.Hook == abi.NATIn && key.Dst.Addr() == x.nodeAddr(n) && record.End(key.Src, key.SrcPortBE) == c.target
		if forReplies && (link.Key().Addr[0].Addr() == client || link.Key().Addr[1].Addr() == client) {
			return nil
		}
	}
	return errors.Join(rows.Err(), fmt.Errorf("the map nat of %s has no row that changes %s to %s", n.Name, client, x.nodeAddr(n)))
}
