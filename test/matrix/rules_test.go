package matrix

import (
	"fmt"
	"net/netip"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// This file has the policy of each rule, and says what the policy means. Most policies allow one thing to the
// peer, and another thing to everybody else. So a node that takes the peer for another one fails twice.

// outcome is what must become of a connection.
type outcome string

const (
	passes     outcome = "passes"
	audited    outcome = "passes in audit mode"
	notAllowed outcome = "policy default deny" // a reason for a drop
	denied     outcome = "policy denied"       // a reason for a drop
	refused    outcome = "is refused by the proxy"
)

// Names in requests, in TLS and in DNS: the peer may use the first.
const (
	mine   = "mine.example"
	theirs = "theirs.example"
)

// attempt is one connection.
type attempt struct {
	port uint16 // of the server
	name string
	want outcome
}

// plan returns the rules of the policy, and the attempts that test them.
func (x *trial) plan() (rules string, _ []attempt) {
	first, second := x.port, x.port+1
	p, side := x.from, "from"
	if x.has(egress) {
		p, side = x.to, "to"
	}
	// rule returns a rule for each peer.
	rule := func(port uint16, more string, peers ...peer) string {
		var list []string
		for _, p := range peers {
			list = append(list, fmt.Sprintf("{%s, %s}", p.selector(side), x.toPorts(x.judgedPort(port), more)))
		}
		return strings.Join(list, ", ")
	}
	section := func(suffix string, rules ...string) string {
		toOwnHostPort := x.has(containerHere) && x.has(hostPort)
		egressOfContainer := x.has(egress) && !x.has(nodeRule)
		if suffix == "" && toOwnHostPort && egressOfContainer {
			// The node judges this client again after its firewall has translated the port (docs/networking/source-identity.md).
			rules = append(rules, fmt.Sprintf("{%s, %s}", x.containerPeer(x.w.server).selector(side), x.toPorts(first, "")))
			rules = append(rules, fmt.Sprintf("{%s, %s}", x.containerPeer(x.w.server).selector(side), x.toPorts(second, "")))
		}
		return fmt.Sprintf("%s%s: [%s]", x.direction(), suffix, strings.Join(rules, ", "))
	}
	allow := section("", rule(first, "", p), rule(second, "", x.others(p)...))
	byPort := func(one, two outcome) []attempt { return []attempt{{first, "", one}, {second, "", two}} }
	byName := func(more string) (string, []attempt) {
		return section("", rule(first, fmt.Sprintf(more, mine), p), rule(first, fmt.Sprintf(more, theirs), x.others(p)...)),
			[]attempt{{first, mine, passes}, {first, theirs, x.unlessOwnHost(refused)}}
	}

	switch {
	case x.has(allowRule):
		return allow, byPort(passes, x.unlessOwnHost(notAllowed))
	case x.has(auditRule):
		return allow, byPort(passes, x.unlessOwnHost(audited))
	case x.has(denyRule):
		everybody := section("", fmt.Sprintf("{%sEntities: [all]}", side))
		return everybody + ", " + section("Deny", rule(first, "", x.others(p)...), rule(second, "", p)), byPort(passes, denied)
	case x.has(cidrRule):
		// A range matches no container and no node (docs/policy/network-policy.md).
		inRange := x.unlessOwnHost(notAllowed)
		if p.entity == entityWorld {
			inRange = passes
		}
		own, next := netip.PrefixFrom(p.addr, p.addr.BitLen()), netip.PrefixFrom(p.addr.Next(), p.addr.BitLen())
		const text = "{%sCIDR: [%q], %s}"
		return section("", fmt.Sprintf(text, side, own, x.toPorts(x.judgedPort(first), "")),
				fmt.Sprintf(text, side, next, x.toPorts(x.judgedPort(second), ""))),
			byPort(inRange, x.unlessOwnHost(notAllowed))
	case x.has(httpRule):
		return byName(", rules: {http: [{method: POST, path: /%s}]}")
	case x.has(tlsRule):
		return byName(", serverNames: [%s]")
	case x.has(dnsRule):
		// The server answers DNS questions with the address outside. The other ports are there.
		const text = "{toFQDNs: [{matchName: %s}], %s}"
		return section("", rule(first, fmt.Sprintf(", rules: {dns: [{matchName: %s}]}", mine), p),
				fmt.Sprintf(text, mine, x.toPorts(second, "")), fmt.Sprintf(text, theirs, x.toPorts(second+1, ""))),
			[]attempt{{first, theirs, refused}, {first, mine, passes}, {second, "", passes}, {second + 1, "", notAllowed}}
	case x.has(nodeRule) && x.nodeJudges():
		return allow, byPort(passes, notAllowed)
	case x.has(nodeRule):
		return section("", "{}"), byPort(passes, passes)[:1]
	}
	return "", byPort(passes, passes)[:1]
}

// unlessOwnHost returns o, unless the client is the server's own node. That needs no rule.
func (x *trial) unlessOwnHost(o outcome) outcome {
	if x.has(ingress) && x.from.entity == entityHost {
		return passes
	}
	return o
}

// nodeJudges reports whether a policy for the judging node applies to the connection. It does not apply to what
// the node forwards (docs/policy/host-firewall.md).
func (x *trial) nodeJudges() bool {
	own, other := x.to, x.from
	if x.has(egress) {
		own, other = other, own
	}
	return own.entity == entityHost && other.entity != entityHost
}

func (x *trial) toPorts(port uint16, more string) string {
	return fmt.Sprintf(`toPorts: [{ports: [{port: "%d", protocol: %s}]%s}]`, port, strings.ToUpper(string(x.protocol())), more)
}

// applyPolicy puts a policy with these rules in force, until the trial ends.
func (x *trial) applyPolicy(rules string) {
	kind, subject, annotations := "CiliumNetworkPolicy", "endpointSelector: {matchLabels: {app: server}}", ""
	switch {
	case x.has(nodeRule):
		kind, subject = "CiliumClusterwideNetworkPolicy", fmt.Sprintf("nodeSelector: {matchLabels: {name: %s}}", x.judge.Name)
	case x.has(egress):
		subject = fmt.Sprintf("endpointSelector: {matchLabels: {app: %s}}", x.w.clients[x.judge].name)
	}
	if x.has(auditRule) {
		annotations = "policy.varve.net/audit-mode: Enabled"
	}
	manifest := fmt.Sprintf("{apiVersion: cilium.io/v2, kind: %s, metadata: {name: trial, annotations: {%s}}, spec: {%s, %s}}",
		kind, annotations, subject, rules)
	x.applyManifest(x.judge, manifest)
}

// applyManifest puts a policy in force in the cluster of a node, until the trial ends.
func (x *trial) applyManifest(at *node, manifest string) {
	ctx := x.limit(startLimit)
	applied, err := at.Client.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: manifest}))
	x.Must(err)
	x.Cleanup(func() {
		_, err := at.Client.Policies.Delete(x.w.Context(), connect.NewRequest(&varvev1.DeletePolicyRequest{Ref: applied.Msg.Policies[0].Ref}))
		x.Must(err, x.w.settle(x.w.Context(), at))
	})
	x.Must(x.w.settle(ctx, at))
}
