package restore

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// object is a mapping of YAML. Its keys are sorted, as kubectl prints them.
type object map[string]any

// short removes the fields that have their zero value. It returns nil if none is left.
func (o object) short() object {
	maps.DeleteFunc(o, func(_ string, v any) bool {
		value := reflect.ValueOf(v)
		return value.IsZero() || (value.Kind() == reflect.Slice && value.Len() == 0)
	})
	if len(o) == 0 {
		return nil
	}
	return o
}

func each[T, R any](items []T, convert func(T) R) (out []R) {
	for _, item := range items {
		out = append(out, convert(item))
	}
	return out
}

// edgeObject returns the manifest from which servicespec.Parse makes the event.
func edgeObject(set *eventpb.EdgeSet) object {
	kinds := vip.Kinds()
	kind := kinds[slices.IndexFunc(kinds, func(k vip.Kind) bool { return k.Kind == set.Ref.Kind })]
	return object{
		"apiVersion": "cilium.io/" + kind.Versions[0],
		"kind":       kind.Name,
		"metadata":   object{"name": set.Ref.Name, "labels": set.Labels}.short(),
		"spec":       edgeSpec(set).short(),
	}.short()
}

func edgeSpec(set *eventpb.EdgeSet) object {
	switch set.Ref.Kind {
	case eventpb.EdgeKind_ADDRESS_POOL:
		return poolSpec(set.Pool)
	case eventpb.EdgeKind_L2_POLICY:
		p := set.L2Policy
		return object{
			"serviceSelector": selector(p.ServiceSelector),
			"nodeSelector":    selector(p.NodeSelector),
			"interfaces":      p.Interfaces,
			"loadBalancerIPs": p.LoadBalancerIps,
			"externalIPs":     p.ExternalIps,
		}
	case eventpb.EdgeKind_BGP_CLUSTER:
		return object{"nodeSelector": selector(set.BgpCluster.NodeSelector), "bgpInstances": each(set.BgpCluster.Instances, instance)}
	case eventpb.EdgeKind_BGP_PEER_CONFIG:
		return peerConfigSpec(set.BgpPeerConfig)
	case eventpb.EdgeKind_BGP_ADVERTISEMENT:
		return object{"advertisements": each(set.BgpAdvertisements.Items, advertisement)}
	default:
		return object{"bgpInstances": each(set.BgpOverride.GetInstances(), override)}
	}
}

// selector returns nil for an absent selector, and an empty object for one that matches all.
func selector(s *eventpb.Selector) object {
	if s == nil {
		return nil
	}
	operators := map[eventpb.Requirement_Operator]string{
		eventpb.Requirement_IN:             "In",
		eventpb.Requirement_NOT_IN:         "NotIn",
		eventpb.Requirement_EXISTS:         "Exists",
		eventpb.Requirement_DOES_NOT_EXIST: "DoesNotExist",
	}
	labels := object{}
	var expressions []object
	for i, r := range s.Requirements {
		// An event has the labels first, sorted by key.
		isLabel := r.Operator == eventpb.Requirement_IN && len(r.Values) == 1
		inOrder := i == 0 || s.Requirements[i-1].Key < r.Key
		if expressions == nil && isLabel && inOrder {
			labels[r.Key] = r.Values[0]
		} else {
			expressions = append(expressions, object{"key": r.Key, "operator": operators[r.Operator], "values": r.Values}.short())
		}
	}
	out := object{}
	if len(labels) > 0 {
		out["matchLabels"] = labels
	}
	if len(expressions) > 0 {
		out["matchExpressions"] = expressions
	}
	return out
}

func poolSpec(p *eventpb.AddressPool) object {
	spec := object{
		"blocks": each(p.Blocks, func(b *eventpb.AddressBlock) object {
			return object{"cidr": b.Cidr, "start": b.Start, "stop": b.Stop}.short()
		}),
		"serviceSelector": selector(p.ServiceSelector),
		"disabled":        p.Disabled,
	}
	if p.SkipFirstLast {
		spec["allowFirstLastIPs"] = "No"
	}
	return spec
}

func instance(in *eventpb.BgpInstance) object {
	return object{
		"name":      in.Name,
		"localASN":  in.LocalAsn,
		"localPort": in.LocalPort,
		"peers": each(in.Peers, func(p *eventpb.BgpPeer) object {
			peer := object{"name": p.Name, "peerAddress": p.Address, "peerASN": p.Asn, "peerConfigRef": object{"name": p.Config}.short()}
			if p.GatewayFamily != "" {
				peer["autoDiscovery"] = object{"mode": "DefaultGateway", "defaultGateway": object{"addressFamily": p.GatewayFamily}}
			}
			return peer.short()
		}),
	}.short()
}

func peerConfigSpec(c *eventpb.BgpPeerConfig) object {
	return object{
		"timers": object{
			"holdTimeSeconds":         c.HoldSeconds,
			"keepAliveTimeSeconds":    c.KeepaliveSeconds,
			"connectRetryTimeSeconds": c.ConnectRetrySeconds,
		},
		"gracefulRestart": object{"enabled": c.RestartSeconds > 0, "restartTimeSeconds": c.RestartSeconds}.short(),
		"authSecretRef":   c.AuthSecret,
		"ebgpMultihop":    c.EbgpMultihop,
		"transport":       object{"peerPort": c.PeerPort, "sourceInterface": c.SourceInterface}.short(),
		"families": each(c.Families, func(f *eventpb.BgpFamily) object {
			family := object{"afi": "ipv4", "safi": "unicast", "advertisements": selector(f.Advertisements)}
			if f.Ipv6 {
				family["afi"] = "ipv6"
			}
			return family.short()
		}),
		"bfd": object{
			"transmitIntervalMilliseconds": c.Bfd.GetTransmitMs(),
			"receiveIntervalMilliseconds":  c.Bfd.GetReceiveMs(),
			"detectMultiplier":             c.Bfd.GetMultiplier(),
		}.short(),
	}
}

func advertisement(a *eventpb.BgpAdvertisement) object {
	kind := "Service"
	if a.PodCidr {
		kind = "PodCIDR"
	}
	var addresses []string
	for name, announced := range map[string]bool{"LoadBalancerIP": a.LoadBalancerIps, "ClusterIP": a.ClusterIps, "ExternalIP": a.ExternalIps} {
		if announced {
			addresses = append(addresses, name)
		}
	}
	slices.Sort(addresses)
	communities := object{
		"standard": each(a.Communities, func(c *eventpb.BgpCommunity) string { return fmt.Sprintf("%d:%d", c.Value>>16, c.Value&0xffff) }),
		"large": each(a.LargeCommunities, func(c *eventpb.BgpLargeCommunity) string {
			return fmt.Sprintf("%d:%d:%d", c.Asn, c.First, c.Second)
		}),
	}
	return object{
		"advertisementType": kind,
		"service": object{
			"addresses": addresses, "aggregationLengthIPv4": a.AggregationIpv4, "aggregationLengthIPv6": a.AggregationIpv6,
		}.short(),
		"selector":   selector(a.Selector),
		"attributes": object{"localPreference": a.LocalPreference, "communities": communities.short()}.short(),
	}.short()
}

func override(in *eventpb.BgpInstanceOverride) object {
	return object{
		"name":      in.Name,
		"routerID":  in.RouterId,
		"localPort": in.LocalPort,
		"localASN":  in.LocalAsn,
		"peers": each(in.Peers, func(p *eventpb.BgpPeerOverride) object {
			return object{"name": p.Name, "localAddress": p.LocalAddress, "localPort": p.LocalPort}.short()
		}),
	}.short()
}
