package servicespec

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// annotationBFD switches BFD on where Cilium's definition of CiliumBGPPeerConfig is installed, which has no field for
// it. Its value is "true", or an interval such as 100ms.
const annotationBFD = "bgp.varve.net/bfd"

type bgpClusterSpec struct {
	NodeSelector *labelSelector `yaml:"nodeSelector"`
	Instances    []struct {
		Name      string    `yaml:"name"`
		LocalASN  uint32    `yaml:"localASN"`
		LocalPort uint32    `yaml:"localPort"`
		Peers     []bgpPeer `yaml:"peers"`
	} `yaml:"bgpInstances"`
}

type bgpPeer struct {
	Name      string `yaml:"name"`
	Address   string `yaml:"peerAddress"`
	Interface string `yaml:"peerInterface"`
	ASN       uint32 `yaml:"peerASN"`
	ConfigRef struct {
		Name  string  `yaml:"name"`
		Group ignored `yaml:"group"`
		Kind  ignored `yaml:"kind"`
	} `yaml:"peerConfigRef"`
	AutoDiscovery *struct {
		Mode           string `yaml:"mode"`
		DefaultGateway struct {
			AddressFamily string `yaml:"addressFamily"`
		} `yaml:"defaultGateway"`
		Unnumbered ignored `yaml:"unnumbered"` // its mode is not supported
	} `yaml:"autoDiscovery"`
}

func (s *bgpClusterSpec) fill(set *eventpb.EdgeSet, _ *Metadata, left *omissions) error {
	set.BgpCluster = &eventpb.BgpCluster{NodeSelector: s.NodeSelector.event()}
	for i, in := range s.Instances {
		instance := &eventpb.BgpInstance{Name: in.Name, LocalAsn: in.LocalASN, LocalPort: in.LocalPort}
		list := fmt.Sprintf("spec.bgpInstances[%d].peers", i)
		for j, p := range in.Peers {
			path := fmt.Sprintf("%s[%d]", list, j)
			peer := &eventpb.BgpPeer{Name: p.Name, Address: p.Address, Asn: p.ASN, Config: p.ConfigRef.Name}
			if p.Interface != "" {
				if a, _ := netip.ParseAddr(p.Address); !a.Is6() || !a.IsLinkLocalUnicast() || a.Zone() != "" { // an invalid one is not IPv6
					left.omit(list, j,
						"peerInterface without a link-local peerAddress is not supported, so this peer has no session; give one, such as fe80::1")
					continue
				}
				peer.Address += "%" + p.Interface
			}
			switch d := p.AutoDiscovery; {
			case d == nil:
			case p.Address != "":
				left.warn(path+".autoDiscovery", "has no effect beside peerAddress; remove one of them")
			case d.Mode != "" && d.Mode != "DefaultGateway":
				left.omit(list, j,
					"the autoDiscovery mode %.40q is not supported, so this peer has no session; use DefaultGateway, or give peerAddress", d.Mode)
				continue
			case d.Mode == "" || d.DefaultGateway.AddressFamily == "":
				return vip.Errorf(path+".autoDiscovery", "want mode: DefaultGateway, with defaultGateway.addressFamily: ipv4 or ipv6")
			default:
				peer.GatewayFamily = d.DefaultGateway.AddressFamily
			}
			instance.Peers = append(instance.Peers, peer)
		}
		set.BgpCluster.Instances = append(set.BgpCluster.Instances, instance)
	}
	return nil
}

type bgpPeerSpec struct {
	Timers struct {
		Hold         *uint32 `yaml:"holdTimeSeconds"`
		KeepAlive    *uint32 `yaml:"keepAliveTimeSeconds"`
		ConnectRetry *uint32 `yaml:"connectRetryTimeSeconds"`
	} `yaml:"timers"`
	GracefulRestart struct {
		Enabled bool    `yaml:"enabled"`
		Seconds *uint32 `yaml:"restartTimeSeconds"`
	} `yaml:"gracefulRestart"`
	AuthSecretRef string  `yaml:"authSecretRef"`
	EBGPMultihop  *uint32 `yaml:"ebgpMultihop"`
	Transport     struct {
		PeerPort        *uint32 `yaml:"peerPort"`
		SourceInterface string  `yaml:"sourceInterface"`
	} `yaml:"transport"`
	Families []struct {
		AFI            string         `yaml:"afi"`
		SAFI           string         `yaml:"safi"`
		Advertisements *labelSelector `yaml:"advertisements"`
	} `yaml:"families"`
	BFD *bfdSpec `yaml:"bfd"`
}

