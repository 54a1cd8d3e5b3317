package verdict

import (
	"net/netip"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict/finding"
)

// redirected returns the local redirect for what a pod dials, and its backends on the pod's node; or nil.
func (r resolver) redirected(q Question, d recorded.Dialled) (*recorded.Redirect, []projections.ChosenBackend) {
	if q.Lookups == nil || q.From.Endpoint == nil {
		return nil, nil
	}
	d.Port, d.Protocol = q.Port, q.Protocol
	for _, redirect := range q.Lookups.Redirects(r.view) {
		port := redirect.BackendPort(d)
		if port == 0 {
			continue
		}
		var chosen []projections.ChosenBackend
		for _, e := range redirect.Backends(r.view, q.From.Endpoint) {
			if addr, ok := (Party{Endpoint: e}).address(d.Addr.Is6()); ok {
				b := &fsm.Backend{List: fsm.BackendsRef{Namespace: e.Ref.Namespace}, Name: e.Ref.Name, Addr: addr, Revision: e.Revision}
				chosen = append(chosen, projections.ChosenBackend{Backend: b, At: netip.AddrPortFrom(addr, port)})
			}
		}
		if chosen != nil {
			return redirect, chosen
		}
	}
	return nil, nil
}

// byRedirect says that a redirect has chosen the answer's destination.
func byRedirect(redirect *recorded.Redirect, a *Answer, err error) (*Answer, error) {
	if err == nil {
		a.cite(redirect.Revision, "%s leads to a pod on the client's node", redirect)
		a.assume(finding.Redirected{Name: redirect.Key(), Server: a.To.String()})
	}
	return a, err
}
