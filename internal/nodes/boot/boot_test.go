package boot

import (
	"flag"
	"slices"
	"strings"
	"testing"
)

var everything = flag.Bool("everything", false, "combine each case with all of the rare findings, not with one in turn")

// finding has the values that a piece of evidence may have, besides its zero value.
type finding []func(*Evidence)

var (
	settings = []finding{
		{
			func(e *Evidence) { e.Token = true },
			func(e *Evidence) { e.Token, e.OwnCA = true, true },
			func(e *Evidence) { e.Token, e.Refused = true, "expired" },
			func(e *Evidence) { e.Token, e.OwnCA, e.Refused = true, true, "expired" },
		},
		{func(e *Evidence) { e.Reset = true }},
		{func(e *Evidence) { e.Shared = true }},
		{func(e *Evidence) { e.Registry = true }},
		{func(e *Evidence) { e.Gone = true }},
	}
	ofNewMachine = []finding{
		{func(e *Evidence) { e.Older = "older" }},
		{func(e *Evidence) { e.Nested = "nested" }, func(e *Evidence) { e.Misplaced = "misplaced" }},
	}
	ofNode = []finding{
		{func(e *Evidence) { e.Confirmed = true }},
		{func(e *Evidence) { e.NoState = true }},
		{func(e *Evidence) { e.Joined = true }},
		{func(e *Evidence) { e.Others = n2 }},
		{func(e *Evidence) { e.Copy = true }, func(e *Evidence) { e.Copy, e.Overtaken = true, true }},
		{func(e *Evidence) { e.Copied = true }},
		{func(e *Evidence) { e.LostRaft = "wal" }},
		{func(e *Evidence) { e.CAKey = true }},
		{func(e *Evidence) { e.Missing = "the kernel" }},
		{ // only a node with a certificate gets answers
			func(e *Evidence) { e.Certificate = true },
			func(e *Evidence) { e.Certificate, e.Leader = true, true },
			func(e *Evidence) { e.Certificate, e.RemovedBy = true, "n2" },
			func(e *Evidence) { e.Certificate, e.Leader, e.RemovedBy = true, true, "n2" },
		},
		{
			func(e *Evidence) { e.OtherCA = n2 },
			func(e *Evidence) { e.Silent = n2 },
			func(e *Evidence) { e.Ahead = Ahead{Node: "n2", Revision: 9} },
			func(e *Evidence) { e.Ahead, e.TakeLater = Ahead{Node: "n2", Revision: 9}, true },
			func(e *Evidence) { e.Ahead = Ahead{Node: "n2", Revision: 9, MayVote: true} },
			func(e *Evidence) { e.Ahead = Ahead{Node: "n2", Revision: 9, MayVote: true, Failed: "damaged"} },
		},
	}
	rare = []finding{
		{func(e *Evidence) { e.Voter = false }},
		{func(e *Evidence) { e.Unwritable = "read-only" }},
		{func(e *Evidence) { e.Changed = true }, func(e *Evidence) { e.Removed = true }},
		{func(e *Evidence) { e.OtherName = "other name" }},
		{func(e *Evidence) { e.Twin = "192.0.2.1" }},
		{func(e *Evidence) { e.Decided = true }, func(e *Evidence) { e.Enforced = 1 }},
		{func(e *Evidence) { e.Create = true }},
		{func(e *Evidence) { e.Invited = true }, func(e *Evidence) { e.HadCA = true }},
		{func(e *Evidence) { e.Archive = true }},
	}
	n2 = []string{"n2"}
)

// combine calls visit with each combination of findings.
func combine(e *Evidence, findings []finding, visit func(*Evidence)) {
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
func broken(e *Evidence, d Decision) string {
	is := func(steps ...Step) bool { return slices.Contains(steps, d.Step) }
	alone := is(Recover)
	votes := e.Voter && !e.Decided && is(Continue, Doubt, Fetch, EpochDue)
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
	seen, cases := map[Step]bool{}, 0
	check := func(e *Evidence) {
		d := Decide(e)
		if property := broken(e, d); property != "" {
			t.Fatalf("%s\n%+v\n%+v", property, *e, d)
		}
		seen[d.Step] = true
		cases++
	}
	combine(new(Evidence), slices.Concat(settings, ofNewMachine, rare), check)
	turn := 0
	combine(&Evidence{Directory: Directory{Path: "dir", Known: true, Voter: true}}, slices.Concat(settings, ofNode), func(e *Evidence) {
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
	node := Directory{Known: true, Voter: true, Certificate: true, CAKey: true}
	joined := node
	joined.Joined, joined.Others = true, n2
	lost := joined
	lost.LostRaft = "raft.db"
	missing, other := Directory{Misplaced: "mount it"}, node
	other.Misplaced = "restore the settings"
	for name, tc := range map[string]struct {
		Evidence
		want string
	}{
		"no settings":              {Evidence{}, "create"},
		"the list of all hosts":    {Evidence{Settings: Settings{Shared: true}}, "wait"},
		"the list and the command": {Evidence{Settings: Settings{Shared: true, Token: true, Create: true}}, "create"},
		"the list and a token":     {Evidence{Settings: Settings{Shared: true, Token: true}}, "join"},
		"its own token":            {Evidence{Settings: Settings{Shared: true, Token: true, OwnCA: true}, Directory: node}, "continue"},
		"a token that was left":    {Evidence{Settings: Settings{Token: true, OwnCA: true, Reset: true}, Directory: joined}, "continue"},
		"a missing disk":           {Evidence{Directory: missing}, "wait"},
		"that, and a token":        {Evidence{Settings: Settings{Token: true}, Directory: missing}, "join"},
		"that, and the command":    {Evidence{Settings: Settings{Create: true}, Directory: missing}, "create"},
		"another node's state":     {Evidence{Directory: other}, "wait"},
		"a lost term":              {Evidence{Directory: lost, Cluster: Cluster{Leader: true}}, "catch up"},
		"a lost term and quorum":   {Evidence{Directory: lost}, "wait"},
		"that, confirmed":          {Evidence{Settings: Settings{Confirmed: true}, Directory: lost}, "recover"},
	} {
		if d := Decide(&tc.Evidence); d.Step.Action() != tc.want {
			t.Errorf("%s: %s because %s; want %s", name, d.Step.Action(), d.Reason, tc.want)
		}
	}
}
