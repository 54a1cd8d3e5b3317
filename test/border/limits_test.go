package border

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/version"
)

// After an upgrade, each limit waits and names the connections that it would cut. The last release can take over.
func TestLimitsWaitAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	releases := version.Releases()
	last := testbin.Release(t, releases[len(releases)-1])
	s := newClosedStage(t)
	_, private := s.addNetwork(1, "eth1", "")
	s.Sh(s.host, `nft 'table inet mine { chain forward { type filter hook forward priority 0; policy drop; ct state established accept;
		tcp dport 80-81 iifname uplink oifname eth1 accept; }; }'`)
	restart := func(binary string) {
		s.node.Agent.Stop()
		s.node.Binary = binary
		s.startAlone()
	}
	s.node.Binary = last
	s.startAlone()
	web := s.publish()
	s.Sh(s.host, "nft add rule inet mine forward ip saddr 198.51.100.2 tcp dport 80 ip daddr 10.244.0.9 ip ttl 1 drop")
	all := append(append(private, unpublished...), published...)
	s.wantOpen("with the last release", s.outside, all)
	var backups net.Listener
	s.Must(web.Do(func() (err error) { backups, err = net.Listen("tcp", ":873"); return err }))
	defer backups.Close()
	s.wantOpen("for a job that runs only before the upgrade", s.outside, []string{"10.244.0.9:873"})
	for _, binary := range []string{"", last, ""} {
		restart(binary)
		s.wantOpen("before the admin goes on", s.outside, all)
	}
	s.Varve(s.node, "cluster", "upgrade", "finish")
	file := s.node.State() + "/host-stays-open"
	s.Prints(s.node, "status -o wide", "TCP from 198.51.100.2 to 172.16.1.2:80", "TCP from 2001:db8:100::2 to [fd00:10:244::9]:80",
		"TCP from 198.51.100.2 to 198.51.100.1:30080 (if chain inet mine forward drops it)", "rm "+file,
		"TCP from 198.51.100.2 to 10.244.0.9:873", "TCP from 198.51.100.2 to 10.244.0.9:80 (if chain inet mine forward drops it)")
	s.wantOpen("after the finish", s.outside, all)

	s.Must(os.Remove(file))
	s.awaitClosed("after the admin has gone on", s.outside, append(private, unpublished...))
	restart("")
	s.wantClosed("after a restart", s.outside, append(private, unpublished...))
	s.wantOpen("in the end", s.outside, published)
}

// The check names a connection that sends nothing, until a rule accepts it.
func TestAnIdleConnectionIsNamed(t *testing.T) {
	t.Parallel()
	s := newClosedStage(t)
	private, _ := s.addNetwork(1, "eth1", "")
	server := netip.MustParseAddrPort("172.16.1.2:81")
	listener := s.Listen(private, "tcp", server.String())
	s.node.Binary = testbin.Release(t, version.LastRelease())
	s.startAlone()
	idle, err := s.outside.DialTCP(t.Context(), server)
	s.Must(err)
	defer idle.Close()
	accepted, err := listener.Accept()
	s.Must(err)
	defer accepted.Close()
	s.Must(idle.(*net.TCPConn).SetKeepAlive(false), accepted.(*net.TCPConn).SetKeepAlive(false))
	go func() { _, _ = io.Copy(accepted, accepted) }() // the client notices an error
	s.node.Agent.Stop()
	s.node.Binary = ""
	s.startAlone()
	const name = "TCP from 198.51.100.2 to 172.16.1.2:81"
	s.Prints(s.node, "status -o wide", name)

	s.Sh(s.host, "iptables-nft -A FORWARD -s 198.51.100.2 -d 172.16.1.2 -p tcp --dport 81 -j ACCEPT")
	s.Eventually("the connection leaves the list", func(ctx context.Context) error {
		out, err := s.node.Varve(ctx, "status", "-o", "wide")
		if strings.Contains(out, name) {
			return errors.New(out)
		}
		return err
	})
	s.Must(os.Remove(s.node.State() + "/host-stays-open"))
	s.awaitClosed("without a rule", s.outside, []string{"172.16.1.2:80"})
	s.Must(testns.RoundTrip(idle, "again", s.Patience))
}

// An upgrade may come with a reboot, which starts the agent before the host's firewall.
func TestLimitsWaitForALateFirewall(t *testing.T) {
	t.Parallel()
	s := newClosedStage(t)
	s.node.Binary = testbin.Release(t, version.LastRelease())
	s.startAlone()
	s.publish()
	s.reboot()
	s.node.Binary = ""
	s.startAlone()
	s.Prints(s.node, "status -o wide", "the node is still as open")
	s.Sh(s.host, "iptables-nft -P FORWARD DROP; ip6tables-nft -P FORWARD DROP")
	s.wantOpen("behind a late firewall", s.outside, unpublished)
	s.Prints(s.node, "status -o wide", "TCP from 2001:db8:100::2 to [fd00:10:244::9]:80")
}
