package finding

// What the log cannot know.
var (
	// NotInForce has the words of a node about a time in which its kernel or its backends differed from the log.
	NotInForce = define("not-in-force", Caveat, doubt,
		"{detail|The log may not show what was in force at that time; an admin who asks the same sees why.}")
	UnknownKinds  = define("unknown-kinds", Caveat, doubt, "It is not known whether other kinds of policies apply[: {detail}].")
	Unjudged      = define("unjudged", Caveat, doubt, "varve cannot judge {detail|a policy of another kind}, which may apply.")
	NotListed     = define("not-listed", Caveat, doubt, "The recorder did not have the whole cluster yet.")
	MissedChanges = define("missed-changes", Caveat, doubt, "The recorder may have missed changes between {because: and}; see {revisions}.")
	At            = define("at", fragment, always, "{time}")
	UnseenDNS     = define("unseen-dns", Caveat, doubt,
		"A DNS response may have opened the address. The recorder sees only those that Hubble reports.")
	OtherSource  = define("other-source", Caveat, doubt, "{subject} may give the client the address {detail}. Then it is {reason}.")
	DifferInSNAT = define("differ-in-snat", Caveat, doubt,
		"CNIs differ here: a client outside the cluster may reach the backend with the address of a node.")
	DifferInProtocols = define("differ-in-protocols", Caveat, doubt,
		"CNIs differ here: a NetworkPolicy says nothing about other protocols than TCP, UDP and SCTP.")
	DifferInBlocks = define("differ-in-blocks", Caveat, doubt,
		"CNIs differ here: an ipBlock of {denying} has the address of {subject}. With varve and Cilium, an ipBlock selects no pods and no nodes.")
	DifferInHostPods = define("differ-in-host-pods", Caveat, doubt,
		"CNIs differ here: a selector of {denying} may match the pods in the network of {subject}.")
	DifferInTunnels = define("differ-in-tunnels", Caveat, doubt,
		"Through the CNI's tunnel, {subject} may have another address than the ipBlocks of {denying} expect.")
	DifferInLabels = define("differ-in-labels", Caveat, doubt,
		"CNIs differ here: {denying} selects by {wanted}, a label that Cilium ignores.")
	DifferInDNSCache = define("differ-in-dns-cache", Caveat, doubt,
		"The DNS query gets another verdict if the pod asks the node's cache at {server}. Ask about that address.")
	HiddenByProxy = define("hidden-by-proxy", Caveat, doubt,
		"kube-proxy may give {client} its node's address, and the rules treat that otherwise.")
	UnseenRoutes = define("unseen-routes", Caveat, doubt, "The recorder does not see routes, such as those that the CNI announces by BGP.")
	ThroughEnvoy = define("through-envoy", Caveat, doubt,
		"Cilium's Envoy serves {service}. Ask about its backend, with --from reserved:ingress.")
	UnreadSettings = define("unread-settings", Caveat, doubt, "{name} may decide otherwise[: {detail}].")
)

// How a recorder has judged. name is the CNI, and detail what shows it.
var (
	Dialect         = define("dialect", Caveat, wide, "It is judged as {name} does[: {detail}].")
	EnforcesNothing = define("enforces-nothing", Caveat, kept, "No policy is enforced: the cluster runs {name}[ ({detail})].")
	HostPod         = define("host-pod", Caveat, kept,
		"With {name}, a pod in the host's network counts as its node: no selector of {denying} matches.")
	Redirected   = define("redirected", Caveat, kept, "The local redirect {name} sends it to {server}.")
	IgnoredLabel = define("ignored-label", Caveat, kept, "{denying} selects by {wanted}, but Cilium leaves that label out of identities.")
	OwnPolicies  = define("own-policies", Caveat, kept, "By Kubernetes' own policies, it is {reason}.")
)

// Nodes that may enforce something else than the log of the node that answers.
var (
	StaleLog  = define("stale-log", Caveat, doubt, "The node[ {nodes}] may lack changes of the cluster[: {detail}]. Ask another node.")
	OldTables = define("old-tables", Caveat, doubt,
		"Node {nodes} has not confirmed revision {revisions:0}[, and its last revision, {revisions:1}, gives another answer].")
	NotEnforced = define("not-enforced", Caveat, doubt, "Node {nodes} may not enforce it yet[: {detail}].")
	HiddenDoubt = define("hidden-doubt", Caveat, doubt,
		"Something outside your namespaces may change the answer; an admin who asks the same sees what.")
)

// What the flow records lack.
var (
	NodeSilent = define("node-silent", Caveat, doubt, "Node {nodes} does not answer[: {detail}].")
	FlowsGone  = define("flows-gone", Caveat, doubt,
		"Flows of this period are gone[ on {nodes}][; to leave them out, give --since {time}].")
	NothingRecorded = define("nothing-recorded", Caveat, doubt, "No connection is recorded in this period[; {reason}].")
	OpenUnknown     = define("open-unknown", Caveat, doubt,
		"These files do not show which connections from before the period were still open; ask an agent, or begin at {time}.")
	FlowsUndecided = define("flows-undecided", Caveat, doubt, "The record does not show what would happen to {count:flow}.")
	NotRecorded    = define("not-recorded", Caveat, doubt, "The record[ of {subject}] lacks the {reason}[, on which {detail} depends].")
	FlowsUnjudged  = define("flows-unjudged", Caveat, doubt,
		"The log or a summary lacks the endpoints or names of {count:event}; they count only for the rules that the record names.")
	Unexamined = define("unexamined", Caveat, doubt, "The failures of {count:connection} could not be examined[: {detail}].")
	ShortLog   = define("short-log", Caveat, doubt, "The log is shorter than the period, so workloads that ended before it are unknown.")
	CutText    = define("cut-text", Caveat, doubt, "The record has only the beginning of the request's {reason}.")
)

// Unread is a part of some manifests whose effect is not known. name is the file, object or rule, and detail says why.
var Unread = define("unread", Caveat, doubt, "varve cannot judge {name|a part of the input}[: {detail}].")

// NotTested is a check of `varve connectivity test` that could not run.
var NotTested = define("not-tested", Caveat, doubt, "The check {name} could not run[: {detail}].")
