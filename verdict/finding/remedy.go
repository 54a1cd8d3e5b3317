package finding

import "github.com/varve-net/varve/log"

// Undo has the command that undoes the causes, or a block of several. Because has the side effects.
type Undo struct {
	Kind           Kind[Undo]
	Command, Block string
	Count          uint64
	Because        []Finding
}

// Kinds of Undo.
var (
	UndoOne  = variant[Undo]("undo")
	UndoMany = variant[Undo]("undo-many")
)

func (f Undo) say(Clock) statement {
	if f.Kind == UndoMany {
		return Remedy.says(f.Kind, "Undo:  run these %s commands%s", number(f.Count), effectsOf(f.Because)).weighs(withUndo).above(f.Block)
	}
	return Remedy.says(f.Kind, "Undo:  %s%s", f.Command, effectsOf(f.Because)).weighs(withUndo)
}

func (f Undo) pointer() statement {
	return Remedy.says(f.Kind, "Undo:  -o wide has the commands%s", effectsOf(f.Because))
}

// Allow has the narrowest policy that allows the connection. Because has the side effects.
type Allow struct {
	Command    string
	Manifest   string `api:"Block"` // the rest of the command
	PolicyKind string `api:"Reason"`
	Because    []Finding
}

func (f Allow) say(c Clock) statement {
	return Remedy.says("allow", "Allow: %s%s", f.Command, maybe(effectsGap+"# %s", c.join(f.Because, ", "))).above(f.Manifest)
}

func (f Allow) pointer() statement {
	return Remedy.says("allow", "Allow: -o wide has a %s for just this connection%s", f.PolicyKind, effectsOf(f.Because))
}

func effectsOf(all []Finding) clause { return maybe(effectsGap+"(%s)", Clock(UTC).join(all, ", ")) }

// AllowedNow says that a past denial is over.
type AllowedNow struct{ Revision log.Revision }

func (f AllowedNow) say(Clock) statement {
	return Remedy.says("allowed-now", "Nothing needs undoing: the connection is allowed now, at %s.", revisions(f.Revision))
}

// ChangedNow says that the remedy of the past does not fit the present.
type ChangedNow struct {
	State string `api:"Reason"` // "fails" or "is denied"
}

func (f ChangedNow) say(Clock) statement {
	return Remedy.says("changed-now", "It %s now too, but more has changed. For the remedy, ask without --at.", f.State)
}

// InCluster says where a remedy must run.
type InCluster struct{ Name string }

func (f InCluster) say(Clock) statement {
	return Remedy.says("in-cluster", "Run that in cluster %s.", f.Name)
}

// Why an answer about the past has no remedy.
var (
	NoAnswerNow = remark("no-answer-now", Remedy, always,
		"No undo command is offered, since the question has no answer now. Ask without --at to see why.")
	AskPresent = remark("ask-present", Remedy, always, "For a command that repairs it, ask without --at.")
)

// SideEffect counts the other connections that a remedy changes.
type SideEffect struct {
	Kind  Kind[SideEffect]
	Count uint64
	Bound string `api:"Reason"` // "at least", or empty
}

// Kinds of SideEffect.
var (
	Opens         = variant[SideEffect]("opens")
	Closes        = variant[SideEffect]("closes")
	Redirects     = variant[SideEffect]("redirects")
	OtherRequests = variant[SideEffect]("other-requests")
)

func (f SideEffect) say(Clock) statement {
	others := count(f.Count, "other connection")
	switch f.Kind {
	case Redirects:
		return fragment.says(f.Kind, "sends %s elsewhere", others)
	case OtherRequests:
		return fragment.says(f.Kind, "allows other requests on %s", count(f.Count, "connection"))
	}
	return fragment.says(f.Kind, "%s %s%s", f.Kind, maybe("%s ", f.Bound), others)
}

// Side effects without a count.
var (
	NoEffect      = remark("no-effect", fragment, always, "opens and closes no other connection")
	UnknownEffect = remark("unknown-effect", fragment, always, "may change other connections: there are too many to try")
)

// AlsoUndoes names the later changes that an undo takes back too.
type AlsoUndoes struct{ Revisions []log.Revision }

func (f AlsoUndoes) say(Clock) statement {
	return fragment.says("also-undoes", "also undoes %s", revisions(f.Revisions...))
}

// Example is a connection that a remedy changes.
type Example struct {
	Client, Server, Port string
	Change               string `api:"Reason"`
}

func (f Example) say(Clock) statement {
	return fragment.says("example", "%s %s -> %s: %s", f.Change, f.Client, f.Server, f.Port)
}

// Examples has such connections, for the wide answer.
type Examples struct {
	Remedy string    `api:"Reason"`
	All    []Finding `api:"Because"`
}

func (f Examples) say(c Clock) statement {
	return Remedy.says("examples", "For example, %s %s.", f.Remedy, c.join(f.All, "; ")).weighs(wide)
}

// Effects is the sentence for all side effects.
type Effects struct {
	All []Finding `api:"Because"`
}

func (f Effects) say(c Clock) statement {
	return fragment.says("effects", "That %s.", c.join(f.All, ", and "))
}

var _ = register(Allow{}, AllowedNow{}, ChangedNow{}, InCluster{}, AlsoUndoes{}, Example{}, Examples{}, Effects{})
