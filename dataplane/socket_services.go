package dataplane

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/sockdiag"
	"github.com/varve-net/varve/dataplane/internal/sockmap"
)

// SetContainers names the network namespaces of the containers that have the programs, by interface number. Their UDP
// sockets are left to the translation of packets. Call it after [Dataplane.ServeServices].
func (d *Dataplane) SetContainers(namespaces map[int]string) error {
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	x := &d.services
	same := x.hooked != nil && maps.EqualFunc(x.hooked, namespaces, func(uint64, string) bool { return true })
	if x.sockets == nil || same {
		return nil
	}
	var errs []error
	cookies, rows := map[int]uint64{}, map[uint64]uint8{}
	interfaces := map[uint64]uint32{}
	for ifindex, path := range namespaces {
		cookie, known := x.hooked[ifindex]
		if !known {
			var err error
			cookie, err = sockmap.NetnsCookie(path)
			if err != nil && !errors.Is(err, datapath.ErrNoNamespace) { // else the container has ended
				errs = append(errs, err)
				continue
			}
		}
		cookies[ifindex], rows[cookie] = cookie, 1
		interfaces[cookie] = uint32(ifindex)
	}
	if _, err := bpfmap.Sync("containers", x.sockets.Maps()["containers"], interfaces); err != nil {
		return err
	}
	if _, err := bpfmap.Sync("hooked", x.sockets.Maps()["hooked"], rows); err != nil {
		return err
	}
	x.hooked = cookies
	return errors.Join(errs...)
}

// socketServices finds the services that sockets were connected to, and their backends for UDP.
type socketServices struct {
	tcp, udp *ebpf.Map // `sockets` and `udp_peers` of bpf/socket.c
	maps     map[string]*ebpf.Map
	err      error // why a row could not be read
}

// openSocketServices returns nil if the programs at the socket are not loaded.
func (d *Dataplane) openSocketServices() (*socketServices, error) {
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	if d.services.sockets == nil {
		return nil, nil
	}
	own := d.services.sockets.Maps()
	tcp, errTCP := own["sockets"].Clone()
	udp, errUDP := own["udp_peers"].Clone()
	s := &socketServices{tcp: tcp, udp: udp, maps: d.objs.Maps()}
	if err := errors.Join(errTCP, errUDP); err != nil {
		s.close()
		return nil, fmt.Errorf("maps of sockets: %w", err)
	}
	return s, nil
}

func (s *socketServices) close() {
	_ = errors.Join(s.tcp.Close(), s.udp.Close()) // only read from
}

// clients returns the connected sockets of the calling thread's network namespace.
func (s *socketServices) clients(protocol uint8) ([]sockdiag.Client, error) {
	if protocol == unix.IPPROTO_UDP {
		return sockdiag.UDPClients(s.udp)
	}
	return sockdiag.TCPClients(s.tcp)
}

func (s *socketServices) find(name string, key, value any) bool {
	err := s.maps[name].Lookup(key, value)
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		s.err = fmt.Errorf("map %s: %w", name, err)
	}
	return err == nil
}

// set returns the set of a frontend for clients on this node, or 0. With nodePort, any address counts as that of a node.
func (s *socketServices) set(at netip.AddrPort, nodePort bool) uint64 {
	var f abi.FrontendValue
	key := abi.FrontendKey{Addr: abi.AddrFrom(at.Addr()), PortBE: portBE(at), Protocol: unix.IPPROTO_UDP, Scope: abi.ScopeInside}
	if !s.find("frontends", &key, &f) && nodePort {
		key.Addr = abi.EveryNodeAddress6
		if at.Addr().Is4() {
			key.Addr = abi.EveryNodeAddress4
		}
		s.find("frontends", &key, &f)
	}
	return f.Set
}

// isFrontend reports whether the programs would translate an address.
func (s *socketServices) isFrontend(at netip.AddrPort) bool {
	return s.set(at, s.isOwn(at.Addr())) != 0
}

func (s *socketServices) isOwn(a netip.Addr) bool {
	return a.IsLoopback() || s.find("node_addresses", new(abi.AddrFrom(a)), new(abi.NodeAddress))
}

func (s *socketServices) isOtherNode(a netip.Addr) bool {
	var node abi.Tunnel
	known := s.find("tunnels", &abi.IPCacheLPMKey{PrefixLen: fullLength, Addr: abi.AddrFrom(a)}, &node)
	return known && node.Flags&abi.TunnelNode != 0 && !s.isOwn(a)
}

// serves reports whether a service's datagrams may stay with a backend.
func (s *socketServices) serves(service, backend netip.AddrPort) bool {
	var row abi.BackendValue
	var set abi.SetValue
	key := abi.BackendKey{Set: s.set(service, true), Addr: abi.AddrFrom(backend.Addr()), PortBE: portBE(backend), Protocol: unix.IPPROTO_UDP}
	if !backend.IsValid() || !s.find("backends", &key, &row) {
		return false
	}
	return !s.find("sets", &key.Set, &set) || !passesOver(row.Tier, set.Tier)
}

// choose returns the backend of a service for a socket. It is not valid if there is none. If the frontend is gone,
// another machine may serve its address now.
func (s *socketServices) choose(service netip.AddrPort, cookie uint64) netip.AddrPort {
	var set abi.SetValue
	var slot abi.SlotValue
	key, addr := abi.SlotKey{Set: s.set(service, true)}, abi.AddrFrom(service.Addr())
	isPlain := key.Set == 0 && !service.Addr().IsLoopback()
	if isPlain && !s.find("service_ips", &addr, new(uint8)) {
		return service
	}
	if !s.find("sets", &key.Set, &set) || set.Count == 0 {
		return netip.AddrPort{}
	}
	key.Index = uint32(cookie % uint64(set.Count))
	if !s.find("slots", &key, &slot) {
		return netip.AddrPort{}
	}
	return record.End(slot.Addr, slot.PortBE)
}
