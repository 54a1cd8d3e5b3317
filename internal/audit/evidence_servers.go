package audit

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/verdict"
)

// server is a port of a pod or a workload, or else of an address.
type server struct {
	pod  string
	addr netip.Addr
	port uint16
}

func serverAt(pod string, at netip.AddrPort) server {
	if pod != "" {
		return server{pod: pod, port: at.Port()}
	}
	return server{addr: at.Addr(), port: at.Port()}
}

func serverOf(to verdict.Party, port uint16) server {
	if to.Endpoint != nil {
		return server{pod: to.Endpoint.Ref.String(), port: port}
	}
	return server{addr: to.Addr, port: port}
}

// workload returns what the server has in common with the other pods of its workload.
func (s server) workload() server {
	s.pod = workload.NameOf(s.pod)
	return s
}

// servers are those that the client's new connections may go to.
type servers struct {
	endpoints map[server]*fsm.Endpoint // nil for an address
	workloads map[server]bool
	addrs     []netip.Addr
	port      uint16
	name      string // by which the client knows further addresses
	world     bool   // each address outside counts
	service   bool   // a service is dialled
	dialled   netip.Addr
	vacant    netip.AddrPort // what is dialled, if that is in a node's range and no pod has it
}

func serversOf(q *EvidenceRequest) *servers {
	a := q.Answer
	all := &servers{endpoints: map[server]*fsm.Endpoint{}, workloads: map[server]bool{}, port: a.Port, dialled: q.Dialled}
	for _, b := range verdict.Backends(a) {
		all.add(b.To, b.Port)
	}
	for _, e := range q.ServerPods {
		all.add(verdict.Party{Endpoint: e}, a.Port)
	}
	switch {
	case a.Service != nil: // a flow has a service's address if varve has not translated it
		all.service = true
		x, _ := q.View.Service(a.Service.Ref)
		if x != nil {
			all.addAddresses(slices.Concat(x.ClusterIPs, x.LoadBalancerIPs, x.ExternalIPs), a.Service.Port)
		}
		all.add(verdict.Party{Addr: q.Dialled}, a.Service.Port)
	case a.Name != nil:
		all.name = a.Name.Asked
		addrs := slices.Clone(q.Resolved)
		for _, known := range a.Name.Known {
			addrs = append(addrs, known.Addr)
		}
		for _, addr := range addrs {
			e, _ := q.View.EndpointAt(addr)
			all.add(verdict.Party{Endpoint: e, Addr: addr}, a.Port)
		}
	default:
		if a.Result == verdict.ResultNoEndpoint {
			all.vacant = netip.AddrPortFrom(q.Dialled, a.Port)
		}
		all.world = a.To.Identity == abi.IdentityWorld
	}
	return all
}

func (all *servers) add(to verdict.Party, port uint16) {
	switch {
	case to.Endpoint != nil:
		s := serverOf(to, port)
		all.endpoints[s] = to.Endpoint
		all.workloads[s.workload()] = true
		all.addrs = append(all.addrs, to.Endpoint.IPv4, to.Endpoint.IPv6)
	case to.Node != nil:
		all.addAddresses(to.Node.Addresses, port)
	case to.Addr.IsValid():
		all.addAddresses([]netip.Addr{to.Addr}, port)
	}
}

func (all *servers) addAddresses(addrs []netip.Addr, port uint16) {
	for _, addr := range addrs {
		all.endpoints[server{addr: addr, port: port}] = nil
	}
	all.addrs = append(all.addrs, addrs...)
}

// role says what a Group has to do with the question.
type role uint8

const (
	roleOther   role = iota
	roleFormer       // its server got such connections earlier
	roleSummed       // it has several pods of a workload that gets them
	roleCurrent      // its server gets them now
)

func (all *servers) roleOf(g *EvidenceGroup, view fsm.View) role {
	s := serverAt(g.Pod, g.Server)
	_, listed := all.endpoints[s]
	outside := g.Pod == "" && s.port == all.port
	switch {
	case all.dialled.IsValid() && all.dialled.Is4() != g.Server.Addr().Is4(), all.service && g.Direct:
		return roleOther
	case listed && !g.Several, outside && (all.world || slices.Contains(g.Names, all.name)):
		return roleCurrent
	case g.Pod != "" && all.vacant == g.Server:
		return roleFormer
	case g.Pod == "" || !all.workloads[s.workload()]:
		return roleOther
	case g.Several:
		return roleSummed
	}
	if _, lives := view.Endpoint(fsm.ParseEndpointRef(g.Pod)); lives {
		return roleOther
	}
	return roleFormer
}
