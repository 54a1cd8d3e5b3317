package finding

// Remedies. Because has their side effects. A reason is the kind of the policies.
var (
	Undo     = define("undo", Remedy, withUndo, "Undo:  {command}[    ({because:,})]")
	UndoMany = define("undo-many", Remedy, withUndo, "Undo:  run these {count} commands[    ({because:,})]")
	Allow    = define("allow", Remedy, always, "Allow: {command}[    # {because:,}]")
	// AllowElsewhere and UndoElsewhere take the place of a remedy that is too long.
	AllowElsewhere = define("allow-elsewhere", Remedy, always, "Allow: -o wide has a {reason} for just this connection[    ({because:,})]")
	UndoElsewhere  = define("undo-elsewhere", Remedy, withUndo, "Undo:  -o wide has the commands[    ({because:,})]")

	NoAnswerNow = define("no-answer-now", Remedy, always,
		"No undo command is offered, since the question has no answer now. Ask without --at to see why.")
	AllowedNow = define("allowed-now", Remedy, always, "Nothing needs undoing: the connection is allowed now, at {revisions}.")
	ChangedNow = define("changed-now", Remedy, always, "It {reason} now too, but more has changed. For the remedy, ask without --at.")
	InCluster  = define("in-cluster", Remedy, always, "Run that in cluster {name}.")
	AskPresent = define("ask-present", Remedy, always, "For a command that repairs it, ask without --at.")
)

// Side effects. A reason is "at least".
var (
	NoEffect      = define("no-effect", fragment, always, "opens and closes no other connection")
	UnknownEffect = define("unknown-effect", fragment, always, "may change other connections: there are too many to try")
	Opens         = define("opens", fragment, always, "opens [{reason} ]{count:other connection}")
	Closes        = define("closes", fragment, always, "closes [{reason} ]{count:other connection}")
	Redirects     = define("redirects", fragment, always, "sends {count:other connection} elsewhere")
	OtherRequests = define("other-requests", fragment, always, "allows other requests on {count:connection}")
	AlsoUndoes    = define("also-undoes", fragment, always, "also undoes {revisions}")
	// Example is one of these connections. Its reason says what happens to it.
	Example = define("example", fragment, always, "{reason} {client} -> {server}: {port}")
	// Effects is the sentence for all of them.
	Effects = define("effects", fragment, always, "That {because:, and}.")
)

// What has come of undoing changes in a copy of the state.
var (
	WorksWithout = define("works-without", Trial, wide, "Without {revisions}, the connection works.")
	NeverWorked  = define("never-worked", Trial, always, "The connection is not known to have worked before.")
	MayOpenMore  = define("may-open-more", Trial, wide, "But an undoing may open more than a new rule would.")
	WorkedAfter  = define("worked-after", Trial, wide, "Undoing {revisions} would help. "+
		"But the connection still worked after that, so something later has broken it, which cannot be undone.")
	AddressMoved = define("address-moved", Trial, always,
		"At {revisions}, DNS has given the client another address, which policy denies. The earlier one is allowed.")
	NoUndoing   = define("no-undoing", Trial, wide, "No revert helps, nor other labels.")
	NotFollowed = define("not-followed", Trial, always,
		"Nothing needs undoing. The backends or the owner of the address have not followed the last change.")
	NextQuery = define("next-query", Trial, wide, "Nothing needs undoing. The client's next DNS query opens the address.")
	Autopath  = define("autopath", Trial, always, "The client's next query does not help. "+
		"Its DNS server has answered for {found|another name}, with a search domain, as the plugin autopath of CoreDNS does. "+
		"Allow that name too.")
	TrialFailed  = define("trial-failed", Trial, kept, "It is not known whether an undoing helps[: {detail}].")
	WholeObjects = define("whole-objects", Trial, kept, "It is not known whether an undoing helps: a revert of whole objects does not.")
	TooManyTried = define("too-many-tried", Trial, kept,
		"It is not known whether an undoing helps: those of the changes since {revisions} do not.")
	Compacted     = define("compacted", Trial, kept, "No undoing of a change since {revisions} helps. The log has deleted earlier ones.")
	StrangerLabel = define("stranger-label", Trial, withUndo, "Without the label {found} of {subject}, the connection works. "+
		"New pods of that workload need other labels, or the service a narrower selector.")
	RevertRefused = define("revert-refused", Trial, withUndo, "But the log would refuse the revert[: {detail}].")
	OthersFail    = define("others-fail", Trial, withUndo,
		"Other pods of the workload would then fail. For a command that repairs one pod, ask about that pod.")
	OthersStay  = define("others-stay", Trial, withUndo, "The connection stays denied for other pods of the workload.")
	LookupStays = define("lookup-stays", Trial, withUndo, "The undoing does not repair the look-up.")
	Obstacle    = define("obstacle", Trial, kept, "That is not enough, since {because}")
	UntriedPort = define("untried-port", Trial, wide,
		"A new rule may not help: {server} has never answered on port {port}. For such a rule, ask about that backend.")
	MatchNodes = define("match-nodes", Trial, always,
		"A rule has the node's address in a CIDR, but that CIDR matches no nodes. To make the connection work, {reason}.")
	AskOwner = define("ask-owner", Trial, always, "Ask the owner of what has changed outside your namespaces, or an admin.")

	AssumesReports = define("assumes-reports", Trial, withUndo, "That assumes that the nodes then report what they did before.")
	AssumesReady   = define("assumes-ready", Trial, wide, "That assumes that the pods which Kubernetes then selects are ready.")
	AssumesRefuser = define("assumes-refuser", Trial, withUndo,
		"That assumes that {server} listens on port {port}. The last connection there was refused.")
	AssumesNewer = define("assumes-newer", Trial, withUndo,
		"That assumes that {server} listens on port {port}. It is newer than the last connection that worked.")
)

// Steps that no command takes.
var (
	RestartAgent = define("restart-agent", Trial, withUndo, "Start the agent of node {nodes} with {command} again.")
	OldSettings  = define("old-settings", Trial, withUndo, "Give the agents the earlier {wanted:and} again: {detail}.")
	CreateAgain  = define("create-again", Trial, withUndo,
		"{subject} must get its earlier ports and service account: create it again with these.")
	OnlyAudited = define("only-audited", Trial, withUndo,
		"Only audit mode has let it pass[ at {subject}], so a rule that allows it is the better repair.")
	ThenRun = define("then-run", Trial, withUndo, "Then run `{command}`.")
)
