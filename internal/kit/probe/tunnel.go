package probe

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/x/echo"
)

// OpenTunnel returns a socket whose pings take the tunnel, also on a native node. They have the addresses of its gateways.
func OpenTunnel(gateway4, gateway6 netip.Addr) (*echo.Socket, error) {
	return echo.Open(net.ListenConfig{Control: func(network, address string, c syscall.RawConn) error {
		return errors.Join(hostnet.FreeBind(network, address, c), hostnet.Mark(abi.MarkByTunnel)(network, address, c))
	}}, gateway4, gateway6)
}

// BlockedNodes tells the BPF programs which nodes the tunnel does not reach, so that containers can still connect to
// them (bpf/include/tunnel/named.h). It is not safe for concurrent use.
type BlockedNodes struct {
	Kernel dataplane.Map[abi.Addr, uint8]

	rows map[abi.Addr]uint8 // as in the kernel; nil: not read yet
}

// IsEmpty reports whether the map is known to have no rows.
func (b *BlockedNodes) IsEmpty() bool { return b.rows != nil && len(b.rows) == 0 }

// Update writes what has changed. An address that is missing in verdicts is open. For an unknown one the row stays as it
// is, also that of an earlier agent.
func (b *BlockedNodes) Update(ctx context.Context, verdicts map[netip.Addr]Tunnel) (err error) {
	if b.rows == nil {
		b.rows, err = b.Kernel.Rows(ctx)
		if err != nil {
			return err
		}
	}
	want := map[abi.Addr]uint8{}
	for a, verdict := range verdicts {
		if row := abi.AddrFrom(a); verdict == TunnelBlocked || (verdict == TunnelUnknown && b.rows[row] != 0) {
			want[row] = 1
		}
	}
	if maps.Equal(want, b.rows) {
		return nil
	}
	gone := slices.DeleteFunc(slices.Collect(maps.Keys(b.rows)), func(a abi.Addr) bool { return want[a] != 0 })
	b.rows = nil
	_, err = b.Kernel.Put(slices.Collect(maps.Keys(want)), slices.Repeat([]uint8{1}, len(want)))
	return errors.Join(err, b.Kernel.Delete(gone))
}
