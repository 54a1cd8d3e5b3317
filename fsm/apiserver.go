package fsm

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/policy"
)

// apiService is the service whose backends are the API servers of Kubernetes.
var apiService = ServiceRef{Namespace: "default", Name: "kubernetes"}

// APIServers yields the backends of the service default/kubernetes, ready or not. They belong to the entity
// kube-apiserver. There are none before [CorrectionAPIServerBackends].
func (v View) APIServers() iter.Seq2[*BackendList, *Backend] { return v.tables().apiServers }

// APIServerAddresses returns the addresses of [View.APIServers], ascending.
func (v View) APIServerAddresses() []netip.Addr { return v.tables().apiServerAddresses() }

func (t *tables) apiServers(yield func(*BackendList, *Backend) bool) {
	if !t.corrected(CorrectionAPIServerBackends) {
		return
	}
	if _, ok := lookup(t.services, apiService.key()); !ok {
		return
	}
	for l := range t.listsOfService(apiService) {
		if l.Cluster() != "" {
			continue // another cluster cannot say who the API server of this one is
		}
		for b := range t.backendsIn(l.Ref.key()) {
			if !yield(l, b) {
				return
			}
		}
	}
}

func (t *tables) apiServerAddresses() (addrs []netip.Addr) {
	for _, b := range t.apiServers {
		addrs = append(addrs, b.Addr)
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return slices.Compact(addrs)
}

// withAPIServer adds the API servers to the rules of a policy for the entity kube-apiserver.
func (s *State) withAPIServer(p *policy.Policy) *policy.Policy {
	if !p.DependsOnAPIServer() {
		return p
	}
	x, ok := lookup(s.services, apiService.key())
	if !ok {
		return p
	}
	a := policy.APIServer{Backends: s.apiServerAddresses(), ClusterIPs: x.ClusterIPs, InCluster: s.corrected(CorrectionClusterAPIServer)}
	for _, front := range x.Set.Ports {
		for l, b := range s.apiServers {
			for _, back := range l.PortsOf(b) {
				port := policy.APIServerPort{Protocol: back.Protocol, Service: uint16(front.Port), Backend: back.Port}
				if back.Name == front.Name && uint32(back.Protocol) == front.Protocol && !slices.Contains(a.Ports, port) {
					a.Ports = append(a.Ports, port)
				}
			}
		}
	}
	return p.WithAPIServer(a)
}

// resolveAPIServer resolves the policies for the entity kube-apiserver again, if changed is the API servers' service.
// That is rare, so these policies have no index.
func (s *State) resolveAPIServer(changed ServiceRef) {
	if changed != apiService || !s.corrected(CorrectionAPIServerBackends) {
		return
	}
	for _, row := range slices.Collect(all(s.policies)) {
		if row.Policy.DependsOnAPIServer() {
			s.resolveRow(row)
		}
	}
}
