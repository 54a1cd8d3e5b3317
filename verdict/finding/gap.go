package finding

import (
	"cmp"

	"github.com/varve-net/varve/log"
)

// Gap is something that varve could not see: a coverage gap. Its kind is the reason, and says which other fields are set.
type Gap struct {
	Kind Kind[Gap]
	// Subject is a pod, a node or a service. Name is a file, a check, a label or a CNI, and belongs to no team.
	Subject, Name string
	Nodes         []string
	Policy        string `api:"Denying"`
	Namespace     string `api:"Found"`
	Revisions     []log.Revision
	// TimeNS and UntilNS are the period, or TimeNS the time that the remedy names.
	TimeNS, UntilNS int64
	Count           uint64
	// Reason is a fixed phrase that names nothing, and Detail a text from elsewhere.
	Reason, Detail string
}

func (g Gap) say(c Clock) statement {
	if reason, known := gapReasons[g.Kind]; known {
		return statement{kind: string(g.Kind), part: reason.part, weight: reason.weight, text: reason.sentence(g, c)}
	}
	return Caveat.says(g.Kind, "%s", g.Detail).weighs(kept)
}

type gapReason struct {
	part     Part
	weight   weight
	sentence func(Gap, Clock) string
}

// gapReasons is complete when the package is initialised.
var gapReasons = map[Kind[Gap]]gapReason{}

// limit defines a gap that limits only one part of the explanation. It cannot change the answer.
func limit(word string, part Part, w weight, sentence func(Gap, Clock) string) Kind[Gap] {
	gapReasons[Kind[Gap](word)] = gapReason{part, w, sentence}
	return variant[Gap](word)
}

// gap defines a gap that may change the answer.
func gap(word string, sentence func(Gap, Clock) string) Kind[Gap] {
	return limit(word, Caveat, kept, sentence)
}

// explained returns the sentence of a gap that has only a detail, if anything. The text has no full stop.
func explained(text string) func(Gap, Clock) string {
	return func(g Gap, _ Clock) string { return sentence("%s%s.", text, maybe(": %s", g.Detail)) }
}

// ofNodes is like explained, for a format that has the nodes.
func ofNodes(format string) func(Gap, Clock) string {
	return func(g Gap, c Clock) string { return explained(sentence(format, list(g.Nodes)))(g, c) }
}

// ofPolicy returns the sentence of a gap about a policy and a subject, in this order.
func ofPolicy(format string) func(Gap, Clock) string {
	return func(g Gap, _ Clock) string { return sentence(format, g.Policy, g.Subject) }
}

// What the log cannot know.
var (
	// NotInForce has the words of a node about a time in which its kernel or its backends differed from the log.
	NotInForce = gap("not-in-force", func(g Gap, _ Clock) string {
		return cmp.Or(g.Detail, "The log may not show what was in force at that time; an admin who asks the same sees why.")
	})
	UnknownOwner = gap("unknown-owner", explained("It is not known whether a service had this address"))
	NoHostPorts  = gap("no-host-ports", ofNodes("Node %s now runs with --kube-proxy-replacement=false, so it does not serve this host port"))
	NodeBehind   = gap("node-behind", func(g Gap, _ Clock) string {
		return sentence("Node %s does not follow the log%s. So it may treat the connection otherwise.",
			list(g.Nodes), maybe(", and %s", g.Detail))
	})
	OtherSource = gap("other-source", func(g Gap, _ Clock) string {
		return sentence("%s may give the client the address %s. Then it is %s.", g.Subject, g.Detail, g.Reason)
	})
	MembersDiffer = gap("members-differ", func(g Gap, _ Clock) string {
		return sentence("The answer differs within %s%s. Ask about one address or node.", g.Subject, maybe(": %s", g.Detail))
	})
	HiddenDoubt = gap("hidden-doubt",
		explained("Something outside your namespaces may change the answer; an admin who asks the same sees what"))
)

