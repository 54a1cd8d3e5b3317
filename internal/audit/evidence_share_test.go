package audit

import (
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	client2  = "client-7d9f8b6c5d-ccccc"
	database = "198.51.100.1"
)

func TestWhatTheFailingAttemptsHaveInCommon(t *testing.T) {
	for name, c := range map[string]struct {
		fails func(from, to string) bool
		want  string
	}{
		"a backend": {func(_, to string) bool { return to == api2 }, "about half of the attempts (10 of 19), only at default/" + api2 + "."},
		"a node":    {func(from, _ string) bool { return from == client }, "about half of the attempts (10 of 20), all from node one."},
		"a path": {
			func(from, to string) bool { return from == client && to == api2 },
			"about 26% of the attempts (5 of 19), all from node one, only at default/" + api2 + ".",
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := workingAPI(t)
			r.must(r.pod("two", "default", client2, 23, app("client")))
			for range 5 {
				for _, from := range []string{client, client2} {
					for _, to := range []string{api1, api2} {
						r.connect(from, to, 8080, map[bool]string{true: unanswered, false: answered}[c.fails(from, to)])
					}
				}
			}
			r.expect(clientToAPI, Unanswered, true, "It fails in part: "+c.want)
		})
	}
}

func TestATotalFailureHasNoShare(t *testing.T) {
	r := workingAPI(t)
	for range 5 {
		r.connect(client, api1, 8080, refused)
		r.connect(client, api2, 8080, refused)
	}
	if found := r.expect(clientToAPI, Refused, true); finding.Contains[finding.Partial](found.Evidence.Findings) {
		t.Error(finding.Text(found.Evidence.Findings...))
	}
}

func TestAServerThatAnswersOthersIsNotDown(t *testing.T) {
	r := workingAPI(t)
	question := client + " " + database + " 5432"
	r.connect(client, database, 5432, answered)
	r.connect(client, database, 5432, unanswered)
	r.expect(question, Unanswered, true, "The server is down")
	r.connect("db-2", database, 5432, answered)
	found := r.expect(question, Unanswered, true, "but it answers others")
	if text := finding.Text(found.Evidence.Findings...); strings.Contains(text, "down") {
		t.Error(text)
	}
}

func TestAFailureNowAndThenCountsUntilItStaysAway(t *testing.T) {
	r := workingAPI(t)
	answer := func(times int) {
		for range times {
			r.connect(client, api2, 8080, answered)
		}
	}
	r.connect(client, api2, 8080, refused)
	sinceNS := r.now
	for range 2 {
		answer(4)
		r.expect(clientToAPI, Answered, false) // it may have restarted
		r.connect(client, api2, 8080, refused)
	}
	answer(4)
	found := r.expect(clientToAPI, Refused, true, "and accepts others", "about 20% of the attempts (3 of 15).")
	if found.Evidence.FailingSinceNS != sinceNS {
		t.Errorf("it fails since %d, want %d", found.Evidence.FailingSinceNS, sinceNS)
	}
	answer(17)
	r.expect(clientToAPI, Answered, false)
}

func TestAFewLossesAmongManyAnswersAreNoFailure(t *testing.T) {
	r := workingAPI(t)
	for range 4 {
		r.connect(client, api1, 8080, unanswered)
		r.connect(client, api1, 8080, answered)
		last := &r.flows["one"][len(r.flows["one"])-1]
		last.Count, last.Replies.Answered.Count = 1000, 1000
	}
	r.expect(clientToAPI, Answered, false)
}

func TestAStallThatOnlyTheServersNodeSees(t *testing.T) {
	r := workingAPI(t)
	for range 4 {
		r.connect(client, api2, 8080, answered)
		last := &r.flows["two"][len(r.flows["two"])-1]
		last.Replies.Stalled = flows.Tally{Count: 1, LastNS: last.LastNS + 1000, Revision: last.LastRevision}
		r.connect(client, api1, 8080, answered)
	}
	r.expect(clientToAPI, Stalled, true, "pass the handshake, and then hang", "4 stalled")
	probesFind(TooLarge)(r)
	r.expect(clientToAPI, MTU, true, "Packets of 1450 bytes get lost")
}

func TestTheKubeletIsNoClientOfAService(t *testing.T) {
	r := workingAPI(t)
	node, _ := r.Log.View().Node("one")
	r.connect(client, api1, 8080, refused)
	probe := &r.flows["one"][len(r.flows["one"])-1]
	probe.Src, probe.SrcName, probe.SrcIdentity = node.Addresses[0], "", abi.IdentityHost
	r.expect("node:one "+api1+" 8080", Refused, true)
	r.expect("node:one service:api 80", None, false)
	probe.Dialled = flows.Dialled{Service: "default/api", Port: 80}
	r.expect("node:one service:api 80", Refused, true)
}

func TestARepairedPathStillExplainsItsFailures(t *testing.T) {
	r := workingAPI(t)
	r.connect(client, api2, 8080, lost)
	r.lastFaults = []PathFault{{Node: "two", Fault: Blocked, FromNS: r.now - int64(time.Hour), UntilNS: r.now - int64(time.Minute)}}
	r.expect(clientToAPI, Unanswered, true, "It is not known whether it has arrived")
	r.lastFaults[0].UntilNS = r.now
	r.expect(clientToAPI, Unreachable, true, "Probably a firewall drops the tunnel")
}

func TestARefusalAtTheServiceEndsWithAnswersOfItsBackends(t *testing.T) {
	r := workingAPI(t)
	r.connect(client, "10.96.0.60", 80, dropped)
	r.flows["one"][len(r.flows["one"])-1].Reason = abi.NoBackend
	r.expect(clientToAPI, Dropped, true, "no backend on this node")
	for range 6 {
		r.connect(client, api1, 8080, answered)
	}
	r.expect(clientToAPI, Answered, false)
}

// A row of drops that goes on after the asked time has only the time of its first drop.
func TestTheNodesFirewallExplainsAPastFailure(t *testing.T) {
	for _, result := range []string{unanswered, refused} {
		r := workingAPI(t)
		r.connect(client, database, 5432, answered)
		r.connect(client, database, 5432, dropped)
		drops := &r.flows["one"][len(r.flows["one"])-1]
		drops.Reason, drops.Count = abi.NodeFirewall, 20
		drops.LastNS += blockTime
		r.connect(client, database, 5432, result)
		a := &Auditor{Past: r.memory}
		question := dialled(t, client+" "+database+" 5432")
		found, err := a.Investigate(t.Context(), question, r.Newest(), Sources{Flows: r.source, UntilNS: r.now, Whole: a})
		if err != nil {
			t.Fatal(err)
		}
		if !finding.Has(found.Evidence.Findings, finding.NodeFirewall) {
			t.Errorf("%s: %s", result, finding.Text(found.Evidence.Findings...))
		}
	}
}
