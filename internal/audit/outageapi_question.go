package audit

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/log/eventpb"
)

// question asks about the pods of a run's sample, or about their workloads if they are gone.
func (x *examiner) question(ctx context.Context, l *varvev1.LinkHistory, r *varvev1.FailureRun, atNS int64) (*varvev1.WhyRequest, error) {
	state, err := x.States.At(ctx, states.Stamp(min(atNS, x.Records.Past.Now().UnixNano())))
	if err != nil {
		return nil, err
	}
	living := func(pod, workload string) string {
		_, exists := state.View.Endpoint(fsm.ParseEndpointRef(pod))
		if exists || !strings.Contains(pod, "/") {
			return pod
		}
		return peerref.OfWorkload(fsm.ParseEndpointRef(workload)).String()
	}
	req := &varvev1.WhyRequest{
		From:    living(r.Client, l.From),
		To:      living(cmp.Or(r.Server, r.Address), l.To),
		Port:    convert.PortText(uint8(l.Protocol), uint16(l.Port)),
		Request: r.Refusal.GetQuestion(),
	}
	// A flow has only the backend. If that is new to the client, or its port is, it is the Service that has worked before.
	if addr, err := netip.ParseAddr(r.Address); err == nil && !hasWorked(l) {
		if ref, port, ok := serviceOf(state.View, netip.AddrPortFrom(addr, uint16(l.Port)), uint8(l.Protocol)); ok {
			req.To, req.Port = peerref.OfService(ref).String(), convert.PortText(uint8(l.Protocol), port)
		}
	}
	return req, nil
}

// serviceOf returns the first service with a port that leads to a backend.
func serviceOf(view fsm.View, backend netip.AddrPort, protocol uint8) (_ fsm.ServiceRef, port uint16, ok bool) {
	for _, ref := range view.ServicesAt(backend.Addr(), backend.Port(), protocol) {
		x, _ := view.Service(ref)
		for list, b := range view.BackendsOf(ref) {
			for _, target := range list.PortsOf(b) {
				leads := netip.AddrPortFrom(b.Addr, target.Port) == backend && target.Protocol == protocol
				i := slices.IndexFunc(x.Set.Ports, func(p *eventpb.ServicePort) bool { return p.Name == target.Name })
				if leads && i >= 0 && x.Balanced() {
					return ref, uint16(x.Set.Ports[i].Port), true
				}
			}
		}
	}
	return fsm.ServiceRef{}, 0, false
}
