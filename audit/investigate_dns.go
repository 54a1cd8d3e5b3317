package audit

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/evidence"
)

// blameDNS finds out whether the client's DNS server fails, or the servers that this one asks. It goes no further.
func (in *inquiry) blameDNS(ctx context.Context, out *Investigation) error {
	client := out.Answer.From.Endpoint
	lookups := evidence.LookupsOf(ctx, in.Flows, in.question, client)
	servers := lookups.Servers
	if len(servers) == 0 {
		return nil
	}
	name := strings.TrimSuffix(out.Answer.Name.Asked, ".")
	server := in.podOfDNS(servers[0])
	if server != nil && out.Answer.Service == nil {
		upstream, err := in.failingDNS(ctx, asWorkload(server.Ref.String()), evidence.LookupsOf(ctx, in.Flows, in.question, server).Servers)
		if upstream != nil || err != nil {
			out.adopt(upstream, evidence.DNS, fmt.Sprintf("%s cannot look up %s: its DNS server %s does not reach its own upstream", client.Ref, name, server.Ref))
			return err
		}
	}
	own, err := in.failingDNS(ctx, out.client(), servers)
	out.adopt(own, evidence.DNS, fmt.Sprintf("%s may not be able to look up %s: its last DNS query has failed at", client.Ref, name))
	if own == nil && lookups.Error != "" {
		out.Evidence.Finding, out.Evidence.Failing, out.Diagnosis = evidence.DNS, true, nil
		out.Evidence.Problem = fmt.Sprintf("%s cannot look up %s: the DNS server has answered its last query with %s.", client.Ref, name, lookups.Error)
	}
	return err
}

// podOfDNS returns the endpoint of a DNS server, or a successor; nil if it is outside the cluster.
func (in *inquiry) podOfDNS(s evidence.DNSServer) *fsm.Endpoint {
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
	if pods := podsOf(view, asWorkload(s.Pod)); s.Pod != "" && len(pods) > 0 {
		return pods[0]
	}
	return nil
}

// failingDNS investigates the last server that a client has asked, if the log denies all its servers, or they all fail.
func (in *inquiry) failingDNS(ctx context.Context, client string, servers []evidence.DNSServer) (*Investigation, error) {
	target := func(s evidence.DNSServer) (string, Port) {
		if s.Service != (fsm.ServiceRef{}) {
			return "service:" + s.Service.String(), Port{Protocol: s.Protocol, Number: 53}
		}
		return s.Addr.Addr().String(), Port{Protocol: s.Protocol, Number: s.Addr.Port()}
	}
	works := func(s evidence.DNSServer) bool {
		if s.Fails {
			return false
		}
		to, port := target(s)
		answer, err := in.Whole.Answer(ctx, Question{From: client, To: to, Port: port}, in.question.Answer.Revision)
		return err != nil || answer.Allowed() && in.isCurrent(s)
	}
	if len(servers) == 0 || slices.ContainsFunc(servers, works) {
		return nil, ctx.Err()
	}
	to, port := target(servers[0])
	found, err := in.ask(ctx, client, to, port)
	if found == nil || !found.Answer.Refused() && found.Evidence.FailedNS <= in.report.Worked.LastNS {
		return nil, err
	}
	return found, nil
}

// isCurrent is false for a DNS server that was a pod or a port of one, and is none now.
func (in *inquiry) isCurrent(s evidence.DNSServer) bool {
	view := in.question.View
	if _, lives := view.Endpoint(fsm.ParseEndpointRef(s.Pod)); s.Pod != "" && !lives {
		return false
	}
	for range view.BackendsAt(s.Addr.Addr()) {
		return s.Pod == "" || len(view.ServicesAt(s.Addr.Addr(), s.Addr.Port(), s.Protocol)) > 0
	}
	return true
}