// What a recorder cannot know.
var (
	UnknownKinds = gap("unknown-kinds", explained("It is not known whether other kinds of policies apply"))
	Unjudged     = gap("unjudged", func(g Gap, _ Clock) string {
		return sentence("varve cannot judge %s, which may apply.", cmp.Or(g.Detail, "a policy of another kind"))
	})
	NotListed     = gap("not-listed", explained("The recorder did not have the whole cluster yet"))
	MissedChanges = gap("changes-missed", func(g Gap, c Clock) string {
		return sentence("The recorder may have missed changes between %s and %s; see %s.",
			c.time(g.TimeNS), c.time(g.UntilNS), revisions(g.Revisions...))
	})
	UnseenDNS    = gap("unseen-dns", explained("A DNS response may have opened the address. The recorder sees only those that Hubble reports"))
	UnseenRoutes = gap("unseen-routes", explained("The recorder does not see routes, such as those that the CNI announces by BGP"))
	DifferInSNAT = gap("differ-in-snat",
		explained("CNIs differ here: a client outside the cluster may reach the backend with the address of a node"))
	DifferInProtocols = gap("differ-in-protocols",
		explained("CNIs differ here: a NetworkPolicy says nothing about other protocols than TCP, UDP and SCTP"))
	DifferInBlocks = gap("differ-in-blocks",
		ofPolicy("CNIs differ here: an ipBlock of %s has the address of %s. With varve and Cilium, an ipBlock selects no pods and no nodes."))
	DifferInHostPods = gap("differ-in-host-pods", ofPolicy("CNIs differ here: a selector of %s may match the pods in the network of %s."))
	DifferInTunnels  = gap("differ-in-tunnels",
		ofPolicy("Through the CNI's tunnel, %[2]s may have another address than the ipBlocks of %[1]s expect."))
	DifferInLabels = gap("label-may-be-ignored", func(g Gap, _ Clock) string {
		return sentence("CNIs differ here: %s selects by %s, a label that Cilium ignores.", g.Policy, g.Detail)
	})
	DifferInCilium = gap("differ-in-cilium", func(g Gap, _ Clock) string {
		return sentence("Cilium may give the other verdict%s: it %s. See %s in docs/reference/cilium.md.",
			maybe(" by %s", g.Policy), g.Reason, g.Name)
	})
	DifferInDNSCache = gap("dns-cache", func(g Gap, _ Clock) string {
		return sentence("The DNS query gets another verdict if the pod asks the node's cache at %s. Ask about that address.", g.Subject)
	})
	HiddenByProxy = gap("client-masqueraded", func(g Gap, _ Clock) string {
		return sentence("kube-proxy may give %s its node's address, and the rules treat that otherwise.", g.Subject)
	})
	ThroughEnvoy = gap("served-by-envoy", func(g Gap, _ Clock) string {
		return sentence("Cilium's Envoy serves %s. Ask about its backend, with --from reserved:ingress.", cmp.Or(g.Subject, "the service"))
	})
	EnforcementUnknown = gap("enforcement-unknown", ofNodes("The policies deny it, but nothing is known to enforce them on node %s"))
	MayBeIgnored       = gap("policy-may-be-ignored", func(g Gap, _ Clock) string {
		return sentence("The answer rests on %s, which may not be enforced%s.", cmp.Or(g.Policy, "a policy"), maybe(": %s", g.Detail))
	})
	PacketsPass    = gap("packets-pass", explained("The policies deny it, but the cluster's CNI has let the last connection pass"))
	RepliesMissing = gap("replies-missing",
		explained("Hubble has shown these connections, and no reply. They fail, or a filter leaves out the replies"))
	UnreadSettings = gap("unread-settings", func(g Gap, _ Clock) string {
		return sentence("%s may decide otherwise%s.", g.Name, maybe(": %s", g.Detail))
	})
)

// Nodes that may enforce something else than the log of the node that answers.
var (
	StaleLog = gap("stale-log", func(g Gap, _ Clock) string {
		return sentence("The node%s may lack changes of the cluster%s. Ask another node.", maybe(" %s", list(g.Nodes)), maybe(": %s", g.Detail))
	})
	OldTables = gap("old-tables", func(g Gap, _ Clock) string {
		return sentence("Node %s has not confirmed revision %s%s.", list(g.Nodes), item(g.Revisions, 0),
			maybe(", and the answer has changed since its last known one, %s", item(g.Revisions, 1)))
	})
	NotEnforced = gap("not-enforced", ofNodes("Node %s may not enforce it yet"))
	NodeSilent  = gap("node-silent", ofNodes("Node %s does not answer"))
)

// What the flow records lack.
var (
	FlowsGone = gap("flows-gone", func(g Gap, c Clock) string {
		return sentence("Flows of this period are gone%s%s.",
			maybe(" on %s", list(g.Nodes)), maybe("; to leave them out, give --since %s", c.time(g.TimeNS)))
	})
	NothingRecorded = gap("nothing-recorded", func(g Gap, _ Clock) string {
		return sentence("No connection is recorded in this period%s.", maybe("; %s", g.Reason))
	})
	// NotRun is a workload that may need connections which no flow shows.
	NotRun = gap("not-run", func(g Gap, _ Clock) string {
		return sentence("The policies may lack connections: %s.", g.Detail)
	})
	OpenUnknown = gap("open-unknown", func(g Gap, c Clock) string {
		return sentence("These files do not show which connections from before the period were still open; ask an agent, or begin at %s.",
			c.time(g.TimeNS))
	})
	FlowsUndecided = gap("flows-undecided", func(g Gap, _ Clock) string {
		return sentence("The record does not show what would happen to %s.", count(g.Count, "flow"))
	})
	NotRecorded = gap("not-recorded", func(g Gap, _ Clock) string {
		return sentence("The record%s lacks the %s%s.", maybe(" of %s", g.Subject), g.Reason, maybe(", on which %s depends", g.Detail))
	})
	FlowsUnjudged = gap("flows-unjudged", func(g Gap, _ Clock) string {
		return sentence("The log or a summary lacks the endpoints or names of %s; they count only for the rules that the record names.",
			count(g.Count, "event"))
	})
	Unexamined = gap("unexamined", func(g Gap, _ Clock) string {
		return sentence("The failures of %s could not be examined%s.", count(g.Count, "connection"), maybe(": %s", g.Detail))
	})
	PathBroken = gap("path-broken", func(g Gap, _ Clock) string {
		return sentence("The %s between the nodes %s, so connections may hang there without a trace; see `varve status`.",
			g.Reason, listWith(g.Nodes, " and "))
	})
	EvidenceMissing = gap("evidence-missing", ofNodes("The flows of node %s are missing: its agent does not answer"))
	ShortLog        = gap("short-log", explained("The log is shorter than the period, so workloads that ended before it are unknown"))
	CutText         = gap("cut-text", func(g Gap, _ Clock) string {
		return sentence("The record has only the beginning of the request's %s.", g.Reason)
	})
)

