package finding

import "cmp"

// Allowed says that policy allows a connection.
var Allowed = remark("allowed", Verdict, always, "Policy allows it.")

// AllowedBy names the rule that allows one direction.
type AllowedBy struct {
	Direction string
	Rule      string `api:"Allowing"`
}

func (f AllowedBy) say(Clock) statement {
	return Rule.says("allowed-by", "The %s rule %s allows it.", f.Direction, f.Rule)
}

// Denial says that the policy of one end denies a connection, or would without audit mode.
type Denial struct {
	Kind               Kind[Denial]
	Direction, Subject string
	Because            []Finding
}

// Kinds of Denial.
var (
	Denied     = variant[Denial]("denied")
	AlsoDenied = variant[Denial]("also-denied")
	Audited    = variant[Denial]("audited")
)

func (f Denial) say(c Clock) statement {
	why := c.join(f.Because, " ")
	switch f.Kind {
	case AlsoDenied:
		return Rule.says(f.Kind, "The %s policy of %s denies it too%s.", f.Direction, f.Subject, maybe(": %s", why))
	case Audited:
		return Verdict.says(f.Kind, "The %s policy of %s would deny it%s, but audit mode lets it pass.",
			f.Direction, f.Subject, maybe(" (%s)", why))
	}
	return Verdict.says(f.Kind, "The %s policy of %s denies it%s.", f.Direction, f.Subject, maybe(": %s", why))
}

// Ground is the reason of a [Denial]: its rules or policies, or else a phrase.
type Ground struct {
	Kind    Kind[Ground]
	Denying []string
	Reason  string
}

// Kinds of Ground.
var (
	ByRule      = variant[Ground]("by-rule")
	ByIsolation = variant[Ground]("by-isolation")
	ByProtocol  = variant[Ground]("by-protocol")
	ByOtherwise = variant[Ground]("by-otherwise")
)

func (f Ground) say(Clock) statement {
	switch f.Kind {
	case ByRule:
		return fragment.says(f.Kind, "rule %s", list(f.Denying))
	case ByIsolation:
		return fragment.says(f.Kind, "it is isolated by %s, and no rule allows the connection", list(f.Denying))
	case ByProtocol:
		return fragment.says(f.Kind, "it is selected by %s, and no rule can allow a protocol without ports", list(f.Denying))
	}
	return fragment.says(f.Kind, "%s", f.Reason)
}

// ProtocolDrops says that no policy can let a protocol pass.
type ProtocolDrops struct{ Direction, Subject, Port, Reason string }

func (f ProtocolDrops) say(Clock) statement {
	return Verdict.says("protocol-drops", "The %s of %s drops %s: %s.", f.Direction, f.Subject, f.Port, f.Reason)
}

// Refusal says that the rules of an open port refuse a request or a DNS query.
type Refusal struct {
	Kind               Kind[Refusal]
	Direction, Subject string
	Denying, Wanted    []string
}

// Kinds of Refusal.
var (
	RequestRefused = variant[Refusal]("request-refused")
	QueryRefused   = variant[Refusal]("query-refused")
)

func (f Refusal) say(Clock) statement {
	rules := cmp.Or(list(f.Denying), "a rule")
	if f.Kind == QueryRefused {
		return Verdict.says(f.Kind, "The %s policy of %s refuses the DNS query: %s allows only %s.",
			f.Direction, f.Subject, rules, cmp.Or(list(f.Wanted), "other names"))
	}
	return Verdict.says(f.Kind, "The %s policy of %s refuses the request: %s opens the port only for %s.",
		f.Direction, f.Subject, rules, cmp.Or(list(f.Wanted), "other requests"))
}

// SomeRequests says that a port has HTTP or TLS rules.
type SomeRequests struct {
	Direction, Subject string
	Allowing, Wanted   []string
}

func (f SomeRequests) say(Clock) statement {
	return Verdict.says("some-requests", "The %s policy of %s has HTTP or TLS rules on this port: %s opens it only for %s.",
		f.Direction, f.Subject, cmp.Or(list(f.Allowing), "a rule"), cmp.Or(list(f.Wanted), "some requests"))
}

