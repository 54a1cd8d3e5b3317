package finding

import (
	"cmp"

	"github.com/varve-net/varve/log"
)

// Counts has what the flow records have of a connection.
type Counts struct {
	Kind     Kind[Counts]
	Period   string    `api:"Reason"`
	Workload string    `api:"Subject"` // set if the counts are not only those of the pod
	Tallies  []Finding `api:"Because"`
}

// Kinds of Counts.
var (
	CountsInOrder     = variant[Counts]("counts")
	CountsThenAnswer  = variant[Counts]("counts-then-answer")
	CountsThenFailure = variant[Counts]("counts-then-failure")
)

func (f Counts) say(c Clock) statement {
	period := sentence("Last %s%s", f.Period, maybe(", for the workload %s", f.Workload))
	switch f.Kind {
	case CountsThenAnswer:
		return Evidence.says(f.Kind, "%s: %s. The last one was answered.", period, c.join(f.Tallies, ", "))
	case CountsThenFailure:
		return Evidence.says(f.Kind, "%s: %s. The last one failed.", period, c.join(f.Tallies, ", "))
	}
	return Evidence.says(f.Kind, "%s: %s.", period, cmp.Or(c.join(f.Tallies, ", then "), "connections without a result"))
}

// Tally is one of some [Counts].
type Tally struct {
	Kind  Kind[Tally]
	Count uint64
}

// Kinds of Tally.
var (
	CountAnswered = variant[Tally]("count-answered")
	CountRefused  = variant[Tally]("count-refused")
	CountNoReply  = variant[Tally]("count-unanswered")
	CountDropped  = variant[Tally]("count-dropped")
	CountStalled  = variant[Tally]("count-stalled")
)

func (f Tally) say(Clock) statement {
	switch f.Kind {
	case CountAnswered:
		return fragment.says(f.Kind, "%s answered", number(f.Count))
	case CountRefused:
		return fragment.says(f.Kind, "%s refused by the server", number(f.Count))
	case CountStalled:
		return fragment.says(f.Kind, "%s stalled", number(f.Count))
	case CountNoReply:
		return fragment.says(f.Kind, "%s unanswered", number(f.Count))
	}
	return fragment.says(f.Kind, "%s dropped", count(f.Count, "packet"))
}

// LastWorked is the last connection that was answered.
type LastWorked struct {
	Revision log.Revision
	TimeNS   int64
}

func (f LastWorked) say(c Clock) statement {
	return Evidence.says("last-worked", "One last worked at %s, at %s.", c.time(f.TimeNS), revisions(f.Revision)).weighs(wide)
}

// AllowedAgain is the end of a denial.
type AllowedAgain struct{ TimeNS int64 }

func (f AllowedAgain) say(c Clock) statement {
	return Evidence.says("allowed-again", "It is allowed again since %s.", c.time(f.TimeNS))
}

// OnlySummary names the flow that stands for a row of a summary.
type OnlySummary struct{ Client, Server, Port string }

func (f OnlySummary) say(Clock) statement {
	return Caveat.says("only-summary", "Only a summary of these flows is left. This explains the first one, from %s to %s on port %s.",
		f.Client, f.Server, f.Port)
}

// Covers says whose flow records an answer rests on, and for which period.
type Covers struct {
	Nodes           []string
	TimeNS, UntilNS int64
}

func (f Covers) say(c Clock) statement {
	return Evidence.says("covers", "Covers %s%s, from %s to %s",
		cmp.Or(count(uint64(len(f.Nodes)), "node"), "0 nodes"), maybe(" (%s)", list(f.Nodes)), c(f.TimeNS), c(f.UntilNS))
}

// Summaries says up to when some nodes have only summaries of their flows.
type Summaries struct {
	Nodes   []string
	UntilNS int64
}

func (f Summaries) say(c Clock) statement {
	return Evidence.says("summaries", "Only summaries exist of %s until %s", list(f.Nodes), c.time(f.UntilNS))
}

// What else there is to say of the evidence.
var (
	NoFlows     = remark("no-flows", Evidence, always, "There is no evidence: no such connection is recorded.")
	Unsettled   = remark("unsettled", Evidence, wide, "The record lacks the result or the time of further ones.")
	AllRequests = remark("all-requests", Evidence, wide, "That includes all requests on this port.")
	NoneWorked  = remark("none-worked", Evidence, wide, "None is known to have worked.")
)

// HubbleLimits says what a list of outages lacks if its flows are Hubble's.
var HubbleLimits = remark("hubble-limits", Caveat, always,
	"Hubble's flows do not show a transfer that hangs, a socket that the CNI refuses, or a failed lookup without a DNS rule.")

// Hidden stands for assumptions that a team may not see.
var Hidden = remark("hidden", Caveat, always,
	"The answer assumes something about objects outside your namespaces; an admin who asks the same sees what.")

var _ = register(LastWorked{}, AllowedAgain{}, OnlySummary{}, Covers{}, Summaries{})
