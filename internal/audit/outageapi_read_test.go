package audit

import (
	"context"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/miekg/dns"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// tape is the flow record of the node of default/web.
type tape struct {
	*memory
	flows []flows.Flow
}

func (r *tape) Read(_ context.Context, fromNS, toNS int64, flow func(*flows.Flow) error, _ func(flows.Gap) error) error {
	for _, f := range r.flows {
		if f.LastNS < fromNS || f.FirstNS > toNS {
			continue
		}
		if err := flow(&f); err != nil {
			return err
		}
	}
	return nil
}

// dial records a connection to the pod db-2 a second after the last thing.
func (r *tape) dial(works bool) *flows.Flow {
	r.now += second
	revision := r.Newest()
	f := flows.Flow{Count: 1, FirstNS: r.now, LastNS: r.now, FirstRevision: revision, LastRevision: revision}
	f.Key = flows.Key{
		SrcName: "default/web", Dst: netip.MustParseAddr("10.2.0.7"), DstName: "default/db-2",
		Protocol: policy.ProtoTCP, Port: 5432, Verdict: flows.Forwarded, Dialled: flows.Dialled{Service: "default/db", Port: 80},
	}
	f.Replies.Answered = flows.Tally{Count: 1, LastNS: r.now, Revision: revision}
	if !works {
		f.Replies = flows.Replies{Refused: f.Replies.Answered}
	}
	r.flows = append(r.flows, f)
	return &r.flows[len(r.flows)-1]
}

func (r *tape) lookUp(name string, code uint16) {
	f := r.dial(true)
	f.Protocol, f.Port, f.Dialled = policy.ProtoUDP, 53, flows.Dialled{}
	f.Request = flows.Request{Protocol: flows.ProtocolDNS, Host: name, QueryType: dns.TypeA, RCode: code}
}

// failing returns the links with runs for the period from a time until now.
func (r *tape) failing(fromNS int64, faults ...*varvev1.PathFault) []*varvev1.LinkHistory {
	r.t.Helper()
	read := reader{view: r.Log.View()}
	read.viewAt = func(at log.Revision) fsm.View {
		view, err := r.View(r.t.Context(), at)
		if err != nil {
			r.t.Fatal(err)
		}
		return view
	}
	before, err := checkpoint{}.advance(r.t.Context(), read, r, fromNS)
	read.fromNS, read.toNS, read.before = fromNS, r.now, before.links
	if err != nil || read.read(r.t.Context(), r) != nil {
		r.t.Fatal(err)
	}
	return slices.DeleteFunc(read.answer(faults).Links, func(l *varvev1.LinkHistory) bool { return len(l.Runs) == 0 })
}

func newTape(t *testing.T) *tape {
	r := &tape{memory: shop(t)}
	r.serve(dbService("clusterIP: 10.96.0.50, " + dbBackends))
	for range regularAfter {
		r.dial(true)
	}
	return r
}

func onlyRun(t *testing.T, links []*varvev1.LinkHistory) *varvev1.FailureRun {
	t.Helper()
	if len(links) != 1 || len(links[0].Runs) != 1 {
		t.Fatalf("got %v, want one run", links)
	}
	return links[0].Runs[0]
}

func wantNoRun(t *testing.T, links []*varvev1.LinkHistory) {
	t.Helper()
	if len(links) > 0 {
		t.Fatalf("got %v, want no run", links)
	}
}

func TestAFailureOutlastsItsClientsPatience(t *testing.T) {
	r := newTape(t)
	r.dial(false)
	r.dial(false)
	r.now += int64(3 * time.Hour)
	sinceNS := r.now
	if run := onlyRun(t, r.failing(sinceNS)); run.Failed != 2 || run.RecoveredUnixNs != 0 || run.Services[0].Name != "default/db" {
		t.Error(run)
	}
	answer := r.dial(true)
	if run := onlyRun(t, r.failing(sinceNS)); run.RecoveredUnixNs != answer.LastNS {
		t.Error(run)
	}
	r.now += longestRemission
	wantNoRun(t, r.failing(r.now))
	r.dial(false)
	r.now += lookBack + second
	wantNoRun(t, r.failing(r.now))
}

func TestANameCountsOnlyIfItHasResolved(t *testing.T) {
	r := newTape(t)
	const name = "db.default.svc.cluster.local"
	r.lookUp(name+".example.com", dns.RcodeNameError)
	r.lookUp(name, dns.RcodeSuccess)
	r.dial(true)
	wantNoRun(t, r.failing(0))
	sinceNS := r.now + 1
	r.lookUp(name, dns.RcodeNameError)
	links := r.failing(sinceNS)
	if run := onlyRun(t, links); links[0].To != name || links[0].Port != 80 || run.Failed != 1 {
		t.Error(links)
	}
}

func TestASilenceNeedsAReason(t *testing.T) {
	r := newTape(t)
	r.now += int64(time.Minute)
	wantNoRun(t, r.failing(0))
	wantNoRun(t, r.failing(0, &varvev1.PathFault{Node: "three", Fault: Blocked}))
	if run := onlyRun(t, r.failing(0, &varvev1.PathFault{Node: "two", Fault: Blocked})); !run.Silent {
		t.Error(run)
	}
	r.deleteService("default", "db")
	if run := onlyRun(t, r.failing(r.now)); !run.Silent || run.RecoveredUnixNs != 0 {
		t.Error(run)
	}
	r.serve(dbService("clusterIP: 10.96.0.50, " + dbBackends))
	answer := r.dial(true)
	answer.Dialled = flows.Dialled{} // the node that forwards a client may know the new service sooner
	if run := onlyRun(t, r.failing(0)); !run.Silent || run.RecoveredUnixNs != answer.FirstNS {
		t.Error(run)
	}
}

func TestProbesCountOnlyAfterThePodHasStarted(t *testing.T) {
	r := newTape(t)
	probe := func(works bool) {
		f := r.dial(works)
		f.SrcName, f.SrcIdentity, f.Dialled = "", abi.IdentityHost, flows.Dialled{}
	}
	probe(false)
	probe(true)
	wantNoRun(t, r.failing(0))
	probe(false)
	if run := onlyRun(t, r.failing(0)); !run.Direct || run.Failed != 1 {
		t.Error(run)
	}
}

func TestAnotherNodeFallsSilentWithTheServiceOfItsServer(t *testing.T) {
	r := newTape(t)
	server, _ := r.Log.View().Endpoint(fsm.ParseEndpointRef("default/db-2"))
	for i := range r.flows {
		f := &r.flows[i]
		f.SrcName, f.SrcIdentity, f.Dialled = "", abi.IdentityRemoteNode, flows.Dialled{}
		f.Dst, f.Port = server.IPv4, 80
	}
	r.now += int64(time.Minute)
	wantNoRun(t, r.failing(0))
	r.deleteService("default", "db")
	if run := onlyRun(t, r.failing(0)); !run.Silent || run.Services[0].Name != "default/db" {
		t.Error(run)
	}
}

func TestAStallAtTheServerLastsUntilItResumes(t *testing.T) {
	r := newTape(t)
	r.flows = nil
	stall := r.dial(true)
	stall.Replies = flows.Replies{AtServer: true, Stalled: stall.Replies.Answered}
	r.now += int64(time.Hour)
	sinceNS := r.now
	if run := onlyRun(t, r.failing(sinceNS)); run.StalledAtServer != 1 || run.RecoveredUnixNs != 0 {
		t.Error(run)
	}
	r.dial(true).Replies.AtServer = true
	if run := onlyRun(t, r.failing(sinceNS)); run.RecoveredUnixNs != r.now {
		t.Error(run)
	}
}

func TestTwoNodesSeeOneStall(t *testing.T) {
	if run := join(&varvev1.FailureRun{Stalled: 3}, &varvev1.FailureRun{StalledAtServer: 4}); attemptsIn(run) != 4 {
		t.Error(run)
	}
}

func TestAShortPeriodKnowsWhenItsFailuresBegan(t *testing.T) {
	r := newTape(t)
	sinceNS := r.dial(false).LastNS
	for range 20 {
		r.dial(true)
		r.dial(false)
	}
	if run := onlyRun(t, r.failing(r.now)); run.FromUnixNs != sinceNS || run.Failed != 1 {
		t.Error(run)
	}
}
