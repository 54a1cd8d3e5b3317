package finding

// What policy decides.
var (
	Allowed = define("allowed", Verdict, always, "Policy allows it.")
	Denied  = define("denied", Verdict, always, "The {direction} policy of {subject} denies it[: {because}].")
	Audited = define("audited", Verdict, always,
		"The {direction} policy of {subject} would deny it[ ({because})], but audit mode lets it pass.")
	ProtocolDrops  = define("protocol-drops", Verdict, always, "The {direction} of {subject} drops {port}: {reason}.")
	RequestRefused = define("request-refused", Verdict, always,
		"The {direction} policy of {subject} refuses the request: {denying|a rule} opens the port only for {wanted|other requests}.")
	QueryRefused = define("query-refused", Verdict, always,
		"The {direction} policy of {subject} refuses the DNS query: {denying|a rule} allows only {wanted|other names}.")
	SomeRequests = define("some-requests", Verdict, always,
		"The {direction} policy of {subject} has HTTP or TLS rules on this port: {allowing|a rule} opens it only for {wanted|some requests}.")
	AsRemoteNode = define("as-remote-node", Verdict, always, "There, {subject} counts as remote-node: it has the address of its node {nodes}.")
	Lockdown     = define("lockdown", Verdict, always,
		"The {direction} policy of {subject} does not fit into the BPF maps of node {nodes}, which denies all its {direction}.")
	// Result stands for a verdict that the reader may not see. Its reason is a verdict.Result.
	Result = define("result", Verdict, always, "{result}")
)

// Why one direction is denied.
var (
	ByRule      = define("by-rule", fragment, always, "rule {denying}")
	ByIsolation = define("by-isolation", fragment, always, "it is isolated by {denying}, and no rule allows the connection")
	ByProtocol  = define("by-protocol", fragment, always, "it is selected by {denying}, and no rule can allow a protocol without ports")
	ByOtherwise = define("by-otherwise", fragment, always, "{reason}")
)

// Addresses, families and nodes.
var (
	Loopback    = define("loopback", Verdict, always, "It does not leave {client}, so no policy applies.")
	OwnLoopback = define("own-loopback", Verdict, always,
		"{server} is the own loopback of {client}, and never leads to a service. "+
			"Dial the address of a node for node port {port}[ of service {service}].")
	NoEndpoint    = define("no-endpoint", Verdict, always, "No endpoint has {server}, which is in the range of node {nodes}.")
	Unassigned    = define("unassigned", Verdict, always, "{server} is in {name}, but no service has it.")
	OnlyIPv6      = define("only-ipv6", Verdict, always, "Only IPv6 is denied[, to {found}]; IPv4 is allowed.")
	OnlyIPv4      = define("only-ipv4", Verdict, always, "Only IPv4 is denied; IPv6[, to {found},] is allowed.")
	SomeAddresses = define("some-addresses", Verdict, always,
		"{count} of the {total} addresses of {name} are denied[ ({found})], so some connections fail.")
	HostPort     = define("host-port", Verdict, always, "{port} is a host port, and leads to port {target} of {subject}.")
	NotEncrypted = define("not-encrypted", Verdict, always,
		"Policy allows it, but nodes {nodes:and} send each other nothing in clear text, and cannot encrypt[: {detail}].")
)

