package fsm

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/selector"
)

// This file keeps the lists of selected endpoints under CorrectionSelectedBackends. The backend
// at an address is always computed from all endpoints that have the address, since private
// addresses are not unique.

// reselectAddresses is reselect under the corrected rule.
func (s *State) reselectAddresses(c *change, endpoint EndpointRef, had [2]netip.Addr, e *Endpoint, anew bool) {
	for _, ref := range s.selectingIn(endpoint.Namespace) {
		x, _ := lookup(s.services, ref.key())
		l, ok := lookup(s.lists, selectedList(ref).key())
		if !ok {
			continue
		}
		addrs, renewed := []netip.Addr{had[0], had[1]}, ""
		if e != nil {
			addrs = append(addrs, e.IPv4, e.IPv6)
		}
		if anew {
			renewed = endpoint.Name
		}
		removed, changed := s.selectAt(x, addrs, renewed)
		if len(removed)+len(changed) > 0 {
			s.changeBackends(c, *l, removed, changed)
		}
	}
}

// selectAt returns what changeBackends must do so that a service has the right backends at
// some addresses. It reorders addrs. renewed names an endpoint that is another workload than
// before, or is "". A backend of another workload is both removed and changed, so it does not
// inherit a failed health check.
func (s *State) selectAt(x *Service, addrs []netip.Addr, renewed string) (removed []netip.Addr, changed []Backend) {
	slices.SortFunc(addrs, netip.Addr.Compare)
	list := selectedList(x.Ref)
	for _, a := range slices.Compact(addrs) {
		if !a.IsValid() {
			continue
		}
		b, wanted := s.selectedBackend(x, a)
		was, known := lookup(s.backends, backendKey(list.key(), a))
		sameEndpoint := known && wanted && was.Name == b.Name
		if known && (!sameEndpoint || was.Name == renewed) {
			removed, known = append(removed, a), false
		}
		b.Dead = known && was.Dead
		if known && was.FailedBy != "" {
			b.FailedBy = was.FailedBy
			if s.corrected(CorrectionUncheckedBackends) && x.CheckPort(&BackendList{Ports: targetPorts(x.Set, nil)}, &b) == 0 {
				removed, b.FailedBy = append(removed, a), "" // it has lost the port that was checked
			}
		}
		if wanted && (!known || !b.sameFields(was)) {
			changed = append(changed, b)
		}
	}
	return removed, changed
}

// selectedBackend returns the backend that a service with a selector has at an address.
func (s *State) selectedBackend(x *Service, a netip.Addr) (Backend, bool) {
	endpoints := slices.DeleteFunc(s.endpointsAt(a), func(e *Endpoint) bool {
		return e.Ref.Namespace != x.Ref.Namespace || !selector.HasAll(e.Labels, x.Set.Selector)
	})
	if len(endpoints) == 0 {
		return Backend{}, false
	}
	first := endpoints[max(0, slices.IndexFunc(endpoints, func(e *Endpoint) bool { return !e.NoInterface }))]
	b := s.appendBackends(nil, x, first)[0]
	b.Addr = a
	for _, e := range endpoints {
		isOtherCopy := first.Private() && !e.NoInterface && !b.IsOn(e.Node)
		if isOtherCopy && slices.Equal(targetPorts(x.Set, e), targetPorts(x.Set, first)) {
			b.AlsoOn = append(b.AlsoOn, e.Node)
		}
	}
	slices.Sort(b.AlsoOn)
	return b, true
}

// endpointsAt returns the endpoints with an address: its owner, and then those for which it
// is private, sorted by name.
func (t *tables) endpointsAt(a netip.Addr) (found []*Endpoint) {
	if e, ok := lookup(t.endpoints, string(t.ownerOf(a))); ok {
		found = append(found, e)
	}
	prefix := privateKey(a, "")
	tree(t.private).Ascend(prefix, func(key, endpoint string) bool {
		if !strings.HasPrefix(key, prefix) {
			return false
		}
		if e, ok := lookup(t.endpoints, endpoint); ok {
			found = append(found, e)
		}
		return true
	})
	return found
}

func privateKey(a netip.Addr, endpoint string) string {
	b := a.As16()
	return string(b[:]) + endpoint
}

// indexPrivate adds the private addresses of an endpoint to the index, or removes them.
func (s *State) indexPrivate(key string, e *Endpoint, add bool) {
	if !e.Private() {
		return
	}
	for _, a := range e.addresses() {
		if add {
			tree(s.private).Set(privateKey(a, key), key)
		} else {
			tree(s.private).Delete(privateKey(a, key))
		}
	}
	s.noteBackendsAt(e.addresses()) // other nodes do not use a backend that is private
}
