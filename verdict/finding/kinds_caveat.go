package finding

// What a verdict assumes about names.
var (
	SearchDomain = define("search-domain", Caveat, wide, "{found} is taken for {name}, as with the search domains of Kubernetes.")
	NoAddress    = define("no-address", Caveat, wide,
		"The log has no valid address for {name}. This is the answer for an address outside the cluster that no rule names.")
	LastAddresses = define("last-addresses", Caveat, wide,
		"The client has no valid address of the name. This is the answer for those that it last got.")
	ShortName = define("short-name", Caveat, always,
		"Revision {revisions:0} has only given this name to a service, so the connection may never have worked. For what denies it, "+
			"ask about {name}.")
	Alias = define("alias", Caveat, wide,
		"Service {service} is an alias of {wanted}; the log knows its addresses only from the client's DNS queries.")
	KnownAddress = define("known-address", Caveat, wide, "A connection to an address that {client} already knows is allowed.")
	GoResolver   = define("go-resolver", Caveat, always,
		"Go's resolver still finds the name. So does each resolver if the node knows the correction search-domains, "+
			"or has --tofqdns-dns-reject-response-code nameError.")
	Musl = define("musl", Caveat, always,
		"With the search domains of Kubernetes, musl (Alpine) does not find the name, because DNS rules refuse {found}.")
	DNSOverTCP = define("dns-over-tcp", Caveat, always,
		"A rule opens the port of DNS for TCP. Clients ask over UDP, unless they are set up otherwise.")
	UnknownDNS   = define("unknown-dns", Caveat, wide, "{client} must also reach its DNS server, which the log does not know.")
	IfClusterDNS = define("if-cluster-dns", Caveat, always, "If {client} asks service {service}, DNS queries fail.[ {because}]")
	AuditedQuery = define("audited-query", Caveat, always, "Only audit mode lets the DNS query pass.[ {because}]")
	AboutQuery   = define("about-query", Caveat, wide, "About the DNS query: {because}")
	AsksService  = define("asks-service", Caveat, wide,
		"The client is taken to ask service {service} over UDP, as is the default of Kubernetes.")
	HostHeader = define("host-header", Caveat, always,
		"The request is taken to have the host {name}, which the client dials; --host gives another.")
	NoHostHeader = define("no-host-header", Caveat, always,
		"A rule looks at the host, and this request has none. Give --host, or ask about the name that the client dials.")
)

// What a verdict assumes about addresses and nodes.
var (
	Portmap = define("portmap", Caveat, wide,
		"If this is a host port of portmap or Docker, the policy of the container behind it applies too; the log does not know those.")
	UnusedIP = define("unused-ip", Caveat, always,
		"{server} is in the range of cluster IPs, but no service has it. This is the answer for a machine with that address.")
	UnusedPoolIP = define("unused-pool-ip", Caveat, always,
		"{server} is in {name}, but no service has it. This is the answer for a machine with that address.")
	OwnListener = define("own-listener", Caveat, wide, "If a server in {client} listens on that port, the connection reaches it.")
	IsLoopback  = define("is-loopback", Caveat, always,
		"{server} is the client's own loopback. Only a server in the client answers there, and no service does.")
	OtherOwner    = define("other-owner", Caveat, wide, "If something outside the log has that address, policy allows the connection to it.")
	OtherListener = define("other-listener", Caveat, wide,
		"If something outside the log answers there now, policy allows the connection to it.")
	UnknownOwner = define("unknown-owner", Caveat, doubt, "It is not known whether a service had this address[: {detail}].")
	Unmanaged    = define("unmanaged", Caveat, always, "Other nodes do not know the address of {subject}, so it counts as unmanaged there.")
	OtherLink    = define("other-link", Caveat, wide,
		"If {server} is not on the link that joins the nodes {nodes:and}, {subject} counts as remote-node there.")
	OtherCluster = define("other-cluster", Caveat, kept, "The policies of cluster {name} are not in this log.")
	OverIPv6     = define("over-ipv6", Caveat, always, "This is the answer for IPv4. Over IPv6[, to {found}], it is {reason}.[ {because}]")
	Masqueraded  = define("masqueraded", Caveat, always,
		"If node {nodes} masquerades this destination with --enable-bpf-masquerade, it drops the protocol; the log does not know that setting.")
	NoHostPorts = define("no-host-ports", Caveat, doubt,
		"Node {nodes} now runs with --kube-proxy-replacement=false, so it does not serve this host port.")
	Untranslated = define("untranslated", Caveat, always,
		"The node of {client} does not translate this address. So its egress rules must allow {port}, and it may count as its node there.")
	NoSocketLB = define("no-socket-lb", Caveat, wide,
		"With --bpf-lb-sock=false, a node's own processes reach no service; the log does not have that setting.")
	NoSocketHostPort = define("no-socket-host-port", Caveat, wide,
		"With --bpf-lb-sock=false, a node's own processes do not reach its host ports; the log does not have that setting.")
	HostRules = define("host-rules", Caveat, wide,
		"The firewall rules of the nodes' hosts also hold for this client; the log does not have them.")
	NoEndInCluster = define("no-end-in-cluster", Caveat, always,
		"Neither end belongs to the cluster, so no policy applies. A node routes between them only if its host is a router.")
	PingLeaves = define("ping-leaves", Caveat, wide,
		"The ping leaves the client's node with the address of that node, and the network must lead it to one that announces {server}.")
)

