//go:build linux

package networking

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
)

// workloadPort is a port of all pods of a [workload.OfPod].
type workloadPort struct {
	workload string
	protocol uint8
	port     uint16
}

// servers says which workloads exist, and which of their ports external clients reach by a Service or a host port.
type servers struct {
	workloads map[string]bool
	published map[workloadPort]bool
}

func serversOf(view fsm.View) servers {
	s := servers{map[string]bool{}, map[workloadPort]bool{}}
	isExternal := func(f fsm.Frontend) bool { return f.Kind != fsm.FrontendCluster }
	isPublished := map[fsm.ServiceRef]bool{}
	for x := range view.Services() {
		isPublished[x.Ref] = slices.ContainsFunc(view.Frontends(x), isExternal)
	}
	for e := range view.Endpoints() {
		workload := workload.NameOf(e.Ref.String())
		s.workloads[workload] = true
		for _, p := range e.HostPorts {
			s.published[workloadPort{workload, p.Protocol, p.ContainerPort}] = true
		}
		for _, addr := range []netip.Addr{e.IPv4, e.IPv6} {
			for list, backend := range view.BackendsAt(addr) {
				if !isPublished[list.ServiceRef()] {
					continue
				}
				for _, p := range list.PortsOf(backend) {
					s.published[workloadPort{workload, p.Protocol, p.Port}] = true
				}
			}
		}
	}
	return s
}

// isOfExternalClient reports whether a client outside the cluster has reached a workload that still exists.
func (s servers) isOfExternalClient(f *flows.Flow) bool {
	passed := f.Verdict != flows.Dropped && f.Replies.Failed().Count < f.Count
	comesIn := f.Direction == abi.Ingress && policy.EntityWorld.MatchesIdentity(f.SrcIdentity)
	return passed && comesIn && s.workloads[workload.NameOf(f.DstName)]
}

// earlier returns the connections from before the agent's start that a limit would cut.
func (m *Host) earlier(ctx context.Context, limit netfilter.Limits, now time.Time) (sightings, error) {
	if limit != netfilter.LimitTransit {
		return m.recorded(ctx, limit, now)
	}
	found := sightings{}
	open, err := m.Kernel.InTransit()
	for _, c := range open {
		found.note(sighting{Connection: c}, now)
	}
	return found, err
}

// recorded returns the recorded connections that a limit would cut. A flow does not say which address its client
// has dialled, so one to a published port counts as a client of the Service or host port.
func (m *Host) recorded(ctx context.Context, limit netfilter.Limits, now time.Time) (sightings, error) {
	found := sightings{}
	if m.Flows == nil {
		return found, nil
	}
	m.mu.Lock()
	view := m.seen
	m.mu.Unlock()
	known := serversOf(view)
	mayDrop := m.Kernel.MayDrop()
	note := func(f *flows.Flow) error {
		if !known.isOfExternalClient(f) {
			return nil
		}
		c := netfilter.Connection{Client: f.Src, Server: netip.AddrPortFrom(f.Dst, f.Port), Protocol: f.Protocol}
		if f.Protocol == policy.ProtoICMP || f.Protocol == policy.ProtoICMPv6 {
			c.Server = netip.AddrPortFrom(f.Dst, 0) // the record has the type there
		}
		seen := time.Unix(0, f.LastNS)
		isPublished := known.published[workloadPort{workload.NameOf(f.DstName), f.Protocol, f.Port}]
		switch {
		case limit == netfilter.LimitOpenings && !isPublished:
			found.note(sighting{Connection: c}, seen)
		case limit == netfilter.LimitClients && isPublished && m.Translates:
			chain := mayDrop(f.SrcRange(), f.Dst)
			if chain != "" {
				found.note(sighting{c, chain}, seen)
			}
		}
		return nil
	}
	ignoreGap := func(flows.Gap) error { return nil } // what no record has is no reason to wait
	return found, m.Flows.ReadFinest(ctx, now.Add(-keptFor).UnixNano(), now.UnixNano(), note, ignoreGap)
}