type bfdSpec struct {
	Enabled    *bool   `yaml:"enabled"`
	Transmit   *uint32 `yaml:"transmitIntervalMilliseconds"`
	Receive    *uint32 `yaml:"receiveIntervalMilliseconds"`
	Multiplier *uint32 `yaml:"detectMultiplier"`
	// DetectionMultiplier is Cilium's name for Multiplier.
	DetectionMultiplier *uint32 `yaml:"detectionMultiplier"`
}

func orDefault[T any](given *T, usual T) T { return *cmp.Or(given, &usual) }

func (s *bgpPeerSpec) fill(set *eventpb.EdgeSet, meta *Metadata, left *omissions) (err error) {
	hold := orDefault(s.Timers.Hold, 90)
	c := &eventpb.BgpPeerConfig{
		HoldSeconds:         hold,
		KeepaliveSeconds:    orDefault(s.Timers.KeepAlive, min(30, hold/3)),
		ConnectRetrySeconds: orDefault(s.Timers.ConnectRetry, 120),
		AuthSecret:          s.AuthSecretRef,
		EbgpMultihop:        orDefault(s.EBGPMultihop, 1),
		PeerPort:            orDefault(s.Transport.PeerPort, 179),
		SourceInterface:     s.Transport.SourceInterface,
	}
	if s.GracefulRestart.Enabled {
		c.RestartSeconds = orDefault(s.GracefulRestart.Seconds, 120)
		if c.RestartSeconds == 0 {
			return vip.Errorf("spec.gracefulRestart.restartTimeSeconds", "0: want 1 to 4095")
		}
	}
	for i, f := range s.Families {
		if (f.AFI != "ipv4" && f.AFI != "ipv6") || f.SAFI != "unicast" {
			if i == len(s.Families)-1 && len(c.Families) == 0 { // without families, a session would have both
				return vip.Errorf(fmt.Sprintf("spec.families[%d]", i), "afi %.40q with safi %.40q: want ipv4 or ipv6, with unicast", f.AFI, f.SAFI)
			}
			left.omit("spec.families", i, "afi %.40q with safi %.40q is not supported, and is left out; use ipv4 or ipv6, with unicast",
				f.AFI, f.SAFI)
			continue
		}
		c.Families = append(c.Families, &eventpb.BgpFamily{Ipv6: f.AFI == "ipv6", Advertisements: f.Advertisements.event()})
	}
	if b := s.BFD; b != nil && b.DetectionMultiplier != nil {
		switch {
		case b.Multiplier != nil:
			left.warn("spec.bfd.detectionMultiplier", "has no effect beside detectMultiplier; remove one of them")
		case *b.DetectionMultiplier == 1:
			b.Multiplier = new(uint32(2))
			left.warn("spec.bfd.detectionMultiplier", "1 is not supported, so 2 is used; write 2 or more")
		default:
			b.Multiplier = b.DetectionMultiplier
		}
	}
	c.Bfd, err = s.BFD.event(meta.Annotations[annotationBFD])
	set.BgpPeerConfig = c
	return err
}

// event returns nil if BFD is off. The annotation counts only if the field is absent.
func (s *bfdSpec) event(annotation string) (*eventpb.Bfd, error) {
	interval := uint32(300)
	switch {
	case s != nil:
	case annotation == "" || annotation == "false":
		return nil, nil
	case annotation == "true":
		s = new(bfdSpec)
	default:
		d, err := time.ParseDuration(annotation)
		if err != nil || d < 10*time.Millisecond || d > time.Minute {
			return nil, vip.Errorf("metadata.annotations."+annotationBFD, "%.80q: want true, false, or an interval from 10ms to 1m", annotation)
		}
		s, interval = new(bfdSpec), uint32(d.Milliseconds())
	}
	if !orDefault(s.Enabled, true) {
		return nil, nil
	}
	return &eventpb.Bfd{
		TransmitMs: orDefault(s.Transmit, interval),
		ReceiveMs:  orDefault(s.Receive, interval),
		Multiplier: orDefault(s.Multiplier, 3),
	}, nil
}

