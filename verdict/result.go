package verdict

import (
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/api/findingpb"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// Result says what happens to a connection. The words are part of the API, and never change.
type Result string

// Results with which the connection is allowed.
const (
	// ResultAllowed: nothing that the log knows stops it.
	ResultAllowed Result = "allowed"
	// ResultAudited: policy denies it, but audit mode lets it pass.
	ResultAudited Result = "audited"
	// ResultSomeRequests: the port has HTTP or TLS rules, so only the requests that they allow pass.
	ResultSomeRequests Result = "some-requests"
)

// Results with which the connection is denied.
const (
	// ResultPolicy: a rule or a default deny drops it.
	ResultPolicy Result = "policy"
	// ResultRequestRefused: the HTTP or TLS rules of the port do not allow the request.
	ResultRequestRefused Result = "request-refused"
	// ResultDNSRefused: the client cannot look up the name. DNS rules refuse a query, or it reaches no DNS server.
	ResultDNSRefused Result = "dns-refused"
	// ResultNoDNSRule: a rule allows the name, but the proxy sees no query, so no address ever opens.
	ResultNoDNSRule Result = "no-dns-rule"
	// ResultNotLookedUp: a rule allows the name, but the client has no valid address for it. A query would open one.
	ResultNotLookedUp Result = "not-looked-up"
	// ResultSomeBackends: policy allows some backends of the service, and denies others. Or the same for the
	// addresses of a DNS name.
	ResultSomeBackends Result = "some-backends"
	// ResultIPv4Denied: both ends have both families, and only IPv6 passes.
	ResultIPv4Denied Result = "ipv4-denied"
	// ResultIPv6Denied: both ends have both families, and only IPv4 passes.
	ResultIPv6Denied Result = "ipv6-denied"
	// ResultNoService: the service was deleted, lacks the address, or is an alias of nothing. Or a container dials a node port
	// at its own loopback.
	ResultNoService Result = "no-service"
	// ResultNoEndpoint: the address is in a node's range for containers, and no endpoint has it.
	ResultNoEndpoint Result = "no-endpoint"
	// ResultNoPort: the service does not have the port.
	ResultNoPort Result = "no-port"
	// ResultNoBackend: no backend of the service gets new connections.
	ResultNoBackend Result = "no-backend"
	// ResultNoLocalBackend: a traffic policy is Local, and only other nodes have backends.
	ResultNoLocalBackend Result = "no-local-backend"
	// ResultSourceRange: the client is outside the source ranges of the load balancer.
	ResultSourceRange Result = "source-range"
	// ResultNotAnnounced: the client is outside the cluster, and no node announces the address.
	ResultNotAnnounced Result = "not-announced"
	// ResultNotEncrypted: the nodes of two containers have no keys for each other, and send nothing in clear text.
	ResultNotEncrypted Result = "not-encrypted"
	// ResultProtocol: multicast, or a protocol without ports, cannot pass between the two ends, whatever the policies are.
	ResultProtocol Result = "protocol"
	// ResultLockdown: the policy of an endpoint does not fit into the BPF maps, so its node denies all in that direction.
	// The log does not know that, so only the API of that node has this result.
	ResultLockdown Result = "lockdown"
)

func (r Result) refuses() bool {
	return !slices.Contains([]Result{"", ResultAllowed, ResultAudited, ResultSomeRequests}, r)
}

// Evidence is a row of the state on which an answer depends.
type Evidence struct {
	Revision log.Revision // of the event that last changed the row
	Text     string       // what the row has to do with the answer
}

// conclude sets the result, and the findings that explain it.
func (a *Answer) conclude(r Result, why ...*finding.Finding) *Answer {
	a.Result, a.Conclusion = r, why
	a.Text = finding.Text(why...)
	return a
}

// narrow gives an answer another result. A finding says why, before those of the earlier result.
func (a *Answer) narrow(r Result, why *finding.Finding, earlier *Answer) *Answer {
	return a.conclude(r, append(finding.Of(why), earlier.Conclusion...)...)
}

// add continues the conclusion.
func (a *Answer) add(more ...*finding.Finding) {
	a.conclude(a.Result, slices.Concat(a.Conclusion, more)...)
}

// ofService returns a finding that names only a service.
func ofService(kind string, ref fsm.ServiceRef) *finding.Finding {
	return &finding.Finding{Kind: kind, Service: ref.String()}
}

// ofNode returns a finding that names only a node.
func ofNode(kind, node string) *finding.Finding {
	return &finding.Finding{Kind: kind, Nodes: []string{node}}
}

// ofClient returns a finding about the client of a question, and a DNS name, which may be "".
func ofClient(kind string, q Question, name string) *finding.Finding {
	return &finding.Finding{Kind: kind, Client: q.From.String(), Name: strings.TrimSuffix(name, ".")}
}

// outcome is "allowed" or "denied".
func (a *Answer) outcome() string {
	if a.Allowed() {
		return "allowed"
	}
	return "denied"
}

// cite adds evidence.
func (a *Answer) cite(revision log.Revision, format string, args ...any) {
	a.Evidence = append(a.Evidence, Evidence{revision, fmt.Sprintf(format, args...)})
}

// assume adds to the caveat.
func (a *Answer) assume(more ...*finding.Finding) {
	a.Assumptions = slices.Concat(a.Assumptions, more)
	a.Caveat = finding.Text(a.Assumptions...)
}

// assumeHost says which host a request without one has got, if a rule looks at it.
func (a *Answer) assumeHost(host string) {
	looks := func(s Side) bool {
		return s.Requests != nil && slices.ContainsFunc(s.Requests.HTTP, func(r policy.HTTPRule) bool { return r.Host != "" })
	}
	switch {
	case !looks(a.Egress) && !looks(a.Ingress):
	case host != "":
		a.assume(&finding.Finding{Kind: finding.HostHeader, Name: host})
	case !a.Allowed():
		a.assume(&finding.Finding{Kind: finding.NoHostHeader})
	}
}

// allowed is the conclusion of most answers, so they share it.
var allowed = finding.Of(&finding.Finding{Kind: finding.Allowed})

// concludePolicy sets the result that follows from the two sides.
func (a *Answer) concludePolicy() *Answer {
	a.conclude(ResultAllowed, allowed...)
	for _, d := range []struct {
		name    policy.Direction
		subject Party
		*Side
	}{{policy.Egress, a.From, &a.Egress}, {policy.Ingress, a.To, &a.Ingress}} {
		about := func(kind string) *finding.Finding {
			return &finding.Finding{Kind: kind, Direction: d.name.String(), Subject: d.subject.String()}
		}
		switch {
		case !d.Allowed && d.Reason == ByRequest:
			f := about(finding.RequestRefused)
			f.Denying, f.Wanted = finding.Strings(d.Rules...), finding.Strings(d.Requests)
			return a.conclude(ResultRequestRefused, f)
		case !d.Allowed && d.Reason == ByDNSName:
			f := about(finding.QueryRefused)
			f.Denying, f.Wanted = finding.Strings(d.Rules...), finding.Strings(d.Names)
			return a.conclude(ResultDNSRefused, f)
		case !d.Allowed && d.Reason.closesProtocol():
			f := about(finding.ProtocolDrops)
			f.Port, f.Reason = portText(a.Port, a.Protocol), string(d.Reason)
			return a.conclude(ResultProtocol, f)
		case !d.Allowed:
			f := about(finding.Denied)
			f.Because = finding.Of(d.Denial())
			return a.conclude(ResultPolicy, f)
		case d.Audited && a.Result != ResultSomeRequests:
			f := about(finding.Audited)
			f.Because = finding.Of(d.Denial())
			a.conclude(ResultAudited, f)
		case d.Requests != nil && d.RequestAnswer == nil && !d.Audited:
			f := about(finding.SomeRequests)
			f.Allowing, f.Wanted = finding.Strings(d.Rules...), finding.Strings(d.Requests)
			a.conclude(ResultSomeRequests, f)
		case d.Reason == Elsewhere:
			a.assume(&finding.Finding{Kind: finding.OtherCluster, Name: d.subject.Endpoint.Cluster()})
		}
	}
	return a
}

// Denial says what denies one direction, or would without audit mode.
func (s *Side) Denial() *findingpb.Finding {
	if s.Reason == ByRule {
		return &finding.Finding{Kind: finding.ByRule, Denying: finding.Strings(s.Rules...)}
	}
	var names []string
	for _, i := range s.Isolated {
		names = append(names, i.Policy.String())
	}
	if len(names) == 0 {
		return &finding.Finding{Kind: finding.ByOtherwise, Reason: string(s.Reason)}
	}
	if s.Reason == ProtocolClosed {
		return &finding.Finding{Kind: finding.ByProtocol, Denying: names}
	}
	return &finding.Finding{Kind: finding.ByIsolation, Denying: names}
}

// portText returns a port as people write it: "80/TCP".
func portText(port uint16, protocol uint8) string {
	if policy.IsPortless(protocol) {
		return strings.ToUpper(policy.PortlessText(protocol))
	}
	return fmt.Sprintf("%d/%s", port, policy.ProtocolName(protocol))
}
