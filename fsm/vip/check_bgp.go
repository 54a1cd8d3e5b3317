package vip

import (
	"cmp"
	"math"
	"net/netip"
	"strings"
	"unicode"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Limits of one object.
const (
	maxInstances      = 16
	maxPeers          = 256
	maxAdvertisements = 256
	maxCommunities    = 128 // of each size, so that a route fits into one message of 4,096 bytes
)

// unique checks the names or addresses in one list.
type unique map[string]bool

func (u unique) add(path, value string) error {
	switch {
	case value == "" || len(value) > maxText || strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) }):
		return Errorf(path, "%.80q: want 1 to %d printable characters", value, maxText)
	case u[value]:
		return Errorf(path, "%q is in the list twice; remove or change one", value)
	}
	u[value] = true
	return nil
}

// checkReference checks the name of another object, which may be empty.
func checkReference(path, name string) error {
	if err := policy.CheckName(name); err != nil && name != "" {
		return Errorf(path, "%v", err)
	}
	return nil
}

func checkCluster(c *eventpb.BgpCluster) error {
	instances := unique{}
	return cmp.Or(
		checkSelector("spec.nodeSelector", c.NodeSelector),
		checkEach("spec.bgpInstances", c.Instances, 1, maxInstances, func(path string, in *eventpb.BgpInstance) error {
			names, addresses := unique{}, unique{}
			return cmp.Or(
				instances.add(path+".name", in.Name),
				checkNumber(path+".localPort", in.LocalPort, 0, math.MaxUint16),
				checkEach(path+".peers", in.Peers, 0, maxPeers, func(path string, p *eventpb.BgpPeer) error {
					return cmp.Or(names.add(path+".name", p.Name), checkPeerAddress(path, p, addresses),
						checkReference(path+".peerConfigRef.name", p.Config))
				}),
			)
		}),
	)
}

func checkPeerAddress(path string, p *eventpb.BgpPeer, seen unique) error {
	if (p.Address == "") == (p.GatewayFamily == "") {
		return Errorf(path, "give either peerAddress or autoDiscovery")
	}
	if p.Address == "" {
		path += ".autoDiscovery.defaultGateway.addressFamily"
		if p.GatewayFamily != "ipv4" && p.GatewayFamily != "ipv6" {
			return Errorf(path, "%.80q: want ipv4 or ipv6", p.GatewayFamily)
		}
		return seen.add(path, p.GatewayFamily)
	}
	a, err := netip.ParseAddr(p.Address)
	if err != nil || a.IsUnspecified() || a.IsMulticast() {
		return Errorf(path+".peerAddress", "%.80q: want the address of a router, without a prefix length", p.Address)
	}
	return seen.add(path+".peerAddress", a.Unmap().String())
}

func checkPeerConfig(c *eventpb.BgpPeerConfig) error {
	families := unique{}
	err := cmp.Or(
		checkNumber("spec.timers.holdTimeSeconds", c.HoldSeconds, 3, math.MaxUint16),
		checkNumber("spec.timers.keepAliveTimeSeconds", c.KeepaliveSeconds, 1, c.HoldSeconds),
		checkNumber("spec.timers.connectRetryTimeSeconds", c.ConnectRetrySeconds, 1, math.MaxInt32),
		checkNumber("spec.gracefulRestart.restartTimeSeconds", c.RestartSeconds, 0, 4095), // 12 bits: RFC 4724
		checkReference("spec.authSecretRef", c.AuthSecret),
		checkNumber("spec.ebgpMultihop", c.EbgpMultihop, 1, math.MaxUint8),
		checkNumber("spec.transport.peerPort", c.PeerPort, 1, math.MaxUint16),
		checkEach("spec.families", c.Families, 0, 2, func(path string, f *eventpb.BgpFamily) error {
			afi := "ipv4"
			if f.Ipv6 {
				afi = "ipv6"
			}
			return cmp.Or(families.add(path+".afi", afi), checkSelector(path+".advertisements", f.Advertisements))
		}),
	)
	if len(c.SourceInterface) > 15 || strings.ContainsAny(c.SourceInterface, "/ \t\n") {
		err = cmp.Or(err, Errorf("spec.transport.sourceInterface", "%.80q: want the name of an interface", c.SourceInterface))
	}
	if b := c.Bfd; b != nil {
		err = cmp.Or(err,
			checkNumber("spec.bfd.transmitIntervalMilliseconds", b.TransmitMs, 10, 60_000),
			checkNumber("spec.bfd.receiveIntervalMilliseconds", b.ReceiveMs, 10, 60_000),
			checkNumber("spec.bfd.detectMultiplier", b.Multiplier, 2, math.MaxUint8))
		if c.EbgpMultihop > 1 {
			err = cmp.Or(err, Errorf("spec.bfd", "BFD works only with a router on the same link; switch it off, or remove ebgpMultihop"))
		}
	}
	return err
}

func checkAdvertisements(all *eventpb.BgpAdvertisements) error {
	return checkEach("spec.advertisements", all.Items, 1, maxAdvertisements, func(path string, a *eventpb.BgpAdvertisement) error {
		switch services := a.LoadBalancerIps || a.ClusterIps || a.ExternalIps; {
		case a.PodCidr && (services || a.Selector != nil):
			return Errorf(path, "PodCIDR takes neither service nor selector; remove them")
		case !a.PodCidr && !services:
			return Errorf(path+".service.addresses", "missing; give LoadBalancerIP, ClusterIP or ExternalIP")
		}
		return cmp.Or(
			checkSelector(path+".selector", a.Selector),
			checkNumber(path+".service.aggregationLengthIPv4", a.GetAggregationIpv4(), 0, 32),
			checkNumber(path+".service.aggregationLengthIPv6", a.GetAggregationIpv6(), 0, 128),
			checkCount(path+".attributes.communities", len(a.Communities), 0, maxCommunities),
			checkCount(path+".attributes.communities.large", len(a.LargeCommunities), 0, maxCommunities),
		)
	})
}

func checkOverride(o *eventpb.BgpOverride) error {
	instances := unique{}
	return checkEach("spec.bgpInstances", o.Instances, 1, maxInstances, func(path string, in *eventpb.BgpInstanceOverride) error {
		a, err := netip.ParseAddr(in.RouterId)
		usable := err == nil && a.Is4() && !a.IsUnspecified()
		if in.RouterId != "" && !usable {
			return Errorf(path+".routerID", "%.80q: want an IPv4 address other than 0.0.0.0", in.RouterId)
		}
		names := unique{}
		return cmp.Or(
			instances.add(path+".name", in.Name),
			checkNumber(path+".localPort", in.LocalPort, 0, math.MaxUint16),
			checkEach(path+".peers", in.Peers, 0, maxPeers, func(path string, p *eventpb.BgpPeerOverride) error {
				if _, err := netip.ParseAddr(p.LocalAddress); p.LocalAddress != "" && (err != nil || len(p.LocalAddress) > maxText) {
					return Errorf(path+".localAddress", "%.80q: want an address of the node", p.LocalAddress)
				}
				return cmp.Or(names.add(path+".name", p.Name), checkNumber(path+".localPort", p.LocalPort, 0, math.MaxUint16))
			}),
		)
	})
}
