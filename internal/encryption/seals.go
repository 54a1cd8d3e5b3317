//go:build linux

package encryption

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/projections/ipsec"
)

// lingering is how long packets for a removed node are still dropped. TCP sends its data again for so long.
const lingering = 16 * time.Minute

// Seals is the map that says which packets may not leave or enter the node in clear text (ADR 116).
type Seals = dataplane.Map[abi.IPCacheLPMKey, datapath.Seal]

type sealRows map[abi.IPCacheLPMKey]datapath.Seal

func keyOf(a netip.Addr) abi.IPCacheLPMKey {
	return projections.PrefixFrom(netip.PrefixFrom(a, a.BitLen()))
}

// addressesOf returns a node's addresses outside of its ranges. Link-local ones mean something else on each link.
func addressesOf(n *fsm.Node) (all []netip.Addr) {
	for _, a := range slices.Concat(n.Addresses, n.LocalAddresses) {
		if a.IsGlobalUnicast() && !slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(a) }) {
			all = append(all, a)
		}
	}
	return all
}

// claim says how sure it is that a node has an address which several have announced. The greater one wins.
type claim [5]uint64

// claimOf lets an address move away from a dead node. But a node that is trusted less takes none from a living one.
func claimOf(v fsm.View, n *fsm.Node, a netip.Addr) (c claim) {
	for i, holds := range []bool{
		slices.Contains(n.TunnelAddresses, a), !v.Condition(n.Name).Dead, !n.Worker, slices.Contains(n.Addresses, a),
	} {
		if holds {
			c[i] = 1
		}
	}
	c[4] = uint64(n.Revision)
	return c
}

func exemptPorts(s *eventpb.EncryptionScope) (out [16]datapath.PingPort) {
	for i, p := range s.GetExempt()[:min(len(s.GetExempt()), len(out))] {
		binary.BigEndian.PutUint16(out[i].PortBE[:], uint16(p.Port))
		out[i].Protocol = unix.IPPROTO_TCP
		if p.Udp {
			out[i].Protocol = unix.IPPROTO_UDP
		}
	}
	return out
}

// sealsOf returns the rows of the node me, which has this scope and sends to peers.
func sealsOf(v fsm.View, me *fsm.Node, scope *eventpb.EncryptionScope, peers []ipsec.Peer) sealRows {
	rows := sealRows{}
	for _, pool := range []netip.Prefix{v.Settings().IPv4Pool.CIDR, v.Settings().IPv6Pool.CIDR} {
		if slices.ContainsFunc(me.EndpointCIDRs, pool.Overlaps) { // also for nodes that this one does not know yet
			rows[projections.PrefixFrom(pool)] = datapath.Seal{Flags: datapath.SealDrop}
		}
	}
	ways := map[string]ipsec.Peer{}
	for _, p := range peers {
		if _, has := ways[p.Name]; !has || p.Dst.Is4() { // the tunnel prefers IPv4
			ways[p.Name] = p
		}
	}
	claims := map[abi.IPCacheLPMKey]claim{}
	for n := range v.AllNodes() {
		if n.Left || n.Name == me.Name || len(n.TunnelAddresses) == 0 {
			continue
		}
		way, reachable := ways[n.Name]
		row := datapath.Seal{End: abi.AddrFrom(n.TunnelAddresses[0]), Flags: datapath.SealSole}
		if reachable {
			row.End = abi.AddrFrom(way.Dst)
		}
		sealed := scope.Nodes || AnnouncedCoverage(n).GetNodes()
		// Only then does the other node encrypt to every address of this one.
		sealsAll := scope.Nodes && AnnouncedCoverage(n).GetNodes() && n.Cluster() == ""
		required := way.Required && n.Encryption != nil // peers may be older than the View
		if (sealed && scope.Strict) || (sealsAll && required) {
			row.Flags |= datapath.SealRequire
		}
		for _, r := range n.EndpointCIDRs { // their packets never leave without the tunnel
			rows[projections.PrefixFrom(r)] = datapath.Seal{End: row.End, Flags: row.Flags | datapath.SealDrop}
		}
		row.Flags |= addressFlags(n, sealed, scope.Strict, reachable, way.State)
		if required {
			row.Flags |= datapath.SealFramesIn
		}
		row.Exempt = exemptPorts(CoverageScope(v, n))
		for _, a := range addressesOf(n) {
			if n.Worker && !scope.Nodes && !slices.Contains(n.TunnelAddresses, a) {
				continue // it may have claimed the address of a machine outside, and would get the packets for it
			}
			key, own, row := keyOf(a), claimOf(v, n, a), row
			if other, shared := claims[key]; shared {
				if slices.Compare(own[:], other[:]) < 0 {
					own, row = other, rows[key]
				}
				row.Flags &^= datapath.SealSole
			}
			claims[key], rows[key] = own, row
		}
	}
	for _, r := range me.EndpointCIDRs {
		rows[projections.PrefixFrom(r)] = datapath.Seal{Flags: datapath.SealHere}
	}
	for _, a := range addressesOf(me) {
		rows[keyOf(a)] = datapath.Seal{Flags: datapath.SealHere, Exempt: exemptPorts(scope)}
	}
	return rows
}