// Lockdown says that a policy does not fit into the BPF maps.
type Lockdown struct{ Direction, Subject, Node string }

func (f Lockdown) say(Clock) statement {
	return Verdict.says("lockdown", "The %s policy of %s does not fit into the BPF maps of node %s, which denies all its %[1]s.",
		f.Direction, f.Subject, f.Node)
}

// Enforcement says that the enforcement mode of a node decides.
type Enforcement struct {
	Kind    Kind[Enforcement]
	Subject string
	Setting string `api:"Reason"`
}

// Kinds of Enforcement.
var (
	AlwaysEnforced = variant[Enforcement]("always-enforced")
	NeverEnforced  = variant[Enforcement]("never-enforced")
)

func (f Enforcement) say(Clock) statement {
	if f.Kind == NeverEnforced {
		return Caveat.says(f.Kind, "No policy is enforced for %s, because its node has %s.", f.Subject, f.Setting)
	}
	return Caveat.says(f.Kind, "%s is isolated, because its node has %s, and no rule allows the other end.", f.Subject, f.Setting)
}

// Mark says what some lines of a policy do.
type Mark struct {
	Kind    Kind[Mark]
	Subject string
}

// Kinds of Mark.
var (
	MarkAdmits   = variant[Mark]("mark-admits")
	MarkDenies   = variant[Mark]("mark-denies")
	MarkPasses   = variant[Mark]("mark-passes")
	MarkIsolates = variant[Mark]("mark-isolates")
	MarkSelects  = variant[Mark]("mark-selects")
)

func (f Mark) say(Clock) statement {
	switch f.Kind {
	case MarkAdmits:
		return fragment.says(f.Kind, "This admits %s.", cmp.Or(f.Subject, "the other end"))
	case MarkDenies:
		return fragment.says(f.Kind, "This denies %s.", cmp.Or(f.Subject, "the connection, or does not allow it"))
	case MarkPasses:
		return fragment.says(f.Kind, "This leaves %s to the next tier.", f.Subject)
	case MarkIsolates:
		return fragment.says(f.Kind, "This isolates %s, and no rule allows the other end.", f.Subject)
	}
	return fragment.says(f.Kind, "This selects %s, and no rule can allow a protocol without ports.", f.Subject)
}

// Result stands for a verdict that the reader may not see.
type Result struct {
	Result string `api:"Reason"` // a verdict.Result
}

func (f Result) say(Clock) statement { return Verdict.says("result", "%s", resultTexts[f.Result]) }

// resultTexts have a sentence without names for each verdict.Result.
var resultTexts = map[string]string{
	"allowed":          "Policy allows it.",
	"audited":          "Policy would deny it, but audit mode lets it pass.",
	"some-requests":    "The port has HTTP or TLS rules, so only some requests pass.",
	"some-members":     "Policy allows it for some members of the set.",
	"policy":           "Policy denies it.",
	"request-refused":  "HTTP or TLS rules refuse the request.",
	"dns-refused":      "Policy refuses the client's DNS query.",
	"no-dns-rule":      "A rule allows the name, but the client has no DNS rule, so varve never sees its addresses.",
	"not-looked-up":    "A rule allows the name, but the client knows no valid address of it. Its next DNS query opens the addresses.",
	"some-backends":    "Policy denies some of the backends or addresses, so some connections fail.",
	"ipv4-denied":      "Only IPv4 is denied.",
	"ipv6-denied":      "Only IPv6 is denied.",
	"no-service":       "No service has this name or address for the client.",
	"no-endpoint":      "No pod has the address.",
	"no-port":          "The service does not have this port.",
	"no-backend":       "The service has no ready backend.",
	"no-local-backend": "The service has the traffic policy Local, and no backend on that node.",
	"source-range":     "The source ranges of the service do not admit the client.",
	"not-announced":    "No node announces the address.",
	"not-encrypted":    "Policy allows it, but the two nodes cannot encrypt, and send nothing in clear text.",
	"protocol":         "This protocol cannot pass between the two ends.",
	"lockdown":         "The policy of one end does not fit into the BPF maps, so its node denies all.",
}

var _ = register(AllowedBy{}, ProtocolDrops{}, SomeRequests{}, Lockdown{}, Result{})
