package audit

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict/finding"
)

// blameDNS finds out whether the client's DNS server fails, or the servers that this one asks. It goes no further.
func (in *inquiry) blameDNS(ctx context.Context, out *Investigation) error {
	client := out.Answer.From.Endpoint
	name := out.neededName()
	lookups := LookupsOf(ctx, in.Flows, in.question, client, name)
	servers := lookups.Servers
	if len(servers) == 0 {
		return nil
	}
	cannot := finding.DNSFault{Kind: finding.UpstreamFails, Client: client.Ref.String(), Name: strings.TrimSuffix(name, ".")}
	var upstream, own *Investigation
	var err error
	if server := in.podOfDNS(servers[0]); server != nil && out.Answer.Service == nil {
		upstream, err = in.failingDNS(ctx, asWorkload(server.Ref.String()), LookupsOf(ctx, in.Flows, in.question, server, name).Servers)
	}
	if err == nil && !out.Answer.Refused() {
		own, err = in.failingDNS(ctx, out.client(), servers)
	}
	blocked := func(d *Diagnosis) {
		if upstream != nil && d != nil {
			d.addObstacle(cannot, cmp.Or(upstream.Diagnosis, upstream.Behind, new(Diagnosis)))
		}
	}
	if upstream != nil {
		cannot.Because = finding.Of(upstream.fault(finding.Upstream))
	}
	switch {
	case err != nil:
	case out.Answer.Refused():
		blocked(out.Diagnosis)
	case own != nil && (upstream == nil || own.Answer.Refused()): // a denied query never gets to the upstream
		asked := own.fault(finding.LookupFails)
		asked.Name = cannot.Name
		out.adopt(own, DNS, asked)
		blocked(out.Behind)
	case upstream != nil:
		out.adopt(upstream, DNS, cannot)
	case lookups.Error != "":
		out.Evidence.Fail(DNS, 0, finding.LookupError{Client: cannot.Client, Name: cannot.Name, Code: lookups.Error})
		out.Diagnosis = nil
	}
	return err
}

// addObstacle adds the diagnosis of a second connection, which the first one needs.
func (d *Diagnosis) addObstacle(problem finding.Finding, other *Diagnosis) {
	d.Allow = nil // it does not allow the second one
	undone := slices.Concat(d.Causes, d.AlsoUndone)
	remains := func(cause Event) bool {
		return !slices.ContainsFunc(undone, func(e Event) bool { return e.Revision == cause.Revision })
	}
	if len(other.Causes) > 0 && !slices.ContainsFunc(other.Causes, remains) {
		return
	}
	d.withholdCommands()
	other.withholdCommands()
	d.add(finding.Obstacle{Because: append(finding.Of(problem), other.Findings...)})
}

// podOfDNS returns the endpoint of a DNS server, or a successor; nil if it is outside the cluster.
func (in *inquiry) podOfDNS(s DNSServer) *fsm.Endpoint {
	view := in.question.View
	if e, ok := view.Endpoint(fsm.ParseEndpointRef(s.Pod)); ok {
		return e
	}
	for _, x := range view.ServicesWithAddress(s.Addr.Addr()) {
		for _, b := range view.BackendsOf(x.Ref) {
			if e, ok := view.EndpointAt(b.Addr); ok {
				return e
			}
		}
	}
	if pods := asWorkload(s.Pod).Pods(view); s.Pod != "" && len(pods) > 0 {
		return pods[0]
	}
	return nil
}

// failingDNS investigates the last server that a client has asked, if the log denies all its servers, or they all fail.
func (in *inquiry) failingDNS(ctx context.Context, client peerref.Name, servers []DNSServer) (*Investigation, error) {
	failed := map[peerref.Name]bool{} // a failure at a service is newer than the answers of its backends
	works := func(s DNSServer) bool {
		to, port := in.dialledFor(ctx, s)
		if s.Fails || failed[to] {
			failed[to] = true
			return false
		}
		answer, err := in.Whole.Answer(ctx, Query{Port: port}.Between(peerref.Pair{From: client, To: to}), in.question.Answer.Revision)
		return err != nil || (answer.Allowed() && in.isCurrent(s))
	}
	if len(servers) == 0 || slices.ContainsFunc(servers, works) {
		return nil, ctx.Err()
	}
	to, port := in.dialledFor(ctx, servers[0])
	found, err := in.ask(ctx, client, to, port)
	if found == nil || (!found.Answer.Refused() && found.Evidence.FailedNS <= in.report.Worked.LastNS) {
		return nil, err
	}
	return found, nil
}

// dialledFor returns what the client dials to reach a DNS server: its service, an address that this has lost, or the server.
func (in *inquiry) dialledFor(ctx context.Context, s DNSServer) (peerref.Name, Port) {
	now := in.question.View
	x := s.ServiceIn(now)
	podAnswered := s.Pod != "" && s.Answered != 0
	if podAnswered && (x == nil || x.Revision > s.Answered) {
		x = cmp.Or(in.earlierService(ctx, s, s.Answered), x)
	}
	if s.Pod != "" && s.Answered > eventLag && x == nil {
		x = in.earlierService(ctx, s, s.Answered-eventLag)
	}
	if dialled := now.ServicesWithAddress(s.Addr.Addr()); x == nil && len(dialled) > 0 { // no node has translated the address
		x = dialled[0]
	}
	if x == nil {
		return peerref.OfAddress(s.Addr.Addr()), Port{Protocol: s.Protocol, Number: s.Addr.Port()}
	}
	port := Port{Protocol: s.Protocol, Number: 53}
	current, exists := now.Service(x.Ref)
	for _, addr := range x.ClusterIPs {
		if addr.Is4() == s.Addr.Addr().Is4() && (!exists || !slices.Contains(current.ClusterIPs, addr)) {
			return peerref.OfAddress(addr), port
		}
	}
	return peerref.OfService(x.Ref), port
}

// earlierService returns the service of a DNS server at a revision; nil if it had none, or the log has lost that state.
func (in *inquiry) earlierService(ctx context.Context, s DNSServer, at log.Revision) *fsm.Service {
	view, err := in.Whole.Past.View(ctx, min(at, in.question.View.Revision()))
	if err != nil {
		return nil
	}
	return s.ServiceIn(view)
}

// isCurrent is false for a DNS server that was a pod or a port of one, and is none now.
func (in *inquiry) isCurrent(s DNSServer) bool {
	view := in.question.View
	if _, lives := view.Endpoint(fsm.ParseEndpointRef(s.Pod)); s.Pod != "" && !lives {
		return false
	}
	for range view.BackendsAt(s.Addr.Addr()) {
		return s.Pod == "" || len(view.ServicesAt(s.Addr.Addr(), s.Addr.Port(), s.Protocol)) > 0
	}
	return true
}
