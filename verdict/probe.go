package verdict

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// Probe is the connection with which a node checks the health of a backend.
type Probe struct {
	Service  fsm.ServiceRef
	Backend  netip.Addr
	Node     string
	Revision log.Revision // of the last change of the backend
}

// Question returns the question about the probe in a View; false if the backend has no health check there. The error is
// ErrParty if the node or the backend does not exist.
func (p Probe) Question(view fsm.View) (Question, bool, error) {
	x, exists := view.Service(p.Service)
	node, known := view.Node(p.Node)
	for l, b := range view.BackendsOf(p.Service) {
		if !exists || !known || b.Addr != p.Backend {
			continue
		}
		to := resolver{view: view}.backendParty(b, client{node: node})
		q := Question{From: Party{Node: node}, To: to, Protocol: policy.ProtoTCP, Port: x.CheckPort(l, b)}
		if check := x.Set.HealthCheck; check.GetHttpPath() != "" {
			host := cmp.Or(check.HttpHost, netip.AddrPortFrom(b.Addr, q.Port).String())
			q.Request = &policy.HTTPRequest{Method: "GET", Path: check.HttpPath, Host: host, Header: func(string) []string { return nil }}
		}
		return q, q.Port != 0, nil
	}
	return Question{}, false, fmt.Errorf("health check of %s by node %s: %w", p.Backend, p.Node, ErrParty)
}

// probe adds a failed health check to an answer, if policy denies its probes. Then it returns findings that say so.
func (r resolver) probe(a *Answer, p Probe) ([]finding.Finding, error) {
	q, checked, err := p.Question(r.view)
	var got *Answer
	if checked {
		got, err = r.policy(q)
	}
	switch {
	case errors.Is(err, ErrParty), errors.Is(err, ErrFamily):
		return nil, nil
	case err != nil || !checked || got.Allowed():
		return nil, err
	}
	a.Service.Blocked = append(a.Service.Blocked, p)
	s := &got.Egress
	if s.Allowed {
		s = &got.Ingress
	}
	for _, rule := range s.Rules {
		a.cite(rule.Revision, "rule %s stops the health check of %s", rule, p.Backend)
	}
	for _, i := range s.Isolated {
		a.cite(i.Revision, "policy %s stops the health check of %s", i.Policy, p.Backend)
	}
	denied := finding.ProbesDenied{Node: p.Node, Port: fmt.Sprint(q.Port)}
	return append(finding.Of(denied), got.Conclusion...), nil
}
