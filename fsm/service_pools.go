package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// Node ports that services get from the pool. They are the same as in Kubernetes.
const (
	FirstNodePort = 30000
	LastNodePort  = 32767
)

// reservedServiceIPs is how many addresses at the start of a large pool are never given
// automatically. People assign them by hand to services that need a fixed address, such as
// DNS.
const reservedServiceIPs = 16

// serviceIndex counts the services that use each address and node port. It is derived from the services.
type serviceIndex struct {
	ips       map[netip.Addr]int
	nodePorts map[nodePort]int
}

type nodePort struct {
	protocol, port uint32
}

// pools returns the index. It is built when an event first needs it.
func (s *State) pools() *serviceIndex {
	if s.serviceUsage == nil {
		s.serviceUsage = &serviceIndex{map[netip.Addr]int{}, map[nodePort]int{}}
		for x := range all(s.services) {
			s.serviceUsage.count(x, 1)
		}
	}
	return s.serviceUsage
}

func (i *serviceIndex) count(x *Service, by int) {
	for _, a := range x.ClusterIPs {
		if i.ips[a] += by; i.ips[a] == 0 {
			delete(i.ips, a)
		}
	}
	for _, p := range x.Set.Ports {
		at := nodePort{p.Protocol, p.NodePort}
		if i.nodePorts[at] += by; i.nodePorts[at] == 0 {
			delete(i.nodePorts, at)
		}
	}
}

// reserveNamed counts the addresses and ports that a service of an apply names, or ends that. So the pools do not give
// them to a service that comes earlier in the same event. set may be nil.
func (s *State) reserveNamed(c *change, set *eventpb.ServiceSet, by int) {
	if c.applying && set != nil {
		named, _ := parseAddrs(set.ClusterIps, maxServiceAddresses) // serviceSet reports a wrong one
		s.pools().count(&Service{ClusterIPs: named, Set: set}, by)
	}
}

// setMember adds a key to a set, or removes it.
func setMember(set sorted[string, struct{}], key string, is bool) {
	if is {
		tree(set).Set(key, struct{}{})
	} else {
		tree(set).Delete(key)
	}
}

// allocateFromPools gives a service the addresses and ports that it asks for: those that it had or, for a new service, some
// that follow from its name. So a service that is deleted and created again usually gets the same ones.
func (s *State) allocateFromPools(x, old *Service) error {
	settings := s.currentSettings()
	for _, f := range []struct {
		wanted bool
		pool   netip.Prefix
	}{{x.Set.Ipv4FromPool, settings.ServiceIPv4}, {x.Set.Ipv6FromPool, settings.ServiceIPv6}} {
		ofFamily := func(a netip.Addr) bool { return a.Is4() == f.pool.Addr().Is4() }
		if !f.wanted || slices.ContainsFunc(x.ClusterIPs, ofFamily) {
			continue
		}
		a, ok := netip.Addr{}, false
		if i := slices.IndexFunc(old.ClusterIPs, ofFamily); i >= 0 {
			a, ok = old.ClusterIPs[i], true
		}
		if !ok || s.pools().ips[a] > 0 || s.isForeign(a) {
			if err := s.foreignRange("cluster_ips: the pool of services", f.pool); err != nil {
				return fmt.Errorf("%w; configure another pool", err)
			}
			if a, ok = s.freeServiceIP(f.pool, x.Ref); !ok {
				return fmt.Errorf("cluster_ips: the pool %s has no free address; configure a larger one", f.pool)
			}
		}
		x.ClusterIPs = append(x.ClusterIPs, a)
		x.Set.ClusterIps = append(x.Set.ClusterIps, a.AsSlice())
	}
	if !x.Set.NodePortsFromPool {
		return nil
	}
	// If a port number is used with several protocols, they get the same node port if
	// possible. So first note all node ports that the service names itself.
	got := map[nodePort]bool{}
	for _, p := range x.Set.Ports {
		got[nodePort{p.Protocol, p.NodePort}] = true
	}
	for _, p := range x.Set.Ports {
		if p.NodePort != 0 {
			continue
		}
		free := func(port uint32) bool {
			at := nodePort{p.Protocol, port}
			return port != 0 && s.pools().nodePorts[at] == 0 && !got[at]
		}
		if i := slices.IndexFunc(old.Set.Ports, func(o *eventpb.ServicePort) bool { return o.Name == p.Name && o.Protocol == p.Protocol }); i >= 0 && free(old.Set.Ports[i].NodePort) {
			p.NodePort = old.Set.Ports[i].NodePort
		} else {
			const size = LastNodePort - FirstNodePort + 1
			start := nameHash(x.Ref, fmt.Sprint(p.Port))
			for n := range uint64(size) {
				if port := uint32(FirstNodePort + (start+n)%size); free(port) {
					p.NodePort = port
					break
				}
			}
		}
		if p.NodePort == 0 {
			return fmt.Errorf("ports: no node port from %d to %d is free", FirstNodePort, LastNodePort)
		}
		got[nodePort{p.Protocol, p.NodePort}] = true
	}
	return nil
}

// freeServiceIP finds an address that nobody has. It never gives the first and the last
// address of a pool.
func (s *State) freeServiceIP(pool netip.Prefix, ref ServiceRef) (netip.Addr, bool) {
	size := uint64(1) << min(pool.Addr().BitLen()-pool.Bits(), 31)
	first := uint64(1)
	if size > 16*reservedServiceIPs {
		first = reservedServiceIPs
	}
	if size < first+2 {
		return netip.Addr{}, false
	}
	start, usable := nameHash(ref, ""), size-first-1
	for n := range usable {
		a := addToAddr(pool.Addr(), uint32(first+(start+n)%usable))
		if s.ownerOf(a) == "" && s.pools().ips[a] == 0 {
			return a, true
		}
	}
	return netip.Addr{}, false
}

// addToAddr adds n to the last 32 bits of an address. It must not overflow them.
func addToAddr(a netip.Addr, n uint32) netip.Addr {
	b := a.AsSlice()
	last := b[len(b)-4:]
	binary.BigEndian.PutUint32(last, binary.BigEndian.Uint32(last)+n)
	sum, _ := netip.AddrFromSlice(b)
	return sum
}

func nameHash(ref ServiceRef, what string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(ref.key() + keySep + what))
	return h.Sum64()
}

// servicePool parses a pool of service addresses. For an empty text it returns the default,
// usual.
func servicePool(text string, usual netip.Prefix) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(cmp.Or(text, usual.String()))
	if err != nil {
		return p, err
	}
	if p != p.Masked() || p.Addr().Is4() != usual.Addr().Is4() || p.Addr().Is4In6() {
		return p, fmt.Errorf("%s: want a prefix such as %s, with zeros after the prefix", p, usual)
	}
	if _, err := parseAddr(p.Addr().AsSlice()); err != nil {
		return p, err
	}
	if p.Addr().BitLen()-p.Bits() < 3 {
		return p, fmt.Errorf("%s: want at least 8 addresses", p)
	}
	return p, nil
}
