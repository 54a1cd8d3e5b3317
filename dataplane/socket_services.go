package dataplane

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/sockdiag"
)

// socketServices finds the service through which a UDP socket was connected. The programs in bpf/socket.c record that.
type socketServices struct {
	peers                                    *ebpf.Map // nil: the programs were never loaded
	frontends, backends, sets, nodeAddresses *ebpf.Map
	syncer                                   *Syncer
	gone                                     map[abi.BackendKey]bool // the results of [Syncer.isGone]
}

func (d *Dataplane) openSocketServices() (*socketServices, error) {
	peers, err := d.objs.OpenUDPPeers()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("map udp_peers: %w", err)
	}
	maps := d.objs.Maps()
	return &socketServices{
		peers, maps["frontends"], maps["backends"], maps["sets"], maps["node_addresses"], d.syncer, map[abi.BackendKey]bool{},
	}, nil
}

func (s *socketServices) close() {
	if s.peers != nil {
		_ = s.peers.Close() // only read from
	}
}

// translation returns what a socket was connected to. The error is ebpf.ErrKeyNotExist if the programs do not know it.
func (s *socketServices) translation(socket sockdiag.Socket) (through abi.Translation, err error) {
	if s.peers == nil {
		return through, ebpf.ErrKeyNotExist
	}
	err = s.peers.Lookup(socket.Cookie(), &through)
	return through, err
}

// frontend returns the frontend for clients on this node. With nodePort, any address counts as that of a node.
func (s *socketServices) frontend(a abi.Addr, port [2]byte, nodePort bool) (f abi.FrontendValue, err error) {
	key := abi.FrontendKey{Addr: a, PortBE: port, Protocol: unix.IPPROTO_UDP, Scope: abi.ScopeInside}
	if err = s.frontends.Lookup(&key, &f); nodePort && errors.Is(err, ebpf.ErrKeyNotExist) {
		key.Addr = abi.EveryNodeAddress6
		if a.Addr().Is4() {
			key.Addr = abi.EveryNodeAddress4
		}
		err = s.frontends.Lookup(&key, &f)
	}
	return f, err
}

// hasMissed reports whether a socket is connected to the address of a service that has backends, and not to one of them.
func (s *socketServices) hasMissed(socket sockdiag.Socket) (bool, error) {
	peer := peerOf(socket)
	if through, err := s.translation(socket); err == nil && through.Used != 0 { // else it has no translation
		return false, nil
	}
	own := peer.Addr.Addr().IsLoopback() || s.nodeAddresses.Lookup(&peer.Addr, new(abi.NodeAddress)) == nil
	f, err := s.frontend(peer.Addr, peer.PortBE, own)
	if err == nil {
		err = s.sets.Lookup(&f.Set, new(abi.SetValue))
	}
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return false, fmt.Errorf("service %s of a socket: %w", peer.Addr.Addr(), err)
	}
	return err == nil, nil
}

// hasLost reports whether a socket was connected to its peer through a service that no longer uses this backend. If
// the programs know nothing of the socket, it reports whether the peer is gone.
func (s *socketServices) hasLost(socket sockdiag.Socket) (bool, error) {
	peer := peerOf(socket)
	through, err := s.translation(socket)
	switch {
	case errors.Is(err, ebpf.ErrKeyNotExist):
		if _, known := s.gone[peer]; !known {
			s.gone[peer] = s.syncer.isGone(peer)
		}
		return s.gone[peer], nil
	case err != nil:
		return false, fmt.Errorf("map udp_peers: %w", err)
	case through.Used == 0:
		return false, nil
	}
	var backend abi.BackendValue
	frontend, err := s.frontend(through.Service, through.ServicePortBE, true)
	if err == nil {
		peer.Set = frontend.Set
		err = s.backends.Lookup(&peer, &backend)
	}
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return false, fmt.Errorf("service %s of a socket: %w", through.Service.Addr(), err)
	}
	var set abi.SetValue
	return err != nil || (s.sets.Lookup(&frontend.Set, &set) == nil && passesOver(backend.Tier, set.Tier)), nil
}

// isGone reports whether no service has a backend, and no endpoint or node has its address.
func (s *Syncer) isGone(b abi.BackendKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.have == nil || s.hasAddr(b.Addr) {
		return false
	}
	for k := range s.have.plain[backendsIndex] {
		if backendOf(k) == b {
			return false
		}
	}
	return true
}