// What a list over a period lacks.
var (
	LogBegins = gap("log-begins", func(g Gap, c Clock) string {
		return sentence("The log begins at %s, so it does not know what was open before.", c.time(g.TimeNS))
	})
	UnjudgedPeriod = gap("unjudged-period", func(g Gap, c Clock) string {
		if g.TimeNS == g.UntilNS {
			return sentence("At %s, varve cannot judge %s.", c.time(g.TimeNS), g.Detail)
		}
		return sentence("From %s to %s, varve cannot judge %s.", c.time(g.TimeNS), c.time(g.UntilNS), g.Detail)
	})
	ClosingUnknown = gap("closing-unknown", func(g Gap, c Clock) string {
		return sentence("It is not known how soon node %s enforced the changes that closed rows from %s to %s.",
			list(g.Nodes), c.time(g.TimeNS), c.time(g.UntilNS))
	})
	NoAssertion = gap("no-assertion",
		explained("There is no assertion. `varve apply` stores their manifests, and a recorder takes --assertions"))
	AssertionUnchecked = gap("assertion-unchecked", func(g Gap, c Clock) string {
		var earlier clause
		if g.Count > 0 {
			earlier = ", and earlier"
		}
		return sentence("The assertion %s does not count as kept%s%s%s.",
			g.Subject, maybe(" from %s to %s", c.time(g.TimeNS), c.time(g.UntilNS)), earlier, maybe(": %s", g.Detail))
	})
	Unsigned   = gap("unsigned", explained("No signed head covers the period. Give a newer one with --witness, or an earlier --until"))
	UseUnknown = gap("use-unknown", explained("It is not known which rows were used"))
)

// What a command could not read or check.
var (
	// Unread is a part of some manifests whose effect is not known. Its name is the file, object or rule.
	Unread = gap("unread", func(g Gap, _ Clock) string {
		return sentence("varve cannot judge %s%s.", cmp.Or(g.Name, "a part of the input"), maybe(": %s", g.Detail))
	})
	NotTested = gap("not-tested", func(g Gap, _ Clock) string {
		return sentence("The check %s could not run%s.", g.Name, maybe(": %s", g.Detail))
	})
)

// What the evidence lacks.
var (
	NoRecord       = limit("no-record", Evidence, always, explained("There is no evidence: no flow record was read"))
	NoHubble       = limit("no-hubble", Evidence, always, explained("There is no evidence: the recorder lacks Hubble's flows of that time"))
	NoFlowsForName = limit("no-flows-for-name", Evidence, always,
		explained("There is no evidence: without a DNS rule, varve does not see the addresses of the name. Ask about an address"))
	FlowsMissing   = limit("flows-missing", Evidence, kept, ofNodes("The flows of node %s are missing"))
	FlowGaps       = limit("flow-gaps", Evidence, kept, ofNodes("The flow record of node %s has gaps in that time"))
	FlowsTruncated = limit("flows-truncated", Evidence, wide,
		ofNodes("On node %s, the client has too many other servers to find earlier ones"))
	// RecordGap is one gap of a node's record. Its detail says what is missing.
	RecordGap = limit("record-gap", Evidence, always, func(g Gap, c Clock) string {
		return sentence("Gap on %s, %s to %s: %s", list(g.Nodes), c(g.TimeNS), c(g.UntilNS), g.Detail)
	})
)

// What the search for a cause could not try.
var (
	TrialFailed  = limit("trial-failed", Trial, kept, explained("It is not known whether an undoing helps"))
	WholeObjects = limit("whole-objects", Trial, kept,
		explained("It is not known whether an undoing helps: a revert of whole objects does not"))
	TooManyTried = limit("too-many-tried", Trial, kept, func(g Gap, _ Clock) string {
		return sentence("It is not known whether an undoing helps: those of the changes since %s do not.", revisions(g.Revisions...))
	})
	Compacted = limit("compacted", Trial, kept, func(g Gap, _ Clock) string {
		return sentence("No undoing of a change since %s helps. The log has deleted earlier ones.", revisions(g.Revisions...))
	})
)
