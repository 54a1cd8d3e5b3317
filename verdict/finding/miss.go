package finding

import "cmp"

// Wants says what the nearest rule asks for. The next finding says what is there instead.
type Wants struct {
	Kind      Kind[Wants]
	Direction string
	Policy    string `api:"Denying"`
	Relation  string `api:"Reason"` // "with", "without", "in" or "outside"
	Wanted    []string
}

// Kinds of Wants.
var (
	WantsLabel          = variant[Wants]("wants-label")
	WantsOwnLabel       = variant[Wants]("wants-own-label")
	WantsNamespaceLabel = variant[Wants]("wants-namespace-label")
	WantsNamespace      = variant[Wants]("wants-namespace")
	WantsAddress        = variant[Wants]("wants-address")
	WantsName           = variant[Wants]("wants-name")
	WantsPort           = variant[Wants]("wants-port")
)

func (f Wants) say(Clock) statement {
	policy, wanted := policyName(f.Policy), listWith(f.Wanted, " or ")
	owner, peer := "client", "server"
	if f.Direction == "ingress" {
		owner, peer = peer, owner
	}
	switch f.Kind {
	case WantsOwnLabel:
		return Rule.says(f.Kind, "Policy %s would allow it, but selects a %s %s %s.", policy, owner, f.Relation, wanted)
	case WantsNamespaceLabel:
		return Rule.says(f.Kind, "Policy %s wants a namespace %s %s.", policy, f.Relation, wanted)
	case WantsNamespace:
		return Rule.says(f.Kind, "Policy %s wants a %s %s the namespace %s.", policy, peer, f.Relation, wanted)
	case WantsName:
		return Rule.says(f.Kind, "Policy %s wants the DNS name %s.", policy, wanted)
	case WantsPort:
		return Rule.says(f.Kind, "Policy %s wants port %s.", policy, wanted)
	}
	return Rule.says(f.Kind, "Policy %s wants a %s %s %s.", policy, peer, f.Relation, wanted)
}

// Instead says what one end has in the place of what a rule [Wants].
type Instead struct {
	Kind    Kind[Instead]
	Role    string `api:"Reason"` // "client" or "server"
	Subject string
	Label   string `api:"Found"`
	Name    string // of a namespace, or a DNS name
}

// Kinds of Instead.
var (
	HasLabel          = variant[Instead]("has-label")
	HasNamespaceLabel = variant[Instead]("has-namespace-label")
	LacksLabel        = variant[Instead]("lacks-label")
	NamespaceLacks    = variant[Instead]("namespace-lacks")
	HasNamespace      = variant[Instead]("has-namespace")
	HasAddress        = variant[Instead]("has-address")
	IsPod             = variant[Instead]("is-pod")
	IsNode            = variant[Instead]("is-node")
	HasName           = variant[Instead]("has-name")
)

func (f Instead) say(Clock) statement {
	switch f.Kind {
	case HasLabel:
		return Rule.says(f.Kind, "The %s has %s.", f.Role, f.Label)
	case HasNamespaceLabel:
		return Rule.says(f.Kind, "The %s's namespace has %s.", f.Role, f.Label)
	case LacksLabel:
		return Rule.says(f.Kind, "The %s has no label %s.", f.Role, f.Label)
	case NamespaceLacks:
		return Rule.says(f.Kind, "The %s's namespace has no label %s.", f.Role, f.Label)
	case HasNamespace:
		return Rule.says(f.Kind, "The %s is in the namespace %s.", f.Role, f.Name)
	case IsPod:
		return Rule.says(f.Kind, "The %s has such an address, but is a pod, which no CIDR matches.", f.Role)
	case IsNode:
		return Rule.says(f.Kind, "The %s is a node, which this CIDR matches only with policyCIDRMatchMode=nodes.", f.Role)
	case HasName:
		return Rule.says(f.Kind, "The client dials %s.", f.Name)
	}
	return Rule.says(f.Kind, "The %s is %s.", f.Role, f.Subject)
}

// HasPort is the port of the connection, in the place of what a rule [Wants].
type HasPort struct{ Port string }

func (f HasPort) say(Clock) statement {
	return Rule.says("has-port", "The connection goes to port %s.", f.Port)
}

// HasTargetPort says that a rule has the port of a service, in the place of its target port.
type HasTargetPort struct{ Service, Port, TargetPort string }

func (f HasTargetPort) say(Clock) statement {
	return Rule.says("has-target-port", "The service%s sends its port %s to the target port %s, and policies see that one.",
		maybe(" %s", f.Service), f.Port, f.TargetPort)
}

// SelectorWants names the pod that a service would select but for one label.
type SelectorWants struct{ Service, Subject, Wanted, Found string }

func (f SelectorWants) say(Clock) statement {
	return Rule.says("selector-wants", "It wants %s; %s has %s.", f.Wanted, f.Subject, cmp.Or(f.Found, "no such label"))
}

var _ = register(HasPort{}, HasTargetPort{}, SelectorWants{})
