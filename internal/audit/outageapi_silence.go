package audit

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// A client may fail without a flow: no DNS rule shows that its name is gone, or it waits for something else. This file finds the
// links that were in regular use, and have fallen silent for a known reason.

const (
	// A link is in regular use after regularAfter connections. It is silent when it has missed as many.
	regularAfter = 3
	// faultKnownFor is how long after its end a period may rely on the present probes.
	faultKnownFor = int64(5 * time.Second)
)

// usage describes the answered connections of a link. The fields from client on are those of the last one.
type usage struct {
	count           uint64
	firstNS, lastNS int64
	client, server  string
	backend         netip.AddrPort
	dialled         flows.Dialled
	dialledNS       int64
	revision        log.Revision
}

// dueNS returns by when the client would have connected again; 0 if it has no habit.
func (u *usage) dueNS() int64 {
	if u.count < regularAfter {
		return 0
	}
	pause := (u.lastNS - u.firstNS) / int64(u.count-1)
	return u.lastNS + max(minLength, regularAfter*pause)
}

// lostService returns the service of a link's last connection if that has been deleted since; else zero. It may exist again.
func (r *reader) lostService(l *readLink) flows.Dialled {
	u := &l.use
	isLost := func(d flows.Dialled) bool {
		x, exists := r.view.Service(parseService(d.Service))
		return u.revision <= r.view.Revision() && (!exists || x.Created > u.revision)
	}
	dialled := u.dialled
	// A node records nothing of its own connections to other nodes, and the server's node does not know what it has dialled.
	if dialled.Service == "" && u.server != "" && l.From == fmt.Sprint(abi.IdentityRemoteNode) {
		protocol := uint8(l.Protocol)
		if isLost(serviceOf(r.view, u.backend, protocol)) {
			dialled = serviceOf(r.viewAt(u.revision), u.backend, protocol)
		}
	}
	if !isLost(dialled) {
		return flows.Dialled{}
	}
	return dialled
}

// run returns the silence after the last connection, which went through a service or none.
func (u *usage) run(d flows.Dialled) *varvev1.FailureRun {
	run := &varvev1.FailureRun{
		FromUnixNs: u.lastNS,
		LastUnixNs: u.dueNS(),
		Client:     u.client,
		Server:     u.server,
		Revision:   uint64(u.revision),
		Silent:     true,
	}
	if d.Service != "" {
		run.Services = []*varvev1.DialledService{{Name: d.Service, Port: uint32(d.Port)}}
	}
	return run
}

// addUse takes the answered connections of a flow. They may end a silence.
func (r *reader) addUse(l *readLink, f *flows.Flow) {
	u, answered := &l.use, f.Replies.Answered
	if replies := f.Volume.Received.Packets; f.Protocol == policy.ProtoUDP && replies > 0 { // one socket may send all requests
		answered = flows.Tally{Count: replies, LastNS: f.LastNS, Revision: f.LastRevision}
	}
	if answered.Count == 0 {
		return
	}
	wasSilent := u.dueNS() != 0 && u.dueNS() < f.FirstNS && !l.hasFailedSince(u.lastNS)
	if wasSilent {
		if lost := r.lostService(l); lost.Service != "" {
			run := u.run(lost)
			run.RecoveredUnixNs = f.FirstNS
			addRun(l.LinkHistory, run)
		}
	}
	u.count += answered.Count
	u.firstNS = earlier(u.firstNS, min(f.FirstNS, answered.LastNS))
	if answered.LastNS >= u.lastNS {
		u.lastNS, u.revision = answered.LastNS, answered.Revision
		u.client, u.server = cmp.Or(f.SrcName, f.Src.String()), f.DstName
		u.backend = netip.AddrPortFrom(f.Dst, f.Port)
		// The last flows of a deleted service may be explained when it is gone, and then lack it.
		if f.Dialled.Service != "" || u.lastNS-u.dialledNS > minLength {
			u.dialled, u.dialledNS = f.Dialled, u.lastNS
		}
	}
}

func (l *readLink) hasFailedSince(ns int64) bool { return l.lastRun().GetLastUnixNs() > ns }

// silence returns the run of a link that is silent at the end of the period, if its service or its path is gone; else nil.
func (r *reader) silence(l *readLink, faults []*varvev1.PathFault) *varvev1.FailureRun {
	u := &l.use
	if u.dueNS() == 0 || u.dueNS() > r.toNS || l.hasFailedSince(u.lastNS) {
		return nil
	}
	cutsServerOff := func(fault *varvev1.PathFault) bool {
		e, exists := r.view.Endpoint(fsm.ParseEndpointRef(u.server))
		isCut := exists && e.Node == fault.Node && fault.Fault != TooLarge
		return isCut && affects(fault.Fault, uint8(l.Protocol)) && u.dueNS() > r.toNS-int64(periods[0].length)
	}
	if lost := r.lostService(l); lost.Service != "" {
		return u.run(lost)
	}
	if slices.ContainsFunc(faults, cutsServerOff) || r.refusesSocketOfNode(l) {
		return u.run(u.dialled)
	}
	return nil
}

// refusesSocketOfNode reports whether a link is from a node by UDP, and its service has no usable backend. A rule of nftables then
// refuses the packets of a connected socket, which leaves no flow.
func (r *reader) refusesSocketOfNode(l *readLink) bool {
	if l.From != fmt.Sprint(abi.IdentityHost) || l.Protocol != uint32(policy.ProtoUDP) || l.use.dialled.Service == "" {
		return false
	}
	for _, b := range r.view.BackendsOf(parseService(l.use.dialled.Service)) {
		if b.Usable() {
			return false
		}
	}
	return true
}

// faults returns what this node's probes show, unless the period is over.
func (s *OutageService) faults(record *flows.NodeRecord) (all []*varvev1.PathFault) {
	if s.Reached == nil || record.ToNS < s.Records.Now().UnixNano()-faultKnownFor {
		return nil
	}
	for _, n := range s.Reached() {
		if n.Fault != "" {
			all = append(all, &varvev1.PathFault{Node: n.Node, Fault: n.Fault, Mtu: n.Mtu})
		}
	}
	return all
}

// brokenPath is a fault of the probes that a node sends.
type brokenPath struct {
	from string
	*varvev1.PathFault
}

// unexplainedPaths returns a gap for each kind of fault that no open outage has. A node that does not answer is a gap already.
func unexplainedPaths(paths []brokenPath, found []*broken, covered *varvev1.Coverage) (gaps []finding.Gap) {
	for _, p := range paths {
		answers := slices.ContainsFunc(covered.Nodes, func(n *varvev1.NodeCoverage) bool { return n.Node == p.Node && n.Problem == "" })
		isListed := slices.ContainsFunc(found, func(b *broken) bool {
			nodes := b.place().Nodes
			return b.Open && (slices.Contains(nodes, p.from) || slices.Contains(nodes, p.Node))
		})
		gap := finding.Gap{Kind: finding.PathBroken, Reason: "probes are lost", Nodes: []string{min(p.from, p.Node), max(p.from, p.Node)}}
		switch p.Fault {
		case TooLarge:
			gap.Reason = "MTU is too small: large probes are lost"
		case NoTCP:
			gap.Reason = "TCP probes are lost, and pings pass"
		}
		isKnown := slices.ContainsFunc(gaps, func(g finding.Gap) bool { return g.Reason == gap.Reason })
		if answers && !isListed && !isKnown {
			gaps = append(gaps, gap)
		}
	}
	return gaps
}
