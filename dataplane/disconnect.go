package dataplane

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"unsafe"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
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
	if _, err := s.maps.Left.Put(left, make([]abi.BackendValue, len(left))); err != nil && !errors.Is(err, ErrMapFull) {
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

// Disconnect closes the connections to removed backends in the node's network namespace and
// in those at paths. So clients get an error and do not wait for an answer. It leaves
// sockets that are not connected. It closes a UDP socket only if that was connected through
// a service which no longer uses its backend; see [socketServices.hasLost].
func (d *Dataplane) Disconnect(gone []abi.BackendKey, paths []string) error {
	if len(gone) == 0 {
		return nil
	}
	services, err := d.openSocketServices()
	if err != nil {
		return err
	}
	defer services.close()
	errs := []error{d.node.do(func() error { return disconnect(gone, services) })}
	for _, path := range paths {
		ns, err := openNamespace(path)
		if errors.Is(err, ErrNoNamespace) {
			continue // the container has ended, and its sockets with it
		}
		if err == nil {
			err = errors.Join(ns.do(func() error { return disconnect(gone, services) }), ns.close())
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// From include/uapi/linux/sock_diag.h and inet_diag.h.
const (
	sockDiagByFamily = 20
	sockDestroy      = 21
	diagIDBytes      = 48 // struct inet_diag_sockid
	diagMessageIDAt  = 4
)

// States of connected sockets. For TCP these are all states except listening, closed and
// time-wait, and for UDP only sockets with a peer.
const (
	connectedTCP = 1<<1 | 1<<2 | 1<<3 | 1<<4 | 1<<5 | 1<<8 | 1<<9 | 1<<11
	connectedUDP = 1 << 1
)

// diagRequest is struct inet_diag_req_v2.
type diagRequest struct {
	family, protocol uint8
	states           uint32
	id               [diagIDBytes]byte
}

// Len implements nl.NetlinkRequestData.
func (r *diagRequest) Len() int { return 8 + diagIDBytes }

// Serialize implements nl.NetlinkRequestData.
func (r *diagRequest) Serialize() []byte {
	b := binary.NativeEndian.AppendUint32([]byte{r.family, r.protocol, 0, 0}, r.states)
	return append(b, r.id[:]...)
}

// disconnect does the work of Disconnect in the calling thread's network namespace.
func disconnect(gone []abi.BackendKey, services *socketServices) error {
	var errs []error
	for _, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
		if !slices.ContainsFunc(gone, func(b abi.BackendKey) bool { return b.Protocol == protocol }) {
			continue
		}
		errs = append(errs, eachConnected(protocol, func(socket diagRequest) error {
			peer := peerOf(socket.id, socket.family, protocol)
			if !slices.Contains(gone, peer) {
				return nil
			}
			if protocol == unix.IPPROTO_UDP {
				if lost, err := services.hasLost(socket.id, peer); !lost {
					return err
				}
			}
			return socket.destroy()
		}))
	}
	return errors.Join(errs...)
}

// eachConnected calls fn for each connected socket in the calling thread's network namespace, also after an error.
func eachConnected(protocol uint8, fn func(socket diagRequest) error) error {
	var errs []error
	states := uint32(connectedTCP)
	if protocol == unix.IPPROTO_UDP {
		states = connectedUDP
	}
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		list := nl.NewNetlinkRequest(sockDiagByFamily, unix.NLM_F_DUMP)
		list.AddData(&diagRequest{family: family, protocol: protocol, states: states})
		sockets, err := list.Execute(unix.NETLINK_INET_DIAG, 0)
		if err != nil {
			errs = append(errs, fmt.Errorf("list sockets of protocol %d: %w", protocol, err))
			continue
		}
		for _, s := range sockets {
			if len(s) >= diagMessageIDAt+diagIDBytes {
				errs = append(errs, fn(diagRequest{family, protocol, states, [diagIDBytes]byte(s[diagMessageIDAt:])}))
			}
		}
	}
	return errors.Join(errs...)
}

// destroy closes the socket that r names.
func (r *diagRequest) destroy() error {
	end := nl.NewNetlinkRequest(sockDestroy, unix.NLM_F_ACK)
	end.AddData(r)
	if _, err := end.Execute(unix.NETLINK_INET_DIAG, 0); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("end a socket of protocol %d: %w", r.protocol, err)
	}
	return nil
}

// peerOf returns the address and port to which a socket is connected, as a backend without a set.
func peerOf(id [diagIDBytes]byte, family, protocol uint8) abi.BackendKey {
	const portAt, addrAt = 2, 20
	peer := abi.Addr(id[addrAt : addrAt+16])
	if family == unix.AF_INET {
		peer = allIPv4.Addr
		copy(peer[12:], id[addrAt:])
	}
	return abi.BackendKey{Addr: peer, PortBE: [2]byte(id[portAt:]), Protocol: protocol}
}