type bgpAdvertisementSpec struct {
	Advertisements []bgpAdvertisement `yaml:"advertisements"`
}

type bgpAdvertisement struct {
	Type    string `yaml:"advertisementType"`
	Service struct {
		Addresses []string `yaml:"addresses"`
		LengthV4  *uint32  `yaml:"aggregationLengthIPv4"`
		LengthV6  *uint32  `yaml:"aggregationLengthIPv6"`
	} `yaml:"service"`
	Interface  ignored        `yaml:"interface"` // its type is not supported
	Selector   *labelSelector `yaml:"selector"`
	Attributes struct {
		LocalPreference *uint32     `yaml:"localPreference"`
		Communities     communities `yaml:"communities"`
	} `yaml:"attributes"`
}

type communities struct {
	Standard  []string `yaml:"standard"`
	WellKnown []string `yaml:"wellKnown"`
	Large     []string `yaml:"large"`
}

func (s *bgpAdvertisementSpec) fill(set *eventpb.EdgeSet, _ *Metadata, left *omissions) error {
	const list = "spec.advertisements"
	set.BgpAdvertisements = new(eventpb.BgpAdvertisements)
	for i, a := range s.Advertisements {
		path := fmt.Sprintf("%s[%d]", list, i)
		if a.Type != "Service" && a.Type != "PodCIDR" {
			// A type that Cilium does not have either may be a misspelt one, whose routes another item announces too.
			protects := a.Type != "CiliumPodIPPool" && a.Type != "Interface" && a.hasAttributes()
			if protects || (i == len(s.Advertisements)-1 && len(set.BgpAdvertisements.Items) == 0) {
				return vip.Errorf(path+".advertisementType", "%.80q is not supported; use Service or PodCIDR", a.Type)
			}
			left.omit(list, i, "the advertisementType %.80q is not supported, so this item announces nothing; use Service or PodCIDR", a.Type)
			continue
		}
		out, err := a.event(path, left)
		if err != nil {
			return err
		}
		set.BgpAdvertisements.Items = append(set.BgpAdvertisements.Items, out)
	}
	return nil
}

func (a *bgpAdvertisement) hasAttributes() bool {
	c := a.Attributes.Communities
	return a.Attributes.LocalPreference != nil || len(c.Standard)+len(c.WellKnown)+len(c.Large) > 0
}

// event converts an advertisement of the type Service or PodCIDR.
func (a *bgpAdvertisement) event(path string, left *omissions) (*eventpb.BgpAdvertisement, error) {
	out := &eventpb.BgpAdvertisement{
		PodCidr: a.Type == "PodCIDR", Selector: a.Selector.event(), LocalPreference: a.Attributes.LocalPreference,
		AggregationIpv4: a.Service.LengthV4, AggregationIpv6: a.Service.LengthV6,
	}
	addresses := a.Service.Addresses
	if a.Interface != nil {
		left.warn(path+".interface", "has no effect with the type %s; remove it", a.Type)
	}
	if out.PodCidr && out.Selector != nil && len(out.Selector.Requirements) == 0 { // vip.Check refuses one that limits
		out.Selector = nil
		left.warn(path+".selector", "has no effect with the type PodCIDR; remove it")
	}
	if out.PodCidr && len(addresses) > 0 {
		addresses = nil
		left.warn(path+".service", "has no effect with the type PodCIDR; move it to an item of the type Service")
	}
	kinds := map[string]*bool{"LoadBalancerIP": &out.LoadBalancerIps, "ClusterIP": &out.ClusterIps, "ExternalIP": &out.ExternalIps}
	for j, kind := range addresses {
		switch at := fmt.Sprintf("%s.service.addresses[%d]", path, j); {
		case kinds[kind] != nil:
			*kinds[kind] = true
		case a.hasAttributes() || !slices.ContainsFunc(addresses, func(other string) bool { return kinds[other] != nil }):
			return nil, vip.Errorf(at, "%.80q: want LoadBalancerIP, ClusterIP or ExternalIP", kind)
		default:
			left.warn(at, "%.80q is not supported, and is left out; use LoadBalancerIP, ClusterIP or ExternalIP", kind)
		}
	}
	return out, a.Attributes.Communities.fill(out, path+".attributes.communities")
}

