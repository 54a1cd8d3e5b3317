package hosts

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// site has machines at one switch, whose addresses a test changes.
type site struct{ *testcluster.Kit }

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{testcluster.NewKit(t)}
	s.Settings = testcluster.BusyMachine + "dns-proxy: \"off\"\nbpf-lb-sock: false\n"
	return s
}

// follows waits until a voter has appended an event, and m has it in its own log.
func (s *site) follows(m, voter *testcluster.Machine, name string) {
	s.Helper()
	s.Eventually("an append at "+voter.Name, func(ctx context.Context) error {
		_, err := voter.Change(ctx, "namespace", "apply", name)
		return err
	})
	r, err := voter.Status(s.Context())
	s.Must(err)
	s.Eventually("the event at "+m.Name, func(ctx context.Context) error {
		own, err := m.Status(ctx)
		if err == nil && own.AppliedRevision < r.Revision {
			err = fmt.Errorf("revision %d is in force, want %d", own.AppliedRevision, r.Revision)
		}
		return err
	})
}

// announces waits until the cluster knows a node at an address.
func (s *site) announces(m *testcluster.Machine, address string) {
	s.Helper()
	s.Eventually(m.Name+" at "+address, func(ctx context.Context) error {
		r, err := m.ClusterStatus(ctx)
		if err != nil {
			return err
		}
		for _, n := range r.Nodes {
			if at, _ := netip.ParseAddrPort(n.Address); n.Name == m.Name && at.Addr().String() == address {
				return nil
			}
		}
		return fmt.Errorf("the nodes are %v", r.Nodes)
	})
}

// sitePod is a container that answers on port 80.
type sitePod struct {
	*testns.NS
	addr netip.Addr
}

func (s *site) pod(m *testcluster.Machine, name string) sitePod {
	s.Helper()
	c := s.Connect(m, name, name)
	s.EchoTCP(c.NS, 80, c.IPv4)
	return sitePod{c.NS, c.IPv4}
}

func (s *site) reaches(from *testns.NS, to netip.Addr, port uint16) {
	s.Helper()
	at := netip.AddrPortFrom(to, port)
	s.Eventually(fmt.Sprintf("%s to %s", from.Name(), at), func(context.Context) error { return from.ExchangeTCP(at, 3*time.Second) })
}

// hasMTU waits until a container sends packets of up to mtu bytes.
func (s *site) hasMTU(p sitePod, mtu int) {
	s.Helper()
	s.Eventually(fmt.Sprint("the MTU ", mtu), func(context.Context) error {
		return testns.WantMTU(p.NS, p.addr, mtu)
	})
}
