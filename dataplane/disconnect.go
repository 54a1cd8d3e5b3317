package dataplane

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/sockdiag"
)

// release records the backends whose rows were removed from the map of backends.
func (s *Syncer) release(rows []string) error {
	var left []abi.BackendKey
	for _, k := range rows {
		b := backendOf(k)
		s.released[b] = struct{}{}
		if s.hasAddr(b.Addr) {
			left = append(left, b)
		}
	}
	if _, err := s.maps.Left.Put(left, make([]abi.BackendValue, len(left))); err != nil && !errors.Is(err, datapath.ErrMapFull) {
		return err
	}
	return nil // backends that do not fit are remembered only by this agent
}

// backendOf returns the backend in a key of the map of backends, without its set.
func backendOf(key string) abi.BackendKey {
	b := abi.BackendKey{Protocol: key[unsafe.Offsetof(abi.BackendKey{}.Protocol)]}
	copy(b.Addr[:], key[setBytes:])
	copy(b.PortBE[:], key[setBytes+len(b.Addr):])
	return b
}

// hasAddr reports whether an endpoint or a node has an address.
func (s *Syncer) hasAddr(a abi.Addr) bool {
	_, there := s.have.prefixes.get(prefix{PrefixLen: fullLength, Addr: a})
	return there
}

// GoneBackends returns the backends that were removed from all services and whose address
// no endpoint has any more, and the UDP backends that were removed from any service, or that
// do not serve while another one does. It returns each of them once for a change.
func (d *Dataplane) GoneBackends() ([]abi.BackendKey, error) { return d.syncer.goneBackends() }

func (s *Syncer) goneBackends() (gone []abi.BackendKey, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.have == nil {
		return nil, nil // the current addresses are unknown
	}
	for b := range s.released {
		if !s.hasAddr(b.Addr) || b.Protocol == unix.IPPROTO_UDP { // a connected UDP socket never ends by itself
			gone = append(gone, b)
			delete(s.released, b)
		}
	}
	gone = slices.AppendSeq(gone, maps.Keys(s.have.passedOver))
	s.have.passedOver = nil
	if len(gone) == 0 {
		return nil, nil
	}
	err = s.maps.Left.Delete(gone)
	// No endpoint has the address of a backend outside of the cluster, but another service may still use it.
	used := make(map[abi.BackendKey]bool, len(gone))
	for _, b := range gone {
		used[b] = false
	}
	for k := range s.have.plain[backendsIndex] {
		b := backendOf(k)
		if _, ok := used[b]; ok {
			used[b] = true
		}
	}
	return slices.DeleteFunc(gone, func(b abi.BackendKey) bool { return used[b] && b.Protocol != unix.IPPROTO_UDP }), err
}

// Disconnect ends the connections that the programs at the socket have led to removed backends, in the node's network
// namespace and in those at paths. So clients get an error and do not wait for an answer. The node's UDP sockets go
// to another backend instead. A TCP connection to a backend outside the cluster goes on, since that may still run.
func (d *Dataplane) Disconnect(gone []abi.BackendKey, paths []string) error {
	if len(gone) == 0 {
		return nil
	}
	services, err := d.openSocketServices()
	if services == nil {
		return err
	}
	defer services.close()
	errs := []error{d.node.Do(func() error { return services.disconnect(gone, unix.IPPROTO_TCP) })}
	if slices.ContainsFunc(gone, func(b abi.BackendKey) bool { return b.Protocol == unix.IPPROTO_UDP }) {
		errs = append(errs, d.setDetours(services))
	}
	for _, path := range paths {
		err := netspace.Visit(path, func() error {
			return errors.Join(services.disconnect(gone, unix.IPPROTO_TCP), services.disconnect(gone, unix.IPPROTO_UDP))
		})
		if !errors.Is(err, datapath.ErrNoNamespace) { // else the container has ended, and its sockets with it
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// disconnect does the work of Disconnect in the calling thread's network namespace.
func (s *socketServices) disconnect(gone []abi.BackendKey, protocol uint8) error {
	if !slices.ContainsFunc(gone, func(b abi.BackendKey) bool { return b.Protocol == protocol }) {
		return nil
	}
	sockets, err := s.clients(protocol)
	errs := []error{err}
	for _, socket := range sockets {
		if !socket.Service.IsValid() || !slices.Contains(gone, peerOf(socket.Socket)) {
			continue
		}
		goesOn := socket.Foreign
		if protocol == unix.IPPROTO_UDP {
			goesOn = s.serves(socket.Service, socket.Remote)
		}
		if !goesOn && s.err == nil {
			errs = append(errs, socket.Destroy())
		}
	}
	return errors.Join(append(errs, s.err)...)
}

// peerOf returns the address and port to which a socket is connected, as a backend without a set.
func peerOf(s sockdiag.Socket) abi.BackendKey {
	return abi.BackendKey{Addr: abi.AddrFrom(s.Remote.Addr()), PortBE: portBE(s.Remote), Protocol: s.Protocol}
}

func portBE(a netip.AddrPort) [2]byte { return [2]byte{byte(a.Port() >> 8), byte(a.Port())} }