// wellKnownCommunities has the values of IANA's registry, by Cilium's names.
var wellKnownCommunities = map[string]uint32{
	"internet": 0, "planned-shut": 0xffff0000, "accept-own": 0xffff0001, "route-filter-translated-v4": 0xffff0002,
	"route-filter-v4": 0xffff0003, "route-filter-translated-v6": 0xffff0004, "route-filter-v6": 0xffff0005,
	"llgr-stale": 0xffff0006, "no-llgr": 0xffff0007, "blackhole": 0xffff029a, "no-export": 0xffffff01,
	"no-advertise": 0xffffff02, "no-export-subconfed": 0xffffff03, "no-peer": 0xffffff04,
}

func (c *communities) fill(out *eventpb.BgpAdvertisement, path string) error {
	var values []uint32
	for i, text := range c.Standard {
		if n := colonNumbers(text, 2, 16); n != nil {
			values = append(values, n[0]<<16|n[1])
		} else if n := colonNumbers(text, 1, 32); n != nil {
			values = append(values, n[0])
		} else {
			return vip.Errorf(fmt.Sprintf("%s.standard[%d]", path, i), "%.80q: want two numbers up to 65535, such as 65000:99", text)
		}
	}
	for i, name := range c.WellKnown {
		value, ok := wellKnownCommunities[name]
		if !ok {
			return vip.Errorf(fmt.Sprintf("%s.wellKnown[%d]", path, i), "%.80q: want a name such as no-export, no-advertise or blackhole", name)
		}
		values = append(values, value)
	}
	slices.Sort(values)
	for _, value := range slices.Compact(values) {
		out.Communities = append(out.Communities, &eventpb.BgpCommunity{Value: value})
	}
	for i, text := range c.Large {
		n := colonNumbers(text, 3, 32)
		if n == nil {
			return vip.Errorf(fmt.Sprintf("%s.large[%d]", path, i), "%.80q: want three numbers, such as 65000:100:50", text)
		}
		out.LargeCommunities = append(out.LargeCommunities, &eventpb.BgpLargeCommunity{Asn: n[0], First: n[1], Second: n[2]})
	}
	return nil
}

// colonNumbers reads count numbers of a size, with colons between them. It returns nil for any other text.
func colonNumbers(text string, count, bits int) (out []uint32) {
	for part := range strings.SplitSeq(text, ":") {
		n, err := strconv.ParseUint(part, 10, bits)
		if err != nil {
			return nil
		}
		out = append(out, uint32(n))
	}
	if len(out) != count {
		return nil
	}
	return out
}

type bgpOverrideSpec struct {
	Instances []struct {
		Name      string `yaml:"name"`
		RouterID  string `yaml:"routerID"`
		LocalPort uint32 `yaml:"localPort"`
		LocalASN  uint32 `yaml:"localASN"`
		Peers     []struct {
			Name         string `yaml:"name"`
			LocalAddress string `yaml:"localAddress"`
			LocalPort    uint32 `yaml:"localPort"`
		} `yaml:"peers"`
	} `yaml:"bgpInstances"`
}

func (s *bgpOverrideSpec) fill(set *eventpb.EdgeSet, _ *Metadata, _ *omissions) error {
	set.BgpOverride = new(eventpb.BgpOverride)
	for _, in := range s.Instances {
		instance := &eventpb.BgpInstanceOverride{Name: in.Name, RouterId: in.RouterID, LocalPort: in.LocalPort, LocalAsn: in.LocalASN}
		for _, p := range in.Peers {
			instance.Peers = append(instance.Peers, &eventpb.BgpPeerOverride{Name: p.Name, LocalAddress: p.LocalAddress, LocalPort: p.LocalPort})
		}
		set.BgpOverride.Instances = append(set.BgpOverride.Instances, instance)
	}
	return nil
}