// addressFlags says what happens to packets for another node's addresses. With sealed, that concerns those of the hosts too.
func addressFlags(n *fsm.Node, sealed, strict, reachable bool, state ipsec.PeerState) (flags uint32) {
	switch {
	case strict && !reachable:
		flags = datapath.SealDrop | datapath.SealFramesIn
	case strict:
		flags = datapath.SealSend | datapath.SealFramesOut | datapath.SealFramesIn
	case state != ipsec.Plain && n.Encryption != nil:
		flags = datapath.SealSend | datapath.SealFramesOut
	}
	switch {
	case sealed:
		return flags
	case n.Encryption != nil && AnnouncedCoverage(n) == nil: // an older node would not let packets arrive at their interface
		return flags &^ datapath.SealSend
	}
	return flags | datapath.SealContainers
}

// linger adds rows that drop what still goes to a removed node: to its containers and, in strict mode, to itself.
// have are the rows so far, and now is the time since the boot.
func (rows sealRows) linger(v fsm.View, have sealRows, strict bool, now time.Duration) {
	var removed map[abi.IPCacheLPMKey]bool
	for key, row := range have {
		_, stays := rows[key]
		sealsOrDrops := row.Flags&(datapath.SealFramesOut|datapath.SealDrop) != 0
		expired := row.Until != 0 && now >= time.Duration(row.Until)*time.Second
		if stays || !sealsOrDrops || expired {
			continue
		}
		if removed == nil {
			removed = removedAddresses(v)
		}
		if key.PrefixLen == 128 && (!strict || !removed[key]) {
			continue
		}
		if row.Until == 0 {
			row.Until = uint32((now + lingering) / time.Second)
		}
		if row.Flags&(datapath.SealSend|datapath.SealDrop) == 0 {
			row.Flags |= datapath.SealContainers
		}
		row.Flags = row.Flags&datapath.SealContainers | datapath.SealDrop
		rows[key] = row
	}
}

// lingering returns how many rows drop packets for removed nodes, and how long the last one still does.
func (rows sealRows) lingering(now time.Duration) (count int, left time.Duration) {
	for _, row := range rows {
		if end := time.Duration(row.Until) * time.Second; end > now {
			count, left = count+1, max(left, end-now)
		}
	}
	return count, left
}

// removedAddresses returns the addresses that only removed nodes have.
func removedAddresses(v fsm.View) map[abi.IPCacheLPMKey]bool {
	removed := map[abi.IPCacheLPMKey]bool{}
	for n := range v.AllNodes() {
		for _, a := range addressesOf(n) {
			was, known := removed[keyOf(a)]
			removed[keyOf(a)] = n.Left && (was || !known)
		}
	}
	return removed
}

// write replaces the rows have in the kernel with these.
func (rows sealRows) write(kernel Seals, have sealRows) error {
	var keys []abi.IPCacheLPMKey
	var values []datapath.Seal
	gone := maps.Clone(have)
	for key, row := range rows {
		if was, has := have[key]; !has || was != row {
			keys, values = append(keys, key), append(values, row)
		}
		delete(gone, key)
	}
	if _, err := kernel.Put(keys, values); err != nil {
		return fmt.Errorf("addresses of other nodes: %w", err)
	}
	return kernel.Delete(slices.Collect(maps.Keys(gone)))
}

// seal makes the map agree with a view.
func (c Config) seal(ctx context.Context, v fsm.View, scope *eventpb.EncryptionScope, peers []ipsec.Peer, now time.Duration) error {
	me, ok := v.Node(c.Node)
	if !ok || me.Left {
		return nil // a removed node keeps its rows, so that it sends nothing in clear text
	}
	have, err := c.Seals.Rows(ctx)
	if err != nil {
		return err
	}
	rows := sealsOf(v, me, scope, peers)
	rows.linger(v, have, scope.Strict, now)
	return rows.write(c.Seals, have)
}

// unseal empties the map.
func (c Config) unseal(ctx context.Context) error {
	have, err := c.Seals.Rows(ctx)
	if err != nil || len(have) == 0 {
		return err
	}
	return sealRows{}.write(c.Seals, have)
}
