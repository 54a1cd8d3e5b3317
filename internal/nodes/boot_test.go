package nodes

import (
	"flag"
	"slices"
	"strings"
	"testing"
)

var everything = flag.Bool("everything", false, "combine each case with all of the rare findings, not with one in turn")

// evidence has the values that a piece of evidence may have, besides its zero value.
type evidence []func(*BootEvidence)

var (
	settings = []evidence{
		{
			func(e *BootEvidence) { e.Token = true },
			func(e *BootEvidence) { e.Token, e.OwnCA = true, true },
			func(e *BootEvidence) { e.Token, e.Refused = true, "expired" },
			func(e *BootEvidence) { e.Token, e.OwnCA, e.Refused = true, true, "expired" },
		},
		{func(e *BootEvidence) { e.Reset = true }},
		{func(e *BootEvidence) { e.Shared = true }},
		{func(e *BootEvidence) { e.Registry = true }},
		{func(e *BootEvidence) { e.Gone = true }},
	}
	ofNewMachine = []evidence{
		{func(e *BootEvidence) { e.Older = "older" }},
		{func(e *BootEvidence) { e.Nested = "nested" }, func(e *BootEvidence) { e.Misplaced = "misplaced" }},
	}
	ofNode = []evidence{
		{func(e *BootEvidence) { e.Confirmed = true }},
		{func(e *BootEvidence) { e.NoState = true }},
		{func(e *BootEvidence) { e.Joined = true }},
		{func(e *BootEvidence) { e.Others = n2 }},
		{func(e *BootEvidence) { e.Copy = true }, func(e *BootEvidence) { e.Copy, e.Overtaken = true, true }},
		{func(e *BootEvidence) { e.Copied = true }},
		{func(e *BootEvidence) { e.LostRaft = "wal" }},
		{func(e *BootEvidence) { e.CAKey = true }},
		{func(e *BootEvidence) { e.Missing = "the kernel" }},
		{ // only a node with a certificate gets answers
			func(e *BootEvidence) { e.Certificate = true },
			func(e *BootEvidence) { e.Certificate, e.Leader = true, true },
			func(e *BootEvidence) { e.Certificate, e.RemovedBy = true, "n2" },
			func(e *BootEvidence) { e.Certificate, e.Leader, e.RemovedBy = true, true, "n2" },
		},
		{
			func(e *BootEvidence) { e.OtherCA = n2 },
			func(e *BootEvidence) { e.Silent = n2 },
			func(e *BootEvidence) { e.Ahead = BootAhead{Node: "n2", Revision: 9} },
			func(e *BootEvidence) { e.Ahead, e.TakeLater = BootAhead{Node: "n2", Revision: 9}, true },
			func(e *BootEvidence) { e.Ahead = BootAhead{Node: "n2", Revision: 9, MayVote: true} },
			func(e *BootEvidence) { e.Ahead = BootAhead{Node: "n2", Revision: 9, MayVote: true, Failed: "damaged"} },
		},
	}
	rare = []evidence{
		{func(e *BootEvidence) { e.Voter = false }},
		{func(e *BootEvidence) { e.Unwritable = "read-only" }},
		{func(e *BootEvidence) { e.Changed = true }, func(e *BootEvidence) { e.Removed = true }},
		{func(e *BootEvidence) { e.OtherName = "other name" }},
		{func(e *BootEvidence) { e.Twin = "192.0.2.1" }},
		{func(e *BootEvidence) { e.Decided = true }, func(e *BootEvidence) { e.Enforced = 1 }},
		{func(e *BootEvidence) { e.Create = true }},
		{func(e *BootEvidence) { e.Invited = true }, func(e *BootEvidence) { e.HadCA = true }},
		{func(e *BootEvidence) { e.Archive = true }},
	}
	n2 = []string{"n2"}
)

// combine calls visit with each combination of findings.
func combine(e *BootEvidence, findings []evidence, visit func(*BootEvidence)) {
	if len(findings) == 0 {
		visit(e)
		return
	}
	before := *e
	combine(e, findings[1:], visit)
	for _, set := range findings[0] {
		*e = before
		set(e)
		combine(e, findings[1:], visit)
	}
	*e = before
}