// Services.
var (
	ServiceDeleted = define("service-deleted", Verdict, always, "Service {service} was deleted.")
	AddressLost    = define("address-lost", Verdict, always, "Service {service} has lost this address and port.")
	AddressDeleted = define("address-deleted", Verdict, always, "Service {service} had this address, and was deleted.")
	NoPort         = define("no-port", Verdict, always, "Service {service} has no port {port}[; it has {wanted}].")
	NoFrontend     = define("no-frontend", Verdict, always, "Service {service} has no address at which nodes serve this port.")
	NoVIP          = define("no-vip", Verdict, always, "Service {service} has no load balancer address for this client[: {detail}].")
	DeadAlias      = define("dead-alias", Verdict, always, "Service {service} is an alias of {wanted}, and that name leads to no address.")
	OnlyInside     = define("only-inside", Verdict, always,
		"Nodes serve the cluster IP of service {service} only to clients in the cluster, because no BGP advertisement covers it.")
	OtherNodes = define("other-nodes", Verdict, always,
		"Only nodes with the labels {wanted} serve service {service}, and the {reason|connection} reaches none of them.")
	RangeRefuses   = define("range-refuses", Verdict, always, "Service {service} refuses clients from {wanted} (loadBalancerSourceRanges).")
	RangeLacks     = define("range-lacks", Verdict, always, "Service {service} takes clients only from {wanted} (loadBalancerSourceRanges).")
	NotAnnounced   = define("not-announced", Verdict, always, "No node announces {server} of service {service}[: {detail}].")
	NoLocalBackend = define("no-local-backend", Verdict, always,
		"Service {service} has the traffic policy Local, and no backend on node {nodes}.")
	SomeBackends = define("some-backends", Verdict, always,
		"{count} of the {total} backends of service {service} are denied[ ({found})], so some connections fail.")
	NoBackend      = define("no-backend", Verdict, always, "Service {service} has no backend.")
	SelectsNothing = define("selects-nothing", Verdict, always, "Service {service} has no backend: its selector matches no endpoint.")
	NoReadyBackend = define("no-ready-backend", Verdict, always, "Service {service} has no ready backend[: {because:,}][, and {count} more].")
	MemberNotReady = define("member-not-ready", Verdict, always,
		"{name} has no address, because that backend of service {service} is not ready.")
	ProbesDenied = define("probes-denied", Verdict, always, "The probes of node {nodes} cannot reach port {port}.")
	PingAnswered = define("ping-answered", Verdict, always,
		"Node {nodes} announces {server} of service {service}, and answers the ping itself.")
	PingOfOwner = define("ping-of-owner", Verdict, always,
		"Node {nodes} owns {server} of service {service}, and answers only pings from other machines.")
	PingRange = define("ping-range", Verdict, always, "The loadBalancerSourceRanges of service {service} do not admit the client.")
)

// Why a backend gets no connections.
var (
	BackendUnfit     = define("backend-unfit", fragment, always, "{found} does not serve this port, address family or node")
	BackendDead      = define("backend-dead", fragment, always, "{found} is on node {nodes}, which is dead")
	BackendUnhealthy = define("backend-unhealthy", fragment, always, "{found} fails its health check")
	BackendNotReady  = define("backend-not-ready", fragment, always, "{found} is not ready")
)

// DNS names.
var (
	NoDNSService = define("no-dns-service", Verdict, always,
		"{client} cannot look up {name}, because service {service} does not get the query.")
	DNSPortShut = define("dns-port-shut", Verdict, always,
		"{client} cannot look up {name}, because its egress policy closes port {port}[: {because}].")
	NameRefused = define("name-refused", Verdict, always, "{client} may not look up {name}: the DNS query is refused[ under {denying}].")
	SearchStops = define("search-stops", Verdict, always,
		"{client} cannot look up {name}: its DNS rules refuse {found}, which is tried first. glibc and musl then stop searching.")
	NoDNSRule = define("no-dns-rule", Verdict, always,
		"{allowing|A rule} allows {name}, but {client} has no DNS rule, so varve never sees its addresses.")
	NotLookedUp = define("not-looked-up", Verdict, always,
		"{allowing|A rule} allows {name}, but {client} knows no valid address of it. Its next DNS query opens the addresses.")
	LookupDenied = define("lookup-denied", Lookup, always, "Besides, {because}")
	LookupNeeded = define("lookup-needed", Lookup, always, "But {because}")
)

// resultTexts have a sentence without names for each verdict.Result.
var resultTexts = map[string]string{
	"allowed":          "Policy allows it.",
	"audited":          "Policy would deny it, but audit mode lets it pass.",
	"some-requests":    "The port has HTTP or TLS rules, so only some requests pass.",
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
