package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// pings waits until all addresses answer short pings and ones in fragments, or until none does.
func (s *site) pings(when string, from *testns.NS, answered bool, addrs ...netip.Addr) {
	s.Helper()
	for _, a := range addrs {
		for _, size := range []string{"56", "4000"} {
			s.Eventually(fmt.Sprintf("%s: a ping of %s bytes to %s", when, size, a), func(ctx context.Context) error {
				_, err := from.Output(ctx, "ping", "-c1", "-W0.5", "-s", size, a.String())
				if answered {
					return err
				} else if err == nil {
					return errors.New("it is answered")
				}
				return nil
			})
		}
	}
}

func TestAnnouncedAddressesAnswerPings(t *testing.T) {
	t.Parallel()
	s := newSite(newTestCluster(t), everywhere())
	backend := s.run(s.nodes[1], "b").addrs
	s.applyText(announceAll + exposed(lanService, "", backend))
	s.pings("from outside", s.client, true, lanService...)
	owner := s.ownerOf(lanService[0], nil)
	other := s.nodes[slices.IndexFunc(s.nodes, func(m *testcluster.Machine) bool { return m != owner })]
	s.pings("from another node", other.NS, true, lanService[0])
	s.pings("from a container there", s.run(other, "c").NS, true, lanService[0])
	s.Varve(owner, "node", "hand-over")
	s.ownerOf(lanService[0], owner)
	s.pings("after a move", s.client, true, lanService...)

	s.applyText(exposed(siteAddrs, "", backend) +
		"---\n{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: lan}, spec: {loadBalancerIPs: true}}\n")
	s.hold(1, siteAddrs...)
	s.pings("nobody announces them", s.client, false, siteAddrs...)
	s.applyText("{apiVersion: cilium.io/v2, kind: CiliumBGPAdvertisement, metadata: {name: all}, " +
		"spec: {advertisements: [{advertisementType: Service, service: {addresses: [ExternalIP]}, selector: {}}]}}")
	s.pings("by a route", s.client, true, siteAddrs...)
	s.applyText(exposed(siteAddrs, "externalTrafficPolicy: Local, ", backend))
	s.pings("without a local backend", s.client, false, siteAddrs...)
	s.enterAt(s.nodes[1])
	s.pings("with a local backend", s.client, true, siteAddrs...)
}