// broken returns the property that a decision breaks, or "".
func broken(e *BootEvidence, d BootDecision) string {
	is := func(steps ...BootStep) bool { return slices.Contains(steps, d.Step) }
	alone := is(Recover)
	votes := e.Voter && !e.Decided && is(Continue, AwaitMissing, Fetch, EpochDue)
	aloneUnasked := alone && !e.Confirmed && !e.Gone
	leftBehind := (e.RemovedBy != "" || e.Overtaken) && !e.Gone
	hasTwin := e.Known && e.Twin != "" && !e.Removed
	mayHaveHadCluster := e.Known || e.Older != "" || e.Registry
	mayHaveLog := e.Archive || e.Nested != ""
	isToJoin := (e.Shared || e.Token || e.Invited) && !e.Create && !e.Gone
	mayJoin := (e.Token || e.Invited) && e.Refused == ""
	mayBeginAgain := e.Create || e.Gone
	copiedAlone := is(EpochDue) && len(e.Others) == 0 && !e.Registry
	beginsUnasked := aloneUnasked || (copiedAlone && !e.Confirmed)
	startsWithoutCA := votes && !e.CAKey && (e.Certificate || e.HadCA)
	switch {
	case d.Reason == "":
		return "each decision has a reason"
	case alone && e.Leader:
		return "never two leaders: the cluster has one"
	case aloneUnasked && len(e.Others)+len(e.OtherCA) > 0:
		return "never two leaders: others may lead, and nobody has said that they are gone"
	case alone && (!e.Voter || leftBehind):
		return "never two leaders: the cluster continues without this node"
	case hasTwin && !is(Wait, Refuse, Join, Enter):
		return "two machines are never one node"
	case votes && (e.Copy || e.LostRaft != ""):
		return "a voter never votes as if it had what it has lost"
	case is(Create) && (mayHaveLog || (mayHaveHadCluster && !e.Gone)), is(Recover) && e.NoState:
		return "never an open cluster where evidence of an older one exists"
	case is(Create) && e.Misplaced != "" && !mayBeginAgain:
		return "only a command makes a new cluster of a machine that was a node"
	case is(Create, ReadArchive) && isToJoin:
		return "only a command creates the cluster of hosts that are to join"
	case aloneUnasked && e.Missing != "":
		return "only an operator gives up events that somebody remembers"
	case beginsUnasked && (e.Ahead.Node != "" || len(e.Silent) > 0):
		return "only an operator makes other nodes drop their later events"
	case is(TakeEvents) && !e.Ahead.MayVote && !e.TakeLater:
		return "only an operator believes a node that never votes"
	case startsWithoutCA, aloneUnasked && !e.CAKey && !e.Copy:
		return "only an operator replaces a lost CA"
	case is(Join, Rejoin) && !mayJoin, is(CatchUp) && !e.Leader:
		return "no caller makes a node give up its log"
	case e.Known && e.Unwritable != "" && !is(Wait):
		return "a node waits for its disk"
	case is(AwaitOperator) && (e.Confirmed || strings.Contains(d.Reason, "waits: .")):
		return "a node says what it waits for, and a confirmation ends that"
	}
	return ""
}

func TestAllCombinationsOfEvidence(t *testing.T) {
	seen, cases := map[BootStep]bool{}, 0
	check := func(e *BootEvidence) {
		d := DecideBoot(e)
		if property := broken(e, d); property != "" {
			t.Fatalf("%s\n%+v\n%+v", property, *e, d)
		}
		seen[d.Step] = true
		cases++
	}
	combine(new(BootEvidence), slices.Concat(settings, ofNewMachine, rare), check)
	turn := 0
	combine(&BootEvidence{BootDirectory: BootDirectory{Path: "dir", Known: true, Voter: true}}, slices.Concat(settings, ofNode),
		func(e *BootEvidence) {
			if *everything {
				combine(e, rare, check)
				return
			}
			turn++
			combine(e, rare[turn%len(rare):][:1], check)
		})
	if len(seen) != int(Recover)+1 {
		t.Errorf("some steps were never taken: %v", seen)
	}
	t.Log(cases, "cases")
}

// A node that always waits would have all those properties.
func TestOrdinaryStarts(t *testing.T) {
	node := BootDirectory{Known: true, Voter: true, Certificate: true, CAKey: true}
	joined := node
	joined.Joined, joined.Others = true, n2
	lost := joined
	lost.LostRaft = "raft.db"
	missing, other := BootDirectory{Misplaced: "mount it"}, node
	other.Misplaced = "restore the settings"
	for name, tc := range map[string]struct {
		BootEvidence
		want string
	}{
		"no settings":              {BootEvidence{}, "create"},
		"the list of all hosts":    {BootEvidence{BootSettings: BootSettings{Shared: true}}, "wait"},
		"the list and the command": {BootEvidence{BootSettings: BootSettings{Shared: true, Token: true, Create: true}}, "create"},
		"the list and a token":     {BootEvidence{BootSettings: BootSettings{Shared: true, Token: true}}, "join"},
		"its own token": {BootEvidence{BootSettings: BootSettings{Shared: true, Token: true, OwnCA: true}, BootDirectory: node},
			"continue"},
		"a token that was left": {BootEvidence{BootSettings: BootSettings{Token: true, OwnCA: true, Reset: true}, BootDirectory: joined},
			"continue"},
		"a missing disk":         {BootEvidence{BootDirectory: missing}, "wait"},
		"that, and a token":      {BootEvidence{BootSettings: BootSettings{Token: true}, BootDirectory: missing}, "join"},
		"that, and the command":  {BootEvidence{BootSettings: BootSettings{Create: true}, BootDirectory: missing}, "create"},
		"another node's state":   {BootEvidence{BootDirectory: other}, "wait"},
		"a lost term":            {BootEvidence{BootDirectory: lost, BootCluster: BootCluster{Leader: true}}, "catch up"},
		"a lost term and quorum": {BootEvidence{BootDirectory: lost}, "wait"},
		"that, confirmed":        {BootEvidence{BootSettings: BootSettings{Confirmed: true}, BootDirectory: lost}, "recover"},
	} {
		if d := DecideBoot(&tc.BootEvidence); d.Step.Action() != tc.want {
			t.Errorf("%s: %s because %s; want %s", name, d.Step.Action(), d.Reason, tc.want)
		}
	}
}
