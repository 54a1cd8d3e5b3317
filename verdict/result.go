package verdict

import (
	"fmt"
	"slices"
	"strings"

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
	// ResultSomeMembers: it passes for some members of a reserved identity, and not for others. Only [ReachAll] gives that.
	ResultSomeMembers Result = "some-members"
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
	return !slices.Contains([]Result{"", ResultAllowed, ResultAudited, ResultSomeRequests, ResultSomeMembers}, r)
}

// Evidence is a row of the state on which an answer depends.
type Evidence struct {
	Revision log.Revision // of the event that last changed the row
	Text     string       // what the row has to do with the answer
}

// conclude sets the result, and the findings that explain it.
func (a *Answer) conclude(r Result, why ...finding.Finding) *Answer {
	a.Result, a.Conclusion = r, why
	return a
}

// narrow gives an answer another result. A finding says why, before those of the earlier result.
func (a *Answer) narrow(r Result, why finding.Finding, earlier *Answer) *Answer {
	return a.conclude(r, append(finding.Of(why), earlier.Conclusion...)...)
}

// add continues the conclusion.
func (a *Answer) add(more ...finding.Finding) {
	a.conclude(a.Result, slices.Concat(a.Conclusion, more)...)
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

// assume adds to the assumptions.
func (a *Answer) assume(more ...finding.Finding) {
	a.Assumptions = slices.Concat(a.Assumptions, more)
}

// assumeHost says which host a request without one has got, if a rule looks at it.
func (a *Answer) assumeHost(host string) {
	looks := func(s Side) bool {
		return s.Requests != nil && slices.ContainsFunc(s.Requests.HTTP, func(r policy.HTTPRule) bool { return r.Host != "" })
	}
	switch {
	case !looks(a.Egress) && !looks(a.Ingress):
	case host != "":
		a.assume(finding.HostHeader{Name: host})
	case !a.Allowed():
		a.assume(finding.NoHostHeader)
	}
}

// allowed is the conclusion of most answers, so they share it.
var allowed = finding.Of(finding.Allowed)

// concludePolicy sets the result that follows from the two sides.
func (a *Answer) concludePolicy() *Answer {
	a.conclude(ResultAllowed, allowed...)
	for _, d := range []struct {
		name    policy.Direction
		subject Party
		*Side
	}{{policy.Egress, a.From, &a.Egress}, {policy.Ingress, a.To, &a.Ingress}} {
		direction, subject := d.name.String(), d.subject.String()
		refusal := func(kind finding.Kind[finding.Refusal], wanted fmt.Stringer) finding.Refusal {
			rules := finding.Strings(d.Rules...)
			return finding.Refusal{Kind: kind, Direction: direction, Subject: subject, Denying: rules, Wanted: finding.Strings(wanted)}
		}
		switch {
		case !d.Allowed && d.Reason == ByRequest:
			return a.conclude(ResultRequestRefused, refusal(finding.RequestRefused, d.Requests))
		case !d.Allowed && d.Reason == ByDNSName:
			return a.conclude(ResultDNSRefused, refusal(finding.QueryRefused, d.Names))
		case !d.Allowed && d.Reason.closesProtocol():
			port := portText(a.Port, a.Protocol)
			return a.conclude(ResultProtocol, finding.ProtocolDrops{Direction: direction, Subject: subject, Port: port, Reason: string(d.Reason)})
		case !d.Allowed:
			return a.conclude(ResultPolicy, d.Denial(finding.Denied, d.name, d.subject))
		case d.Audited && a.Result != ResultSomeRequests:
			a.conclude(ResultAudited, d.Denial(finding.Audited, d.name, d.subject))
		case d.Requests != nil && d.RequestAnswer == nil && !d.Audited:
			rules, requests := finding.Strings(d.Rules...), finding.Strings(d.Requests)
			a.conclude(ResultSomeRequests, finding.SomeRequests{Direction: direction, Subject: subject, Allowing: rules, Wanted: requests})
		case d.Reason == Elsewhere:
			a.assume(finding.OtherCluster{Name: d.subject.Endpoint.Cluster()})
		}
	}
	return a
}

// Denial says what denies one direction, or would without audit mode.
func (s *Side) Denial(kind finding.Kind[finding.Denial], d policy.Direction, subject Party) finding.Denial {
	return finding.Denial{Kind: kind, Direction: d.String(), Subject: subject.String(), Because: finding.Of(s.ground())}
}

func (s *Side) ground() finding.Ground {
	if s.Reason == ByRule {
		return finding.Ground{Kind: finding.ByRule, Denying: finding.Strings(s.Rules...)}
	}
	var names []string
	for _, i := range s.Isolated {
		names = append(names, i.Policy.String())
	}
	if len(names) == 0 {
		return finding.Ground{Kind: finding.ByOtherwise, Reason: string(s.Reason)}
	}
	if s.Reason == ProtocolClosed {
		return finding.Ground{Kind: finding.ByProtocol, Denying: names}
	}
	return finding.Ground{Kind: finding.ByIsolation, Denying: names}
}

// portText returns a port as people write it: "80/TCP".
func portText(port uint16, protocol uint8) string {
	if policy.IsPortless(protocol) {
		return strings.ToUpper(policy.PortlessText(protocol))
	}
	return fmt.Sprintf("%d/%s", port, policy.ProtocolName(protocol))
}