// What a verdict assumes about services.
var (
	Frontend      = define("frontend", Caveat, wide, "service:{service} is taken for its {reason}[ {wanted}].")
	FrontendOpen  = define("frontend-open", Caveat, always, "A connection to its {reason}[ {wanted}] is allowed.")
	FrontendShut  = define("frontend-shut", Caveat, always, "A connection to its {reason}[ {wanted}] is denied.[ {because}]")
	OtherBalancer = define("other-balancer", Caveat, wide, "A load balancer whose address the log does not have may lead there.")
	NotInRange    = define("not-in-range", Caveat, always, "The client must not be in {wanted}, which service {service} refuses.")
	OtherRoute    = define("other-route", Caveat, wide, "If a route outside the log leads to a node, the connection is allowed.")
	NeedsRoute    = define("needs-route", Caveat, wide, "varve does not announce {server}; a load balancer or a route must lead it to a node.")
	NodeBehind    = define("node-behind", Caveat, doubt,
		"Node {nodes} does not follow the log[, and {detail}]. So it may treat the connection otherwise.")
	MaybeKubeProxy = define("maybe-kube-proxy", Caveat, always, "This may depend on kube-proxy: "+
		"node {nodes} now runs with --kube-proxy-replacement=false, and the log does not have that setting of other nodes.")
	KubeProxy = define("kube-proxy", Caveat, always, "This depends on kube-proxy: "+
		"node {nodes} now runs with --kube-proxy-replacement=false, so varve translates the addresses of services only for containers there.")
	Undeclared = define("undeclared", Caveat, always, "The backends may refuse the connection: {detail}.")
)

// Workloads.
var (
	Pods     = define("pods", Caveat, wide, "Workload {subject} has {total} pods.")
	Namesake = define("namesake", Caveat, always,
		"This is about the pods. If the client dials their service, ask with --to service:{service}.")
	PodsAgree  = define("pods-agree", Caveat, wide, "All have the same result.")
	PodsDiffer = define("pods-differ", Caveat, always, "The results differ, and this answer is only for {client} -> {server}.")
	OtherPods  = define("other-pods", Caveat, wide, "For {client} -> {server}: {because}")
	NotEnough  = define("not-enough", Caveat, wide,
		"Undoing revision {revisions:0} is not enough. Without it, revision {revisions:1}[, "+
			"by {author},] would have denied the connection[: {detail}].")
)

// What an answer leaves out.
var (
	Hidden = define("hidden", Caveat, always,
		"The answer assumes something about objects outside your namespaces; an admin who asks the same sees what.")
	Recorder = define("recorder", Caveat, always, "A recorder says what the policies mean, not what the cluster's CNI did.")
)
