package finding

import (
	"cmp"

	"github.com/varve-net/varve/log"
)

// NoLookup says that a client cannot look up a name.
type NoLookup struct {
	Kind                        Kind[NoLookup]
	Client, Name, Service, Port string
	Denying                     []string
	Tried                       string `api:"Found"` // the name with a search domain
	Because                     []Finding
}

// Kinds of NoLookup.
var (
	NoDNSService = variant[NoLookup]("no-dns-service")
	DNSPortShut  = variant[NoLookup]("dns-port-shut")
	NameRefused  = variant[NoLookup]("name-refused")
	SearchStops  = variant[NoLookup]("search-stops")
)

func (f NoLookup) say(c Clock) statement {
	switch f.Kind {
	case NoDNSService:
		return Verdict.says(f.Kind, "%s cannot look up %s, because service %s does not get the query.", f.Client, f.Name, f.Service)
	case DNSPortShut:
		return Verdict.says(f.Kind, "%s cannot look up %s, because its egress policy closes port %s%s.",
			f.Client, f.Name, f.Port, maybe(": %s", c.join(f.Because, " ")))
	case SearchStops:
		return Verdict.says(f.Kind, "%s cannot look up %s: its DNS rules refuse %s, which is tried first. glibc and musl then stop searching.",
			f.Client, f.Name, f.Tried)
	}
	return Verdict.says(f.Kind, "%s may not look up %s: the DNS query is refused%s.", f.Client, f.Name, maybe(" under %s", list(f.Denying)))
}

// NotOpened says that a rule allows a name, but no address of it is open.
type NotOpened struct {
	Kind         Kind[NotOpened]
	Client, Name string
	Allowing     []string
}

// Kinds of NotOpened.
var (
	NoDNSRule   = variant[NotOpened]("no-dns-rule")
	NotLookedUp = variant[NotOpened]("not-looked-up")
)

func (f NotOpened) say(Clock) statement {
	rules := cmp.Or(list(f.Allowing), "A rule")
	if f.Kind == NoDNSRule {
		return Verdict.says(f.Kind, "%s allows %s, but %s has no DNS rule, so varve never sees its addresses.", rules, f.Name, f.Client)
	}
	return Verdict.says(f.Kind, "%s allows %s, but %s knows no valid address of it. Its next DNS query opens the addresses.",
		rules, f.Name, f.Client)
}

// SomeAddresses says that policy denies a part of the addresses of a name.
type SomeAddresses struct {
	Client, Name string
	Count, Total uint64
	Denied       []string `api:"Found"`
}

func (f SomeAddresses) say(Clock) statement {
	return Verdict.says("some-addresses", "%s of the %s addresses of %s are denied%s, so some connections fail.",
		number(f.Count), number(f.Total), f.Name, maybe(" (%s)", list(f.Denied)))
}

// DNSQuery has the findings about the DNS query that a connection needs.
type DNSQuery struct {
	Kind            Kind[DNSQuery]
	Client, Service string
	Because         []Finding
}

// Kinds of DNSQuery.
var (
	LookupDenied = variant[DNSQuery]("lookup-denied")
	LookupNeeded = variant[DNSQuery]("lookup-needed")
	IfClusterDNS = variant[DNSQuery]("if-cluster-dns")
	AuditedQuery = variant[DNSQuery]("audited-query")
	AboutQuery   = variant[DNSQuery]("about-query")
	AsksService  = variant[DNSQuery]("asks-service")
)

func (f DNSQuery) say(c Clock) statement {
	switch f.Kind {
	case LookupDenied:
		return Lookup.says(f.Kind, "Besides, %s", c.join(f.Because, " "))
	case LookupNeeded:
		return Lookup.says(f.Kind, "But %s", c.join(f.Because, " "))
	case IfClusterDNS:
		return Caveat.says(f.Kind, "If %s asks service %s, DNS queries fail.%s", f.Client, f.Service, c.then(f.Because))
	case AuditedQuery:
		return Caveat.says(f.Kind, "Only audit mode lets the DNS query pass.%s", c.then(f.Because))
	case AsksService:
		return Caveat.says(f.Kind, "The client is taken to ask service %s over UDP, as is the default of Kubernetes.", f.Service).weighs(wide)
	}
	return Caveat.says(f.Kind, "About the DNS query: %s", c.join(f.Because, " ")).weighs(wide)
}

// Resolver says what a verdict assumes about the client's resolver.
type Resolver struct {
	Kind         Kind[Resolver]
	Client, Name string
	Tried        string `api:"Found"`
}

// Kinds of Resolver.
var (
	SearchDomain = variant[Resolver]("search-domain")
	Musl         = variant[Resolver]("musl")
	NoAddress    = variant[Resolver]("no-address")
	KnownAddress = variant[Resolver]("known-address")
	UnknownDNS   = variant[Resolver]("unknown-dns")
)

func (f Resolver) say(Clock) statement {
	switch f.Kind {
	case SearchDomain:
		return Caveat.says(f.Kind, "%s is taken for %s, as with the search domains of Kubernetes.", f.Tried, f.Name).weighs(wide)
	case Musl:
		return Caveat.says(f.Kind,
			"With the search domains of Kubernetes, musl (Alpine) does not find the name, because DNS rules refuse %s.", f.Tried)
	case NoAddress:
		return Caveat.says(f.Kind, "The log has no valid address for %s. "+
			"This is the answer for an address outside the cluster that no rule names.", f.Name).weighs(wide)
	case KnownAddress:
		return Caveat.says(f.Kind, "A connection to an address that %s already knows is allowed.", f.Client).weighs(wide)
	}
	return Caveat.says(f.Kind, "%s must also reach its DNS server, which the log does not know.", f.Client).weighs(wide)
}

// ShortName says that a name has only begun to mean a service.
type ShortName struct {
	Name     string
	Revision log.Revision
}

func (f ShortName) say(Clock) statement {
	return Caveat.says("short-name", "Revision %d has only given this name to a service, so the connection may never have worked. "+
		"For what denies it, ask about %s.", f.Revision, f.Name)
}

// HostHeader is the host that a request without one has got.
type HostHeader struct{ Name string }

func (f HostHeader) say(Clock) statement {
	return Caveat.says("host-header", "The request is taken to have the host %s, which the client dials; --host gives another.", f.Name)
}

// What a verdict assumes about names.
var (
	LastAddresses = remark("last-addresses", Caveat, wide,
		"The client has no valid address of the name. This is the answer for those that it last got.")
	GoResolver = remark("go-resolver", Caveat, always,
		"Go's resolver still finds the name. So does each resolver if the node knows the correction search-domains, "+
			"or has --tofqdns-dns-reject-response-code nameError.")
	DNSOverTCP = remark("dns-over-tcp", Caveat, always,
		"A rule opens the port of DNS for TCP. Clients ask over UDP, unless they are set up otherwise.")
	NoHostHeader = remark("no-host-header", Caveat, always,
		"A rule looks at the host, and this request has none. Give --host, or ask about the name that the client dials.")
)

var _ = register(SomeAddresses{}, ShortName{}, HostHeader{})
