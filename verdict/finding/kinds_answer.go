package finding

const ends = "{client} -> {dialled}[, {detail}]"

// The first line. Scripts read its first word. A reason is an outcome.
var (
	Since   = define("since", Headline, always, "{reason} since {time}: "+ends)
	AtState = define("at-state", Headline, always, "{reason} at {revisions}: "+ends)
	Failing = define("failing", Headline, always, "{reason}, but failing[ since {time}]: "+ends)
)

// An entry of `varve audit outages`.
var (
	Outage     = define("outage", Headline, always, "broken since {time}: "+ends+" ({count:attempt})")
	OutageOver = define("outage-over", Headline, always, "was broken from {time} to {because}: "+ends+" ({count:attempt})")
	AlsoBroken = define("also-broken", Headline, always, "Also {because:;}[; and {count} more].")
	Link       = define("link", fragment, always, ends)
)

// The rule that decides. For the nearest miss, each Wants has what the rule asks for, and the next finding what is there.
var (
	AllowedBy  = define("allowed-by", Rule, always, "The {direction} rule {allowing} allows it.")
	AlsoDenied = define("also-denied", Rule, always, "The {direction} policy of {subject} denies it too[: {because}].")

	WantsLabel    = define("wants-label", Rule, always, "Policy {policy} wants a {peer} {reason} {wanted:or}.")
	WantsOwnLabel = define("wants-own-label", Rule, always,
		"Policy {policy} would allow it, but selects a {owner} {reason} {wanted:or}.")
	WantsNamespaceLabel = define("wants-namespace-label", Rule, always, "Policy {policy} wants a namespace {reason} {wanted:or}.")
	WantsNamespace      = define("wants-namespace", Rule, always, "Policy {policy} wants a {peer} {reason} the namespace {wanted:or}.")
	WantsAddress        = define("wants-address", Rule, always, "Policy {policy} wants a {peer} {reason} {wanted:or}.")
	WantsName           = define("wants-name", Rule, always, "Policy {policy} wants the DNS name {wanted:or}.")
	WantsPort           = define("wants-port", Rule, always, "Policy {policy} wants port {wanted:or}.")

	HasLabel          = define("has-label", Rule, always, "The {reason} has {found}.")
	HasNamespaceLabel = define("has-namespace-label", Rule, always, "The {reason}'s namespace has {found}.")
	LacksLabel        = define("lacks-label", Rule, always, "The {reason} has no label {found}.")
	NamespaceLacks    = define("namespace-lacks", Rule, always, "The {reason}'s namespace has no label {found}.")
	HasNamespace      = define("has-namespace", Rule, always, "The {reason} is in the namespace {name}.")
	HasAddress        = define("has-address", Rule, always, "The {reason} is {subject}.")
	IsPod             = define("is-pod", Rule, always, "The {reason} has such an address, but is a pod, which no CIDR matches.")
	IsNode            = define("is-node", Rule, always, "The {reason} is a node, which this CIDR matches only with policyCIDRMatchMode=nodes.")
	HasName           = define("has-name", Rule, always, "The client dials {name}.")
	HasPort           = define("has-port", Rule, always, "The connection goes to port {port}.")
	HasTargetPort     = define("has-target-port", Rule, always,
		"The service[ {service}] sends its port {port} to the target port {target}, and policies see that one.")
	SelectorWants = define("selector-wants", Rule, always, "It wants {wanted}; {subject} has {found|no such label}.")
)

// Where an allowed connection ends.
var (
	NoListener = define("no-listener", Failure, always,
		"The server refuses the connection: nothing listens on port {port} of {server}, or only on its loopback.")
	Rejected = define("rejected", Failure, always, "The connection is refused: nothing listens at {dialled}, or a firewall rejects it.")
	Stranger = define("stranger", Failure, always,
		"The service has caught {server}, which belongs to another workload than the backends that answer. "+
			"Nothing has ever answered on its port {port}.")
	MuteServer = define("mute-server", Failure, always, "{dialled} does not answer: the connection has arrived at its node, and got no reply.")
	NoReply    = define("no-reply", Failure, always, "{dialled} does not answer. The server is down, or the path there or back is broken.")
	Lost       = define("lost", Failure, always, "A connection to {dialled} has left node {nodes:0}, and got no reply. "+
		"It is not known whether it has arrived at node {nodes:1}.")
	NodesApart = define("nodes-apart", Failure, always,
		"The nodes {nodes:and} do not reach each other: their probes are lost. See `varve status` on both.")
	TunnelBlocked = define("tunnel-blocked", Failure, always,
		"The pods of the nodes {nodes:and} do not reach each other, although the machines do. "+
			"Probably a firewall drops the tunnel; see `varve status` on both.")
	MTU = define("mtu", Failure, always, "Packets of {count} bytes get lost between the nodes {nodes:and}, and small ones pass. "+
		"Probably a link has a smaller MTU: raise it, or lower --mtu of the agents.")
	NodeDrops   = define("node-drops", Failure, always, "Node {nodes} has dropped the packets to {dialled}: {reason}.")
	DropsAsNode = define("drops-as-node", Failure, always, "Node {nodes:1} has dropped the packets to {dialled} ({reason}). "+
		"They came with the address of node {nodes:0}, so something has masqueraded them.")
	DropsAllowed = define("drops-allowed", Failure, always,
		"The packets disagree with the verdict: node {nodes} has dropped them ({reason}). "+
			"It may be locked down, or not enforce the log; see `varve status` there.")
	CNIDrops = define("cni-drops", Failure, always,
		"The packets disagree with the verdict: the cluster's CNI has dropped them, for a policy.")
	PassesDenied = define("passes-denied", Failure, always,
		"The packets disagree with the verdict: {dialled} has answered a connection at {time}."+
			"[ A node may not enforce the log; see `varve status` on {nodes}.]")
	OtherBackends = define("other-backends", Failure, always, "Connections fail at {count:other backend} too.")
	ServiceLeads  = define("service-leads", Failure, always, "Service {service} leads there.")
	OldAddress    = define("old-address", Failure, always,
		"The client still dials {found|an old address}, which {subject} has lost.[ It has failed there {count:time}.]")
	FailsElsewhere = define("fails-elsewhere", Failure, always,
		"It fails for a reason outside your namespaces; an admin who asks the same sees it.")
	LookupError = define("lookup-error", Failure, always,
		"{client} cannot look up {name}: the DNS server has answered its last query with {reason}.")
	LookupFails = define("lookup-fails", Failure, always,
		"{client} may not be able to look up {name}: it has last asked {dialled|a server that fails}.[ {because}]")
	UpstreamFails = define("upstream-fails", Failure, always, "{client} cannot look up {name}.[ {because}]")
	Upstream      = define("upstream", fragment, always, "Its DNS server {client} does not reach its own upstream {dialled}.[ {because}]")
)

