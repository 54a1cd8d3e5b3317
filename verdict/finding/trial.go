package finding

import (
	"cmp"

	"github.com/varve-net/varve/log"
)

// Tried says what has come of undoing some revisions in a copy of the state.
type Tried struct {
	Kind      Kind[Tried]
	Revisions []log.Revision
}

// Kinds of Tried.
var (
	WorksWithout = variant[Tried]("works-without")
	WorkedAfter  = variant[Tried]("worked-after")
	AddressMoved = variant[Tried]("address-moved")
)

func (f Tried) say(Clock) statement {
	switch f.Kind {
	case WorkedAfter:
		return Trial.says(f.Kind, "Undoing %s would help. But the connection still worked after that, "+
			"so something later has broken it, which cannot be undone.", revisions(f.Revisions...)).weighs(wide)
	case AddressMoved:
		return Trial.says(f.Kind, "At %s, DNS has given the client another address, which policy denies. The earlier one is allowed.",
			revisions(f.Revisions...))
	}
	return Trial.says(f.Kind, "Without %s, the connection works.", revisions(f.Revisions...)).weighs(wide)
}

// Autopath says that the DNS server has answered for another name.
type Autopath struct {
	Client   string
	Answered string `api:"Found"`
}

func (f Autopath) say(Clock) statement {
	return Trial.says("autopath", "The client's next query does not help. Its DNS server has answered for %s, with a search domain, "+
		"as the plugin autopath of CoreDNS does. Allow that name too.", cmp.Or(f.Answered, "another name"))
}

// StrangerLabel names the label by which a service has caught another workload.
type StrangerLabel struct {
	Subject string
	Label   string `api:"Found"`
}

func (f StrangerLabel) say(Clock) statement {
	return Trial.says("stranger-label", "Without the label %s of %s, the connection works. "+
		"New pods of that workload need other labels, or the service a narrower selector.", f.Label, f.Subject).weighs(withUndo)
}

// RevertRefused says why the log would refuse the undo.
type RevertRefused struct{ Detail string }

func (f RevertRefused) say(Clock) statement {
	return Trial.says("revert-refused", "But the log would refuse the revert%s.", maybe(": %s", f.Detail)).weighs(withUndo)
}

// Obstacle is a second connection that must be repaired too.
type Obstacle struct{ Because []Finding }

func (f Obstacle) say(c Clock) statement {
	return Trial.says("obstacle", "That is not enough, since %s", c.join(f.Because, " ")).weighs(kept)
}

// Listener says that a remedy leads to a port on which nothing may listen.
type Listener struct {
	Kind         Kind[Listener]
	Server, Port string
}

// Kinds of Listener.
var (
	UntriedPort    = variant[Listener]("untried-port")
	AssumesRefuser = variant[Listener]("assumes-refuser")
	AssumesNewer   = variant[Listener]("assumes-newer")
)

func (f Listener) say(Clock) statement {
	const assumes = "That assumes that %s listens on port %s. "
	switch f.Kind {
	case AssumesRefuser:
		return Trial.says(f.Kind, assumes+"The last connection there was refused.", f.Server, f.Port).weighs(withUndo)
	case AssumesNewer:
		return Trial.says(f.Kind, assumes+"It is newer than the last connection that worked.", f.Server, f.Port).weighs(withUndo)
	}
	return Trial.says(f.Kind, "A new rule may not help: %s has never answered on port %s. For such a rule, ask about that backend.",
		f.Server, f.Port).weighs(wide)
}

// MatchNodes names the setting with which a CIDR would match a node.
type MatchNodes struct {
	Remedy string `api:"Reason"`
}

func (f MatchNodes) say(Clock) statement {
	return Trial.says("match-nodes", "A rule has the node's address in a CIDR, but that CIDR matches no nodes. "+
		"To make the connection work, %s.", f.Remedy)
}

// RestartAgent is a step of an undo that no command takes.
type RestartAgent struct {
	Node  string
	Flags string `api:"Command"`
}

func (f RestartAgent) say(Clock) statement {
	return Trial.says("restart-agent", "Start the agent of node %s with %s again.", f.Node, f.Flags).weighs(withUndo)
}

// OldSettings is such a step for the settings of all policies.
type OldSettings struct {
	Settings []string `api:"Wanted"`
	Values   string   `api:"Detail"`
}

func (f OldSettings) say(Clock) statement {
	return Trial.says("old-settings", "Give the agents the earlier %s again: %s.", listWith(f.Settings, " and "), f.Values).weighs(withUndo)
}

// CreateAgain is such a step for a pod.
type CreateAgain struct{ Subject string }

func (f CreateAgain) say(Clock) statement {
	return Trial.says("create-again", "%s must get its earlier ports and service account: create it again with these.",
		f.Subject).weighs(withUndo)
}

// ThenRun is a command that helps only after such a step.
type ThenRun struct{ Command string }

func (f ThenRun) say(Clock) statement {
	return Trial.says("then-run", "Then run `%s`.", f.Command).weighs(withUndo)
}

// OnlyAudited says that an undo would bring audit mode back.
type OnlyAudited struct{ Subject string }

func (f OnlyAudited) say(Clock) statement {
	return Trial.says("only-audited", "Only audit mode has let it pass%s, so a rule that allows it is the better repair.",
		maybe(" at %s", f.Subject)).weighs(withUndo)
}

// What else has come of undoing changes.
var (
	NeverWorked = remark("never-worked", Trial, always, "The connection is not known to have worked before.")
	MayOpenMore = remark("may-open-more", Trial, wide, "But an undoing may open more than a new rule would.")
	NoUndoing   = remark("no-undoing", Trial, wide, "No revert helps, nor other labels.")
	NotFollowed = remark("not-followed", Trial, always,
		"Nothing needs undoing. The backends or the owner of the address have not followed the last change.")
	NextQuery  = remark("next-query", Trial, wide, "Nothing needs undoing. The client's next DNS query opens the address.")
	OthersFail = remark("others-fail", Trial, withUndo,
		"Other pods of the workload would then fail. For a command that repairs one pod, ask about that pod.")
	OthersStay     = remark("others-stay", Trial, withUndo, "The connection stays denied for other pods of the workload.")
	LookupStays    = remark("lookup-stays", Trial, withUndo, "The undoing does not repair the look-up.")
	AskOwner       = remark("ask-owner", Trial, always, "Ask the owner of what has changed outside your namespaces, or an admin.")
	AssumesReports = remark("assumes-reports", Trial, withUndo, "That assumes that the nodes then report what they did before.")
	AssumesReady   = remark("assumes-ready", Trial, wide, "That assumes that the pods which Kubernetes then selects are ready.")
)

var _ = register(
	Autopath{}, StrangerLabel{}, RevertRefused{}, Obstacle{}, MatchNodes{}, RestartAgent{}, OldSettings{}, CreateAgain{},
	ThenRun{}, OnlyAudited{},
)
