//go:build guest

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// Without strict mode, a stranger can send clear text only in the name of a node that does not encrypt.
func TestIPsecRefusesClearTextByDefault(t *testing.T) {
	w := newTestCluster(t)
	n1, n2, plain := w.machine("n1"), w.machine("n2"), w.machine("plain")
	w.Start(n1, w.keyFile(n1, 1)...)
	w.Start(n2, append(w.Invitation(n1, "--worker"), w.keyFile(n2, 1)...)...)
	w.Start(plain, w.Invitation(n1, "--worker")...)
	a, b, c := w.run(n1, "a"), w.run(n2, "b"), w.run(plain, "c")
	w.speaks("b to a", b.NS, a.addrs...)
	w.speaks("c to a", c.NS, a.addrs...)

	var in net.PacketConn
	w.Must(a.NS.Do(func() (err error) {
		in, err = new(net.ListenConfig).ListenPacket(w.Context(), "udp4", ":81")
		return err
	}))
	defer in.Close()
	stranger, err := w.Add("stranger")
	w.Must(err)
	w.Must(stranger.NS.Do(func() error { // so that it does not take the traffic of the addresses that it forges
		const all = "/proc/sys/net/ipv4/conf/all/"
		return errors.Join(os.WriteFile(all+"arp_announce", []byte("2"), 0), os.WriteFile(all+"arp_ignore", []byte("1"), 0))
	}))
	forge := func(as *testcluster.Machine, from netip.Addr) {
		w.IPBatch(stranger.NS,
			fmt.Sprintf("address replace %s/32 dev lo", as.Addr),
			fmt.Sprintf("link add forged up type vxlan id 0 local %s remote %s dstport 8472", as.Addr, n1.Addr),
			fmt.Sprintf("address add %s/32 dev forged", from),
			fmt.Sprintf("route add %s dev forged", a.addrs[0]),
			fmt.Sprintf("neighbour add %s lladdr %s dev forged", a.addrs[0], net.HardwareAddr(abi.OverlayMAC[:])))
		w.shout(stranger.NS, from, a.addrs[0])
		w.IPBatch(stranger.NS, "link delete forged", fmt.Sprintf("address delete %s/32 dev lo", as.Addr))
	}
	w.Eventually("only the clear text in the name of the plain node arrives", func(context.Context) error {
		forge(n2, b.addrs[0])
		forge(plain, c.addrs[0])
		w.Must(in.SetReadDeadline(time.Now().Add(time.Second)))
		var forged error
		for {
			_, from, err := in.ReadFrom(make([]byte, 100))
			if err != nil || netip.MustParseAddrPort(from.String()).Addr() == c.addrs[0] {
				return errors.Join(err, forged)
			}
			forged = fmt.Errorf("clear text from %s has arrived", from)
		}
	})
	w.speaks("b to a", b.NS, a.addrs...)
	w.speaks("c to a", c.NS, a.addrs...)
}
