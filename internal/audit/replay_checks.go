package audit

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// healthCheck is the connection by which a node asks a backend of a service. The flow record does not have it.
type healthCheck struct {
	service       *fsm.Service
	node, backend flowEnd
	port          uint16
}

// healthChecks returns the checks that a node makes.
func healthChecks(view fsm.View, node string) (all []healthCheck) {
	n, ok := view.Node(node)
	if !ok || n.Left {
		return nil
	}
	own := slices.Concat(n.Addresses, n.LocalAddresses)
	for x := range view.Services() {
		if x.Set.HealthCheck == nil {
			continue
		}
		for l, b := range view.BackendsOf(x.Ref) {
			i := slices.IndexFunc(own, func(a netip.Addr) bool { return a.Is6() == b.Addr.Is6() })
			port := x.CheckPort(l, b)
			if port == 0 || i < 0 || view.Checker(b) != node {
				continue
			}
			c := healthCheck{x, flowEnd{addr: own[i]}, flowEnd{addr: b.Addr}, port}
			e, ok := view.Endpoint(fsm.EndpointRef{Namespace: x.Ref.Namespace, Name: b.Name}) // its address may be private
			if !ok || addressLike(e, b.Addr) != b.Addr {
				e, ok = view.EndpointAt(b.Addr)
			}
			if ok {
				c.backend.name = e.Ref.String()
			}
			all = append(all, c)
		}
	}
	return all
}

// request returns the request that package health sends; nil if it only connects.
func (c *healthCheck) request() *policy.HTTPRequest {
	check := c.service.Set.HealthCheck
	if check.HttpPath == "" {
		return nil
	}
	header := func(name string) []string {
		return map[string][]string{
			"user-agent": {"varve-health-check"}, "connection": {"close"}, "accept-encoding": {"gzip"},
		}[strings.ToLower(name)]
	}
	host := cmp.Or(check.HttpHost, netip.AddrPortFrom(c.backend.addr, c.port).String())
	return &policy.HTTPRequest{Method: "GET", Path: check.HttpPath, Host: host, Header: header}
}

// judgeChecks adds a group for the health checks that only the real policies allow. They count as flows without events.
func (r *replayRun) judgeChecks(all []healthCheck, nowNS int64) error {
	for _, c := range all {
		q := verdict.Question{Protocol: policy.ProtoTCP, Port: c.port, Request: c.request()}
		supposed := q
		was, ok, err := r.real.ask(&q, c.node, c.backend)
		if err != nil {
			return err
		}
		is, _, err := r.supposed.ask(&supposed, c.node, c.backend)
		if err != nil {
			return err
		}
		if q.To.Endpoint != nil && q.To.Endpoint.Node == r.node { // the node's own rules do not apply to these checks
			was[policy.Egress], is[policy.Egress] = nil, nil
		}
		if !ok || was.outcome() == Denied || is.outcome() == Allowed {
			continue
		}
		f := flowCount{firstNS: nowNS, lastNS: nowNS}
		f.src, f.dst, f.request = r.parties.of(c.node), r.parties.of(c.backend), r.requests.of(flows.Request{})
		f.protocol, f.port = q.Protocol, q.Port
		reason := fmt.Sprintf("%sthe health check of service %s fails: %s", ifAppliedNow, c.service.Ref, is.reason())
		key := groupKey{from: "node " + r.node, to: r.real.workload(q.To), reason: reason, service: c.service.Ref.String()}
		r.addToGroup(key, &f, &flowResult{was: Allowed, is: Denied, by: is})
	}
	return nil
}
