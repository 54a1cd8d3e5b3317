//go:build linux

package l2

import (
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// Only the node at which a connection has begun can translate it. The programs find that node through the tunnel
// (ADR 114), but not for SCTP, and not if it takes no part. So after a move, they pass packets of the remaining
// unknown connections to the previous owner: for handoverTrial, and if that node shows that it lives, for handoverTime.
// After that, such a connection is reset.
const (
	handoverTrial = 2 * time.Second
	handoverTime  = 10 * time.Second
	// peerLife is how long the MAC address of a silent node is used.
	peerLife = 5 * time.Second
)

// handovers is the state of the map l2_previous.
type handovers struct {
	onTrial map[string][]handover // by the name of the previous owner
	endAt   time.Time             // when all rows have expired; zero: there are none
}

type handover struct {
	addr abi.Addr
	to   abi.L2Previous
}

// handOver adds the rows for the addresses that this node has just got.
func (a *Announcer) handOver(before plan) error {
	heard := map[string]*peer{}
	for number, p := range a.peers {
		if time.Since(p.heard) < peerLife {
			heard[a.plan.peers[number]] = p
		}
	}
	var added []handover
	for addr, row := range a.plan.owned {
		m := a.moves.byAddr[addr] // nil if the view is newer than the tables
		if _, had := before.owned[addr]; had || m == nil || heard[m.Previous] == nil {
			continue
		}
		p := heard[m.Previous]
		for _, l := range a.plan.up(row.Interfaces) {
			if mac, ok := p.macs[l.Index]; ok {
				h := handover{abi.AddrFrom(m.Addr), abi.L2Previous{Ifindex: l.Index, MAC: mac}}
				added, a.onTrial[m.Previous] = append(added, h), append(a.onTrial[m.Previous], h)
				break
			}
		}
	}
	return a.putHandovers(added, handoverTrial)
}

// prolongHandover is called for each sign of life of a node.
func (a *Announcer) prolongHandover(node string) {
	if err := a.putHandovers(a.onTrial[node], handoverTime); err != nil {
		a.fail(err)
	}
	delete(a.onTrial, node)
}

func (a *Announcer) putHandovers(all []handover, life time.Duration) error {
	if len(all) == 0 {
		return nil
	}
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // fails only for a bad pointer
	var keys []abi.Addr
	var values []abi.L2Previous
	for _, h := range all {
		h.to.UntilSeconds = uint32((time.Duration(now.Nano()) + life) / time.Second)
		keys, values = append(keys, h.addr), append(values, h.to)
	}
	a.endAt = time.Now().Add(handoverTime)
	_, err := a.Kernel.Previous().Put(keys, values)
	return err
}

// endHandovers removes the rows when all have expired.
func (a *Announcer) endHandovers(ctx context.Context) {
	if a.endAt.IsZero() || time.Now().Before(a.endAt) {
		return
	}
	rows, err := a.Kernel.Previous().Rows(ctx)
	if err == nil {
		err = a.Kernel.Previous().Delete(slices.Collect(maps.Keys(rows)))
	}
	if err != nil {
		a.fail(err)
		return
	}
	a.endAt = time.Time{}
	clear(a.onTrial)
}
