package finding

import (
	"cmp"
	"strings"

	"github.com/varve-net/varve/log"
)

// Change is an event that is behind an answer, or may be.
type Change struct {
	Kind      Kind[Change]
	Author    string
	Act       string `api:"Detail"` // the sentence of an [Act]
	Revisions []log.Revision
	TimeNS    int64
	More      uint64 `api:"Count"` // further changes of the author
	Diff      string `api:"Block"`
}

// Kinds of Change.
var (
	Caused      = variant[Change]("caused")
	Repaired    = variant[Change]("repaired")
	FromBirth   = variant[Change]("from-birth")
	Suspect     = variant[Change]("suspect")
	NodeSuspect = variant[Change]("node-suspect")
	Expired     = variant[Change]("expired")
	NotKept     = variant[Change]("not-kept")
)

func (f Change) say(c Clock) statement {
	who, when := cmp.Or(f.Author, "somebody"), revisions(f.Revisions...)
	switch f.Kind {
	case Repaired:
		return Cause.says(f.Kind, "Change: %s %s (%s).", who, f.Act, when).above(f.Diff)
	case FromBirth:
		return Cause.says(f.Kind, "It has been so since %s %s (%s).", who, f.Act, when).above(f.Diff)
	case Suspect:
		return Cause.says(f.Kind, "Since it last worked, %s %s (%s).", who, f.Act, when).above(f.Diff)
	case NodeSuspect:
		return Cause.says(f.Kind, "Since it last worked: %s (%s).", f.Act, when).above(f.Diff)
	case Expired:
		return Cause.says(f.Kind, "Cause: the address that the client learned at %s has expired.", when)
	case NotKept:
		return Cause.says(f.Kind, "Cause: %s, which the log no longer has.", when)
	}
	return Cause.says(f.Kind, "Cause: %s %s%s%s (%s).",
		who, f.Act, maybe(" at %s", c.time(f.TimeNS)), maybe(", and made %s", count(f.More, "more change")), when).above(f.Diff)
}

// WithoutDiff returns a finding about a change without its changed lines.
func WithoutDiff(f Finding) Finding {
	switch f := f.(type) {
	case Change:
		f.Diff = ""
		return f
	case Foreign:
		f.Diff = ""
		return f
	}
	return f
}

// Event is an event in full, for the wide answer.
type Event struct {
	Kind     Kind[Event]
	Revision log.Revision
	TimeNS   int64
	Author   string
	Text     string `api:"Detail"`
	Results  string `api:"Reason"` // of the last change: "from allowed to denied"
	Diff     string `api:"Block"`
}

// Kinds of Event.
var (
	LastChange = variant[Event]("last-change")
	Trigger    = variant[Event]("trigger")
	OneCause   = variant[Event]("one-cause")
	AlsoUndone = variant[Event]("also-undone")
)

func (f Event) say(c Clock) statement {
	event := sentence("%s%s%s: %s", revisions(f.Revision), maybe(", %s", c.time(f.TimeNS)), maybe(", by %s", f.Author), f.Text)
	switch f.Kind {
	case LastChange:
		return Cause.says(f.Kind, "Last changed %s by %s", f.Results, event).weighs(wide).above(f.Diff)
	case Trigger:
		return Cause.says(f.Kind, "The trigger, but not the cause, was %s", event).weighs(wide)
	case AlsoUndone:
		return Remedy.says(f.Kind, "That also undoes %s", event).weighs(wide)
	}
	return Cause.says(f.Kind, "One of the causes is %s", event).weighs(wide).above(f.Diff)
}

// EndOfTTL is the time at which a learned address has expired.
type EndOfTTL struct{ TimeNS int64 }

func (f EndOfTTL) say(c Clock) statement {
	return Cause.says("end-of-ttl", "The trigger was the end of a TTL at %s.", c.time(f.TimeNS)).weighs(wide)
}

// Unchanged says that the log has no change of the outcome.
type Unchanged struct{ Revision log.Revision }

func (f Unchanged) say(Clock) statement {
	return Cause.says("unchanged", "It has been so since the oldest record kept (%s).", revisions(f.Revision)).weighs(wide)
}

// NotEnough says that a second change denies the connection too.
type NotEnough struct {
	Revisions      []log.Revision // the first and the second
	Author, Detail string
}

func (f NotEnough) say(Clock) statement {
	return Caveat.says("not-enough", "Undoing revision %s is not enough. Without it, revision %s%s would have denied the connection%s.",
		item(f.Revisions, 0), item(f.Revisions, 1), maybe(", by %s,", f.Author), maybe(": %s", f.Detail)).weighs(wide)
}

// Act says what the author of an event has done.
type Act struct {
	Kind   Kind[Act]
	Object string `api:"Subject"` // with its kind: "policy shop/db"
}

// Kinds of Act.
var (
	Added   = variant[Act]("added")
	Created = variant[Act]("created")
	Changed = variant[Act]("changed")
	Deleted = variant[Act]("deleted")
)

func (f Act) say(Clock) statement {
	return fragment.says(f.Kind, "%s %s", f.Kind, cmp.Or(f.Object, "something outside your namespaces"))
}

// ActOf returns what an event of a kind has done to the object of its stream, which may be "".
func ActOf(eventKind, stream string) Act {
	topic, name, _ := strings.Cut(stream, "/")
	if topic == "policy" {
		name = policyName(name)
	}
	act := Act{Kind: Changed, Object: strings.TrimSpace(topic + " " + name)}
	switch {
	case strings.HasSuffix(eventKind, "-created"):
		act.Kind = Created
	case strings.HasSuffix(eventKind, "-deleted"):
		act.Kind = Deleted
	}
	return act
}

// Applied is the act of `varve apply`.
type Applied struct {
	Set    string `api:"Name"`
	Commit string `api:"Detail"`
}

func (f Applied) say(Clock) statement {
	return fragment.says("applied", "applied the set %s%s", f.Set, maybe(" from commit %s", f.Commit))
}

// Acts that name no object.
var (
	Reverted = remark("reverted", fragment, always, "reverted a change")
	Restored = remark("restored", fragment, always, "restored an earlier state")
)

var _ = register(EndOfTTL{}, Unchanged{}, NotEnough{}, Applied{})
