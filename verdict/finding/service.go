package finding

import "cmp"

// ServiceState says why a service takes no connection.
type ServiceState struct {
	Kind            Kind[ServiceState]
	Service, Detail string
}

// Kinds of ServiceState.
var (
	ServiceDeleted = variant[ServiceState]("service-deleted")
	AddressLost    = variant[ServiceState]("address-lost")
	AddressDeleted = variant[ServiceState]("address-deleted")
	NoFrontend     = variant[ServiceState]("no-frontend")
	NoVIP          = variant[ServiceState]("no-vip")
	OnlyInside     = variant[ServiceState]("only-inside")
	PingRange      = variant[ServiceState]("ping-range")
)

func (f ServiceState) say(Clock) statement {
	switch f.Kind {
	case ServiceDeleted:
		return Verdict.says(f.Kind, "Service %s was deleted.", f.Service)
	case AddressLost:
		return Verdict.says(f.Kind, "Service %s has lost this address and port.", f.Service)
	case AddressDeleted:
		return Verdict.says(f.Kind, "Service %s had this address, and was deleted.", f.Service)
	case NoFrontend:
		return Verdict.says(f.Kind, "Service %s has no address at which nodes serve this port.", f.Service)
	case NoVIP:
		return Verdict.says(f.Kind, "Service %s has no load balancer address for this client%s.", f.Service, maybe(": %s", f.Detail))
	case PingRange:
		return Verdict.says(f.Kind, "The loadBalancerSourceRanges of service %s do not admit the client.", f.Service)
	}
	return Verdict.says(f.Kind, "Nodes serve the cluster IP of service %s only to clients in the cluster, "+
		"because no BGP advertisement covers it.", f.Service)
}

// NoPort says that a service lacks a port.
type NoPort struct {
	Service, Port string
	Ports         []string `api:"Wanted"`
}

func (f NoPort) say(Clock) statement {
	return Verdict.says("no-port", "Service %s has no port %s%s.", f.Service, f.Port, maybe("; it has %s", list(f.Ports)))
}

// ExternalName says that a service is an alias.
type ExternalName struct {
	Kind    Kind[ExternalName]
	Service string
	Target  string `api:"Wanted"`
}

// Kinds of ExternalName.
var (
	Alias     = variant[ExternalName]("alias")
	DeadAlias = variant[ExternalName]("dead-alias")
)

func (f ExternalName) say(Clock) statement {
	if f.Kind == DeadAlias {
		return Verdict.says(f.Kind, "Service %s is an alias of %s, and that name leads to no address.", f.Service, f.Target)
	}
	return Caveat.says(f.Kind, "Service %s is an alias of %s; the log knows its addresses only from the client's DNS queries.",
		f.Service, f.Target).weighs(wide)
}

// OtherNodes says that only some nodes serve a service.
type OtherNodes struct {
	Service string
	Labels  string `api:"Wanted"`
	Traffic string `api:"Reason"` // "ping", or empty
}

func (f OtherNodes) say(Clock) statement {
	return Verdict.says("other-nodes", "Only nodes with the labels %s serve service %s, and the %s reaches none of them.",
		f.Labels, f.Service, cmp.Or(f.Traffic, "connection"))
}

// SourceRanges has the loadBalancerSourceRanges of a service.
type SourceRanges struct {
	Kind    Kind[SourceRanges]
	Service string
	Ranges  []string `api:"Wanted"`
}

// Kinds of SourceRanges.
var (
	RangeRefuses = variant[SourceRanges]("range-refuses")
	RangeLacks   = variant[SourceRanges]("range-lacks")
	NotInRange   = variant[SourceRanges]("not-in-range")
)

func (f SourceRanges) say(Clock) statement {
	switch f.Kind {
	case RangeRefuses:
		return Verdict.says(f.Kind, "Service %s refuses clients from %s (loadBalancerSourceRanges).", f.Service, list(f.Ranges))
	case RangeLacks:
		return Verdict.says(f.Kind, "Service %s takes clients only from %s (loadBalancerSourceRanges).", f.Service, list(f.Ranges))
	}
	return Caveat.says(f.Kind, "The client must not be in %s, which service %s refuses.", list(f.Ranges), f.Service)
}

// NotAnnounced says that no node announces an address of a service.
type NotAnnounced struct{ Service, Server, Detail string }

func (f NotAnnounced) say(Clock) statement {
	return Verdict.says("not-announced", "No node announces %s of service %s%s.", f.Server, f.Service, maybe(": %s", f.Detail))
}

// Ping says which node answers a ping to the address of a service.
type Ping struct {
	Kind                  Kind[Ping]
	Service, Server, Node string
}

// Kinds of Ping.
var (
	PingAnswered = variant[Ping]("ping-answered")
	PingOfOwner  = variant[Ping]("ping-of-owner")
)

func (f Ping) say(Clock) statement {
	if f.Kind == PingOfOwner {
		return Verdict.says(f.Kind, "Node %s owns %s of service %s, and answers only pings from other machines.", f.Node, f.Server, f.Service)
	}
	return Verdict.says(f.Kind, "Node %s announces %s of service %s, and answers the ping itself.", f.Node, f.Server, f.Service)
}

