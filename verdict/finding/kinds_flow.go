package finding

// Why the log has no answer for a recorded flow.
var (
	Unreadable = define("unreadable", Failure, always,
		"This is not caused by a policy. The proxy could not read what the client sent[: {detail}].")
	NotPolicy  = define("not-policy", Failure, always, "This is not caused by a policy. The packets were dropped for this reason: {reason}.")
	Unrecorded = define("unrecorded", Failure, always,
		"The rules allow what the record has of this. It was refused for something else[: {detail}].")
	LockedDown = define("locked-down", Failure, always, "A lockdown dropped these packets, although the rules allow them.[ {because}]")
	Untracked  = define("untracked", Failure, always,
		"These packets continue a connection that has no conntrack entry, so policy took them for a new one. "+
			"If they are replies, no rule is missing: the entry has expired (--bpf-ct-timeout-regular-tcp) or was evicted (--bpf-ct-max), "+
			"or the connection is closed. If they are the client's, `varve audit why` names the rule.")
	Unexplained = define("unexplained", Failure, always,
		"The log does not explain this drop ({reason}): it allows the connection at {revisions}.")
	TooManyDrops = define("too-many-drops", Failure, always,
		"The log allows some of these connections again. There are too many to ask about each.")
	NoAnswer = define("no-answer", Failure, always,
		"{detail|The log has no explanation that you may see; an admin who asks the same sees more.}")
)

// What else there is to know about a recorded flow.
var (
	OnlySummary = define("only-summary", Caveat, always,
		"Only a summary of these flows is left. This explains the first one, from {client} to {server} on port {port}.")
	AlwaysEnforced = define("always-enforced", Caveat, always,
		"{subject} is isolated, because its node has {reason}, and no rule allows the other end.")
	NeverEnforced = define("never-enforced", Caveat, always, "No policy is enforced for {subject}, because its node has {reason}.")
)

// What some lines of a policy do.
var (
	MarkAdmits   = define("mark-admits", fragment, always, "This admits {subject|the other end}.")
	MarkDenies   = define("mark-denies", fragment, always, "This denies {subject|the connection, or does not allow it}.")
	MarkPasses   = define("mark-passes", fragment, always, "This leaves {subject} to the next tier.")
	MarkIsolates = define("mark-isolates", fragment, always, "This isolates {subject}, and no rule allows the other end.")
	MarkSelects  = define("mark-selects", fragment, always, "This selects {subject}, and no rule can allow a protocol without ports.")
)

// The event of a pod. A direction is "to" or "from".
var (
	DropEvent = define("drop-event", Headline, always,
		"{reason} {direction} {subject} on {port}[ and at least {count} more][ since {time}].[ Example: {detail}.]")
	AllowedAgain = define("allowed-again", Evidence, always, "It is allowed again since {time}.")
)

// What the author of an event has done. The subject is the object, with its kind: "policy shop/db".
var (
	Added    = define("added", fragment, always, "added {subject}")
	Created  = define("created", fragment, always, "created {subject|something outside your namespaces}")
	Changed  = define("changed", fragment, always, "changed {subject|something outside your namespaces}")
	Deleted  = define("deleted", fragment, always, "deleted {subject|something outside your namespaces}")
	Applied  = define("applied", fragment, always, "applied the set {name}[ from commit {detail}]")
	Reverted = define("reverted", fragment, always, "reverted a change")
	Restored = define("restored", fragment, always, "restored an earlier state")
)
