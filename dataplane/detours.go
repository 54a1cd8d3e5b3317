package dataplane

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/conntrack"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/dataplane/netfilter"
)

// The node's own packets pass no program that could translate them. So netfilter leads a connected UDP socket to a
// backend if it has lost its own, or if it is older than its service (ADR 148).

// detours has the backend for the datagrams of some sockets. It is not valid if there is none.
type detours map[conntrack.NetfilterDatagrams]netip.AddrPort

// detourState is what this run has written.
type detourState struct {
	sync.Mutex
	backends detours // nil: nothing yet
}

// DisconnectEarlySockets leads the node's own connected UDP sockets to a backend of their service, if they have none.
// It closes those that were connected to the loopback before the service existed: their source cannot leave the node.
// It also closes those beyond [netfilter.MaxDetours], and all if nftables fails.
func (d *Dataplane) DisconnectEarlySockets() error {
	services, err := d.openSocketServices()
	if services == nil {
		return err
	}
	defer services.close()
	return d.setDetours(services)
}

func (d *Dataplane) setDetours(services *socketServices) error {
	d.detours.Lock()
	defer d.detours.Unlock()
	had := d.detours.backends
	var want detours
	err := d.node.Do(func() (err error) {
		want, err = services.detours(had, netfilter.MaxDetours)
		return err
	})
	unchanged := had != nil && maps.Equal(had, want)
	if err != nil || unchanged {
		return err
	}
	var list []netfilter.Detour
	changed := map[conntrack.NetfilterDatagrams]bool{}
	for flow, backend := range want {
		list = append(list, netfilter.Detour{Port: flow.FromPort, Peer: flow.To, Backend: backend})
		before, existed := had[flow]
		changed[flow] = !existed || before != backend
	}
	for flow := range had {
		_, stays := want[flow]
		changed[flow] = changed[flow] || !stays
	}
	slices.SortFunc(list, func(a, b netfilter.Detour) int { return cmp.Or(cmp.Compare(a.Port, b.Port), a.Peer.Compare(b.Peer)) })
	if err := d.firewall.SetDetours(list); err != nil {
		d.detours.backends = nil
		closed := d.node.Do(func() error {
			_, err := services.detours(nil, 0)
			return err
		})
		return errors.Join(err, closed, d.firewall.SetDetours(nil))
	}
	if err := hostnet.RouteDetours(context.Background(), d.node.Namespace, d.firewall.Spec(), list); err != nil {
		return err
	}
	if err := d.node.Do(func() error { return conntrack.DeleteDatagrams(changed) }); err != nil {
		return err
	}
	d.detours.backends = want
	return nil
}

// detours returns the backend for each socket of the calling thread's network namespace that needs another one than its peer.
// It closes the sockets for which there is no room.
func (s *socketServices) detours(had detours, room int) (detours, error) {
	sockets, err := s.clients(unix.IPPROTO_UDP)
	want := detours{}
	for _, socket := range sockets {
		service, flow := cmp.Or(socket.Service, socket.Remote), conntrack.NetfilterDatagrams{FromPort: socket.Local.Port(), To: socket.Remote}
		isEarly := !socket.Service.IsValid()
		mark := socket.Mark() & abi.MarkMask
		if mark == abi.MarkProbe || mark == abi.MarkFromProxy { // these live only for seconds
			continue
		}
		// Another node translates what is sent to its own address. It would take a detour's datagrams for that flow.
		isElsewhere := s.isOtherNode(service.Addr())
		needsNone := isEarly && (isElsewhere || !s.isFrontend(service))
		if needsNone || s.serves(service, socket.Remote) {
			continue
		}
		backend := had[flow]
		stays := isElsewhere && backend == service
		if !stays && !s.serves(service, backend) {
			backend = s.choose(service, socket.Cookie())
		}
		switch {
		case len(want) < room && (!isEarly || !service.Addr().IsLoopback()):
			want[flow] = backend
		case backend.IsValid():
			err = errors.Join(err, socket.Destroy())
		}
	}
	return want, errors.Join(err, s.err)
}
