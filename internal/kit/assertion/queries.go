package assertion

import (
	"errors"
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// Queries returns the queries whose rows violate an assertion. What the words mean depends on no state. The error begins
// with the field.
func Queries(set *eventpb.AssertionSet) ([]timeline.Query, error) {
	q, err := queryOfServers(set)
	if err != nil {
		return nil, err
	}
	var clients []timeline.End
	for i, words := range set.From {
		end, err := timeline.ParseEndIn(fsm.View{}, set.Ref.GetNamespace(), words)
		if err == nil {
			err = checkClient(set.Expect, end, q.To)
		}
		if err != nil {
			return nil, fmt.Errorf("from[%d]: %w", i, err)
		}
		clients = append(clients, end)
	}
	if set.Expect == eventpb.AssertionSet_ONLY {
		// The kubelet's probes come from a pod's own node, so nearly every assertion would have to list it.
		q.From, q.WithoutOwnNode = timeline.AnybodyExcept(clients...), true
		return []timeline.Query{q}, nil
	}
	all := make([]timeline.Query, len(clients))
	for i, end := range clients {
		all[i] = q
		all[i].From, all[i].Closed = end, set.Expect == eventpb.AssertionSet_ALWAYS
	}
	return all, nil
}

func queryOfServers(set *eventpb.AssertionSet) (q timeline.Query, err error) {
	var ports verdict.Openings
	for i, text := range set.Ports {
		port, err := timeline.ParsePort(text)
		if err != nil {
			return q, fmt.Errorf("ports[%d]: %w", i, err)
		}
		ports = verdict.Union(ports, port)
	}
	q.To, err = timeline.ParseEndIn(fsm.View{}, set.Ref.GetNamespace(), set.To)
	if err != nil {
		return q, fmt.Errorf("to: %w", err)
	}
	return q.WithPorts(ports), nil
}

func checkClient(expect eventpb.AssertionSet_Expect, client, server timeline.End) error {
	switch {
	case client.Kind == timeline.OfName:
		return errors.New("a connection cannot come from a DNS name; give a CIDR, or NAMESPACE/NAME for a workload")
	case expect == eventpb.AssertionSet_ALWAYS && !client.OnlyPods():
		return errors.New("the clients of always must be pods; give a workload, a namespace, a selector or a Service")
	case expect == eventpb.AssertionSet_NEVER && !client.MayHavePods() && !server.MayHavePods():
		return errors.New("only the connections of pods are checked; make one end a workload, a namespace or a selector")
	}
	return nil
}

// condition returns what must hold for a link to be a violation; "" if it certainly is one. The log does not know all
// addresses of a DNS name.
func condition(q timeline.Query, l timeline.Link) string {
	name, cidr := q.To.String(), l.To.Name
	switch {
	case q.To.Kind == timeline.OfName && l.To.Kind == timeline.CIDR:
	case q.To.Kind == timeline.OfCIDR && l.To.Kind == timeline.DNSName:
		name, cidr = cidr, name
	default:
		return ""
	}
	return fmt.Sprintf("%s violates it if %s has an address in %s", l.From.Name, name, cidr)
}

// Describe returns such words as "shop/web can reach shop/db at 5432/TCP".
func Describe(set *eventpb.AssertionSet, r *timeline.Row) string {
	verb := "can"
	if set.Expect == eventpb.AssertionSet_ALWAYS {
		verb = "cannot"
	}
	text := fmt.Sprintf("%s %s reach %s at %s", r.From.Name, verb, r.To.Name, timeline.PortsText(r.Ports))
	if r.Via.Kind != timeline.Direct && r.Via.Kind != timeline.Route {
		text += fmt.Sprintf(" by %s %d", strings.ReplaceAll(string(r.Via.Kind), "-", " "), r.Via.Port)
	}
	return text
}
