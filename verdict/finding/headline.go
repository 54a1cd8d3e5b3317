package finding

import (
	"cmp"

	"github.com/varve-net/varve/log"
)

// Link is a client with what it dials: a server or a service.
type Link struct {
	Client, Server, Service, Port string
	Request                       string `api:"Detail"`
}

func (f Link) say(Clock) statement {
	return fragment.says("link", "%s -> %s%s", f.Client, f.dialled(), maybe(", %s", f.Request))
}

func (f Link) dialled() string {
	return hostPort(cmp.Or(sentence("service %s", f.Service), f.Server), f.Port)
}

// Outcome is the first line of an answer. Scripts read its first word.
type Outcome struct {
	Kind Kind[Outcome]
	Link
	Word     string `api:"Reason"`
	Revision log.Revision
	TimeNS   int64
}

// Kinds of Outcome.
var (
	Since   = variant[Outcome]("since")
	AtState = variant[Outcome]("at-state")
	Failing = variant[Outcome]("failing")
	// Passing and WithoutReplies come with the gaps PacketsPass and RepliesMissing.
	Passing        = variant[Outcome]("passing")
	WithoutReplies = variant[Outcome]("without-replies")
)

func (f Outcome) say(c Clock) statement {
	switch f.Kind {
	case Since:
		return Headline.says(f.Kind, "%s since %s: %s", f.Word, c.time(f.TimeNS), Text(f.Link))
	case Failing:
		return Headline.says(f.Kind, "%s, but failing%s: %s", f.Word, maybe(" since %s", c.time(f.TimeNS)), Text(f.Link))
	case Passing:
		return Headline.says(f.Kind, "%s, but passing against the policies: %s", f.Word, Text(f.Link))
	case WithoutReplies:
		return Headline.says(f.Kind, "%s, but no reply is recorded: %s", f.Word, Text(f.Link))
	}
	return Headline.says(f.Kind, "%s at %s: %s", f.Word, revisions(f.Revision), Text(f.Link))
}

// Outage is the first line of an entry of `varve audit outages`.
type Outage struct {
	Kind Kind[Outage]
	Link
	Attempts        uint64 `api:"Count"`
	TimeNS, UntilNS int64
}

// Kinds of Outage.
var (
	OutageOpen = variant[Outage]("outage")
	OutageOver = variant[Outage]("outage-ended")
)

func (f Outage) say(c Clock) statement {
	attempts := cmp.Or(count(f.Attempts, "attempt"), "its client has fallen silent")
	if f.Kind == OutageOver {
		return Headline.says(f.Kind, "was broken from %s to %s: %s (%s)", c.time(f.TimeNS), c.time(f.UntilNS), Text(f.Link), attempts)
	}
	return Headline.says(f.Kind, "broken since %s: %s (%s)", c.time(f.TimeNS), Text(f.Link), attempts)
}

// AlsoBroken has further links of an outage.
type AlsoBroken struct {
	Links []Finding `api:"Because"`
	More  uint64    `api:"Count"`
}

func (f AlsoBroken) say(c Clock) statement {
	return Headline.says("also-broken", "Also %s%s.", c.join(f.Links, "; "), maybe("; and %s more", number(f.More)))
}

// DropEvent is the first sentence of a pod's event.
type DropEvent struct {
	What          string `api:"Reason"`
	Direction     string // "to" or "from"
	Subject, Port string
	MorePorts     uint64 `api:"Count"`
	TimeNS        int64
	Example       string `api:"Detail"`
}

func (f DropEvent) say(c Clock) statement {
	return Headline.says("drop-event", "%s %s %s on %s%s%s.%s", f.What, f.Direction, f.Subject, f.Port,
		maybe(" and at least %s more", number(f.MorePorts)), maybe(" since %s", c.time(f.TimeNS)), maybe(" Example: %s.", f.Example))
}

var _ = register(Link{}, AlsoBroken{}, DropEvent{})
