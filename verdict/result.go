package verdict

import (
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/model/portless"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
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
	// ResultNoService: the service was deleted, lacks the address, or is an alias of nothing. Or a container dials a node port at its own loopback.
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
	return r != "" && r != ResultAllowed && r != ResultAudited && r != ResultSomeRequests
}

// Evidence is a row of the state on which an answer depends.
type Evidence struct {
	Revision log.Revision // of the event that last changed the row
	Text     string       // what the row has to do with the answer
}

// conclude sets the result and its text.
func (a *Answer) conclude(r Result, format string, args ...any) *Answer {
	a.Result, a.Text = r, fmt.Sprintf(format, args...)
	return a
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

// assume adds a sentence to the caveat.
func (a *Answer) assume(format string, args ...any) {
	a.Caveat = strings.TrimSpace(a.Caveat + " " + fmt.Sprintf(format, args...))
}

// assumeHost says which host a request without one has got, if a rule looks at it.
func (a *Answer) assumeHost(host string) {
	looks := func(s Side) bool {
		return s.Requests != nil && slices.ContainsFunc(s.Requests.HTTP, func(r policy.HTTPRule) bool { return r.Host != "" })
	}
	switch {
	case !looks(a.Egress) && !looks(a.Ingress):
	case host != "":
		a.assume("The request is taken to have the host %s, which the client dials; --host gives another.", host)
	case !a.Allowed():
		a.assume("A rule looks at the host, and this request has none. Give --host, or ask about the name that the client dials.")
	}
}

// concludePolicy sets the result that follows from the two sides.
func (a *Answer) concludePolicy() *Answer {
	a.conclude(ResultAllowed, "Policy allows it.")
	for _, d := range []struct {
		name    policy.Direction
		subject Party
		*Side
	}{{policy.Egress, a.From, &a.Egress}, {policy.Ingress, a.To, &a.Ingress}} {
		whose := fmt.Sprintf("The %s policy of %s", d.name, d.subject)
		switch {
		case !d.Allowed && d.Reason == ByRequest:
			return a.conclude(ResultRequestRefused, "%s refuses the request: %s opens the port only for %s.", whose, ruleNames(d.Rules), d.Requests)
		case !d.Allowed && d.Reason == ByDNSName:
			return a.conclude(ResultDNSRefused, "%s refuses the DNS query: %s allows only %s.", whose, ruleNames(d.Rules), d.Names)
		case !d.Allowed && d.Reason.closesProtocol():
			return a.conclude(ResultProtocol, "The %s of %s drops %s: %s.", d.name, d.subject, portText(a.Port, a.Protocol), d.Reason)
		case !d.Allowed:
			return a.conclude(ResultPolicy, "%s denies it: %s.", whose, d.denial())
		case d.Audited && a.Result != ResultSomeRequests:
			a.conclude(ResultAudited, "%s would deny it (%s), but audit mode lets it pass.", whose, d.denial())
		case d.Requests != nil && d.RequestAnswer == nil && !d.Audited:
			a.conclude(ResultSomeRequests, "%s has HTTP or TLS rules on this port: %s opens it only for %s.", whose, ruleNames(d.Rules), d.Requests)
		case d.Reason == Elsewhere:
			a.assume("The policies of cluster %s are not in this log.", d.subject.Endpoint.Cluster())
		}
	}
	return a
}

// denial says in a few words what denies one direction.
func (s *Side) denial() string {
	if s.Reason == ByRule {
		return "rule " + ruleNames(s.Rules)
	}
	var names []string
	for _, i := range s.Isolated {
		names = append(names, i.Policy.String())
	}
	if len(names) == 0 {
		return string(s.Reason)
	}
	if s.Reason == ProtocolClosed {
		return "it is selected by " + strings.Join(names, ", ") + ", and no rule can allow a protocol without ports"
	}
	return "it is isolated by " + strings.Join(names, ", ") + ", and no rule allows the connection"
}

func ruleNames(rules []Rule) string {
	var names []string
	for _, r := range rules {
		names = append(names, r.String())
	}
	return strings.Join(names, ", ")
}

// portText returns a port as people write it: "80/TCP".
func portText(port uint16, protocol uint8) string {
	if portless.Is(protocol) {
		return strings.ToUpper(portless.Text(protocol))
	}
	return fmt.Sprintf("%d/%s", port, policy.ProtocolName(protocol))
}
