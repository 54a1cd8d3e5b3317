package audit

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/verdict"
)

// question asks about what the client of a run's sample has dialled. Workloads stand for pods that are gone. It returns nil if
// the run is no failure of a client.
func (x *examiner) question(ctx context.Context, l *varvev1.LinkHistory, r *varvev1.FailureRun, atNS int64) (*varvev1.WhyRequest, error) {
	view, err := x.viewAt(ctx, atNS)
	if err != nil || !hasClient(view, r) {
		return nil, err
	}
	living := func(pod, owner string) string {
		if !isGone(view, pod) {
			return pod
		}
		return peerref.OfWorkload(fsm.ParseEndpointRef(owner)).String()
	}
	protocol := uint8(l.Protocol)
	req := &varvev1.WhyRequest{
		From:    living(r.Client, l.From),
		To:      living(cmp.Or(r.Server, r.Address), l.To),
		Port:    convert.PortText(protocol, uint16(l.Port)),
		Request: r.Refusal.GetQuestion(),
	}
	if r.SeveralClients && !r.ByLog && l.From == fmt.Sprint(abi.IdentityWorld) { // each may have tried only once
		req.From = "reserved:world"
	}
	addr, _ := netip.ParseAddr(r.Address) // a lookup has none
	at := netip.AddrPortFrom(addr, uint16(l.Port))
	switch {
	case isLookup(l):
		return x.askAboutName(ctx, l, req)
	case len(r.Services) > 0:
		if d := r.Services[0]; r.Silent || r.Server != "" || len(view.ServicesAt(addr, at.Port(), protocol)) > 0 {
			req.To, req.Port = peerref.OfService(parseService(d.Name)).String(), convert.PortText(protocol, uint16(d.Port))
		}
	case !hasWorked(l) && !r.Direct:
		// The server's node does not know what was dialled. If the backend or its port is new, it is a Service that has worked.
		if d := serviceOf(view, at, protocol); d.Service != "" {
			req.To, req.Port = peerref.OfService(parseService(d.Service)).String(), convert.PortText(protocol, d.Port)
		}
	}
	return req, nil
}

func (x *examiner) viewAt(ctx context.Context, ns int64) (fsm.View, error) {
	state, err := x.States.At(ctx, states.Stamp(min(ns, x.Records.Past.Now().UnixNano())))
	if err != nil {
		return fsm.View{}, err
	}
	return state.View, nil
}

// isGone reports whether an end of a flow is a pod that does not exist.
func isGone(view fsm.View, end string) bool {
	_, exists := view.Endpoint(fsm.ParseEndpointRef(end))
	return !exists && strings.Contains(end, "/")
}

// hasClient is false for the kubelet's probes of a pod that takes no clients, and for what the end of a client leaves behind.
func hasClient(view fsm.View, r *varvev1.FailureRun) bool {
	if noneFailed := r.Failed+r.Dropped == 0; noneFailed && isGone(view, r.Client) {
		return false
	}
	if r.Silent && !strings.Contains(r.Client, "/") { // nothing shows that it is still there, so its servers must be
		return !hasNoPods(view, workload.NameOf(r.Server))
	}
	if !r.Direct || r.ByLog {
		return true
	}
	addr, _ := netip.ParseAddr(r.Address) // the flow had it
	for _, b := range view.BackendsAt(addr) {
		if !b.Ready {
			return false
		}
	}
	return !isGone(view, r.Server)
}

// askAboutName completes the question for failed lookups. Without a connection by that name, it takes a port of the name's service.
func (x *examiner) askAboutName(ctx context.Context, l *varvev1.LinkHistory, req *varvev1.WhyRequest) (*varvev1.WhyRequest, error) {
	req.To = l.To
	if l.Port != 0 {
		return req, nil
	}
	view, err := x.viewAt(ctx, l.FirstAnsweredUnixNs)
	if err != nil {
		return nil, err
	}
	service, existed := view.Service(verdict.ServiceAbove(l.To))
	if !existed || len(service.Set.Ports) == 0 {
		return nil, nil
	}
	first := service.Set.Ports[0]
	req.Port = convert.PortText(uint8(first.Protocol), uint16(first.Port))
	return req, nil
}

// serviceOf returns the first service with a port that leads to a backend; zero if there is none.
func serviceOf(view fsm.View, backend netip.AddrPort, protocol uint8) flows.Dialled {
	for x, port := range view.PortsLeadingTo(backend, protocol) {
		return flows.Dialled{Service: x.Ref.String(), Port: uint16(port.Port)}
	}
	return flows.Dialled{}
}