const period = "Last {reason}[, for the workload {subject}]: "

// What the flow records have. A reason is the length of the period.
var (
	Counts            = define("counts", Evidence, always, period+"{because:, then|connections without a result}.")
	CountsThenAnswer  = define("counts-then-answer", Evidence, always, period+"{because:,}. The last one was answered.")
	CountsThenFailure = define("counts-then-failure", Evidence, always, period+"{because:,}. The last one failed.")
	CountAnswered     = define("count-answered", fragment, always, "{count} answered")
	CountRefused      = define("count-refused", fragment, always, "{count} refused by the server")
	CountNoReply      = define("count-unanswered", fragment, always, "{count} unanswered")
	CountDropped      = define("count-dropped", fragment, always, "{count:packet} dropped")
	Unsettled         = define("unsettled", Evidence, wide, "The record lacks the result or the time of further ones.")
	AllRequests       = define("all-requests", Evidence, wide, "That includes all requests on this port.")
	NoneWorked        = define("none-worked", Evidence, wide, "None is known to have worked.")
	LastWorked        = define("last-worked", Evidence, wide, "One last worked at {time}, at {revisions}.")
	NoRecord          = define("no-record", Evidence, always, "There is no evidence: no flow record was read.")
	NoFlows           = define("no-flows", Evidence, always, "There is no evidence: no such connection is recorded.")
	NoHubble          = define("no-hubble", Evidence, always, "There is no evidence: the recorder lacks Hubble's flows of that time.")
	NoFlowsForName    = define("no-flows-for-name", Evidence, always,
		"There is no evidence: without a DNS rule, varve does not see the addresses of the name. Ask about an address.")
	FlowsMissing   = define("flows-missing", Evidence, kept, "The flows of node {nodes} are missing[: {detail}].")
	FlowGaps       = define("flow-gaps", Evidence, kept, "The flow record of node {nodes} has gaps in that time.")
	FlowsTruncated = define("flows-truncated", Evidence, wide, "On node {nodes}, the client has too many other servers to find earlier ones.")
)

// Changes. The detail is the act of an event, except for NodeSuspect, which has its text.
var (
	Caused = define("caused", Cause, always,
		"Cause: {author|somebody} {detail}[ at {time}][, and made {count:more change}] ({revisions}).")
	Repaired    = define("repaired", Cause, always, "Change: {author|somebody} {detail} ({revisions}).")
	Suspect     = define("suspect", Cause, always, "Since it last worked, {author|somebody} {detail} ({revisions}).")
	NodeSuspect = define("node-suspect", Cause, always, "Since it last worked: {detail} ({revisions}).")
	Expired     = define("expired", Cause, always, "Cause: the address that the client learned at {revisions} has expired.")
	NotKept     = define("not-kept", Cause, always, "Cause: {revisions}, which the log no longer has.")
	FoundLate   = define("found-late", Cause, kept, "The recorder found that late: it happened after {time}.")
	FoundFirst  = define("found-first", Cause, kept, "It was already so when recording began.")
	FromBirth   = define("from-birth", Cause, always, "It has been so since {author|somebody} {detail} ({revisions}).")
)

// What a listing has brought, and the policies of other CNIs. The author of a listed object is its field manager.
var (
	AlreadySo   = define("already-so", Cause, kept, "Policy {policy} was already so when recording began.[ {because}]")
	AfterGap    = define("after-gap", Cause, kept, "The recorder found that late, in a listing: it happened after {time}.")
	ListedLater = define("listed-later", Cause, kept, "Policy {policy} is from a listing after a gap.[ {because}]")
	Written     = define("written", fragment, always, "Its metadata says: last written[ by {author}] at {time}.")

	ForeignChange = define("foreign-change", Cause, always, "Not judged: {author|somebody} {reason} {detail} at {time} ({revisions}).")
	ForeignListed = define("foreign-listed", Cause, always, "Not judged: {detail}, last written[ by {author}] at {time}.")
)