// Frontends says for which addresses the name of a service is taken.
type Frontends struct {
	Kind      Kind[Frontends]
	Service   string
	Type      string   `api:"Reason"`
	Addresses []string `api:"Wanted"`
	Because   []Finding
}

// Kinds of Frontends.
var (
	Frontend     = variant[Frontends]("frontend")
	FrontendOpen = variant[Frontends]("frontend-open")
	FrontendShut = variant[Frontends]("frontend-shut")
)

func (f Frontends) say(c Clock) statement {
	addresses := maybe(" %s", list(f.Addresses))
	switch f.Kind {
	case FrontendOpen:
		return Caveat.says(f.Kind, "A connection to its %s%s is allowed.", f.Type, addresses)
	case FrontendShut:
		return Caveat.says(f.Kind, "A connection to its %s%s is denied.%s", f.Type, addresses, c.then(f.Because))
	}
	return Caveat.says(f.Kind, "service:%s is taken for its %s%s.", f.Service, f.Type, addresses).weighs(wide)
}

// NoBackends says that no backend of a service gets the connection.
type NoBackends struct {
	Kind          Kind[NoBackends]
	Service, Node string
	Backends      []Finding `api:"Because"`
	More          uint64    `api:"Count"`
}

// Kinds of NoBackends.
var (
	NoBackend      = variant[NoBackends]("no-backend")
	SelectsNothing = variant[NoBackends]("selects-nothing")
	NoReadyBackend = variant[NoBackends]("no-ready-backend")
	NoLocalBackend = variant[NoBackends]("no-local-backend")
)

func (f NoBackends) say(c Clock) statement {
	switch f.Kind {
	case SelectsNothing:
		return Verdict.says(f.Kind, "Service %s has no backend: its selector matches no endpoint.", f.Service)
	case NoReadyBackend:
		return Verdict.says(f.Kind, "Service %s has no ready backend%s%s.",
			f.Service, maybe(": %s", c.join(f.Backends, ", ")), maybe(", and %s more", number(f.More)))
	case NoLocalBackend:
		return Verdict.says(f.Kind, "Service %s has the traffic policy Local, and no backend on node %s.", f.Service, f.Node)
	}
	return Verdict.says(f.Kind, "Service %s has no backend.", f.Service)
}

// Backend says why a backend gets no connections.
type Backend struct {
	Kind          Kind[Backend]
	Service, Node string
	Address       string `api:"Found"`
}

// Kinds of Backend.
var (
	BackendUnfit     = variant[Backend]("backend-unfit")
	BackendDead      = variant[Backend]("backend-dead")
	BackendUnhealthy = variant[Backend]("backend-unhealthy")
	BackendNotReady  = variant[Backend]("backend-not-ready")
)

func (f Backend) say(Clock) statement {
	switch f.Kind {
	case BackendDead:
		return fragment.says(f.Kind, "%s is on node %s, which is dead", f.Address, f.Node)
	case BackendUnhealthy:
		return fragment.says(f.Kind, "%s fails its health check", f.Address)
	case BackendNotReady:
		return fragment.says(f.Kind, "%s is not ready", f.Address)
	}
	return fragment.says(f.Kind, "%s does not serve this port, address family or node", f.Address)
}

// MemberNotReady says that the DNS name of one backend has no address.
type MemberNotReady struct{ Service, Name string }

func (f MemberNotReady) say(Clock) statement {
	return Verdict.says("member-not-ready", "%s has no address, because that backend of service %s is not ready.", f.Name, f.Service)
}

// SomeBackends says that policy denies a part of the backends.
type SomeBackends struct {
	Service      string
	Count, Total uint64
	Denied       []string `api:"Found"`
}

func (f SomeBackends) say(Clock) statement {
	return Verdict.says("some-backends", "%s of the %s backends of service %s are denied%s, so some connections fail.",
		number(f.Count), number(f.Total), f.Service, maybe(" (%s)", list(f.Denied)))
}

// ProbesDenied says that policy stops a health check.
type ProbesDenied struct{ Node, Port string }

func (f ProbesDenied) say(Clock) statement {
	return Verdict.says("probes-denied", "The probes of node %s cannot reach port %s.", f.Node, f.Port)
}

// Undeclared says that no backend declares the target port.
type Undeclared struct{ Service, Server, Detail string }

func (f Undeclared) say(Clock) statement {
	return Caveat.says("undeclared", "The backends may refuse the connection: %s.", f.Detail)
}

// Namesake says that a query about pods may mean their service.
type Namesake struct{ Service string }

func (f Namesake) say(Clock) statement {
	return Caveat.says("namesake", "This is about the pods. If the client dials their service, ask with --to service:%s.", f.Service)
}

// What a verdict assumes about services.
var (
	OtherBalancer = remark("other-balancer", Caveat, wide, "A load balancer whose address the log does not have may lead there.")
	OtherRoute    = remark("other-route", Caveat, wide, "If a route outside the log leads to a node, the connection is allowed.")
)

var _ = register(NoPort{}, OtherNodes{}, NotAnnounced{}, MemberNotReady{}, SomeBackends{}, ProbesDenied{}, Undeclared{}, Namesake{})
