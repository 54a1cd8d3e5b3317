package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/server/offline"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
)

var auditSection = section{
	name: "audit", run: runAudit,
	figures: []figure{
		{"`audit why` as a command, ms", cell{whyMetric, "", ownRow}},
		{"the state at a revision, ms", cell{"ms", "", askCold}},
		{"then 100 revisions later, ms", cell{"ms", "", askNext}},
		{"`audit why`, without the start of a process, ms", cell{"ms", "", askWhy}},
		{"`audit bisect`, ms", cell{"ms", "", askBisect}},
		{"`audit diff` of 1,000 revisions, ms", cell{"ms", "", askDiff}},
	},
}

// Audit has the times of each question that a process asked about one history, in milliseconds.
type Audit map[string][]float64

// The questions, as the report names them.
const (
	askCold       = "the state"
	askNext       = "the state 100 revisions later"
	askTables     = "a node's tables"
	askTablesNext = "a node's tables 100 revisions later"
	askDiff       = "diff of 1,000 revisions: events, state, tables"
	askWhy        = "why a connection was allowed"
	askCauses     = "why a connection was denied, with the trial of its causes"
	askFlip       = "its last change alone (bisect --at)"
	askBisect     = "which event last changed that (bisect)"
	askAll        = "all events that changed it (bisect --all)"
	askProvenance = "why the address map has a row (provenance)"
	askReplay     = "replay of 20,000 flows under another policy"
)

// flowsAsked is how many recorded flows a replay looks through.
const flowsAsked = 20_000

// runAudit makes a history, and measures `audit why` as a command. Then it starts a process that makes a flow record,
// and asks every kind of audit question.
// For each question it opens the archive again, except for those with "100 revisions later".
func runAudit(ctx context.Context, p *plan, out sink) error {
	column := counted(p.replay, "event")
	dir := filepath.Join(p.dir, "audit")
	defer os.RemoveAll(dir)
	h, err := makeWhyHistory(ctx, p, dir, p.replay)
	if err != nil {
		return err
	}
	if err := measureWhy(ctx, p, out, h); err != nil {
		return err
	}
	var all Audit
	if err := runSelf(ctx, &all, "audit", "-dir", dir, "-events", fmt.Sprint(p.replay), "-rounds", fmt.Sprint(min(p.rounds, otherRounds))); err != nil {
		return err
	}
	for _, what := range []string{askCold, askNext, askTables, askTablesNext, askDiff, askWhy, askCauses, askFlip, askBisect, askAll, askProvenance, askReplay} {
		for _, ms := range all[what] {
			out.add("ms", column, what, ms)
		}
	}
	return nil
}

func auditCommand(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	fs := flag.NewFlagSet("audit", flag.ContinueOnError)
	fs.SetOutput(stderr)
	dir := fs.String("dir", "", "state directory")
	events := fs.Int("events", 0, "events in its history")
	rounds := fs.Int("rounds", 0, "how often each question is asked")
	if err := fs.Parse(args); err != nil {
		return err
	}
	a := &auditing{dir: *dir, m: genhistory.Whole(*events), random: rand.New(rand.NewPCG(1, 2)), out: Audit{}}
	if err := a.makeFlows(); err != nil {
		return err
	}
	for range *rounds {
		if err := a.round(ctx); err != nil {
			return err
		}
	}
	return json.NewEncoder(stdout).Encode(a.out)
}

// auditing asks questions and records how long the answers take.
type auditing struct {
	dir    string
	m      genhistory.Mix
	random *rand.Rand
	out    Audit
	client *api.Client
}

// fresh opens the archive, calls ask, and closes the archive again.
func (a *auditing) fresh(ctx context.Context, ask func() error) error {
	s, err := offline.Serve(ctx, offline.Config{Path: a.dir, Node: genhistory.Node(0), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	if a.client, err = s.Client(); err == nil {
		err = ask()
		a.client.Close()
	}
	return errors.Join(err, s.Close())
}

// timed calls ask and records how long it takes.
func (a *auditing) timed(what string, ask func() error) error {
	began := time.Now()
	err := ask()
	a.out[what] = append(a.out[what], time.Since(began).Seconds()*1e3)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// round asks each question once.
func (a *auditing) round(ctx context.Context) error {
	at := 1000 + a.random.IntN(a.m.Events-2000)
	pair := a.random.IntN(a.m.Endpoints)
	allowed, err := a.withOutcome(ctx, "allowed", max(at, whySetUp), pair)
	if err != nil {
		return err
	}
	from, to := allowed.From, allowed.To
	denied, err := a.withOutcome(ctx, "denied", max(at, a.m.Events/2), pair) // the policies come after the endpoints
	if err != nil {
		return err
	}
	flip := func() error {
		_, err := a.client.Audit.Bisect(ctx, connect.NewRequest(&varvev1.BisectRequest{From: denied.From, To: denied.To, Port: denied.Port, At: denied.At}))
		return err
	}
	state := func(at int, node string) func() error {
		return func() error {
			_, err := a.client.Audit.At(ctx, connect.NewRequest(&varvev1.AuditAtRequest{At: fmt.Sprint(at), Node: node, Summary: true}))
			return err
		}
	}
	for _, asked := range [][]struct {
		what string
		ask  func() error
	}{
		{{askCold, state(at, "")}, {askNext, state(at+100, "")}},
		{{askTables, state(at, genhistory.Node(0))}, {askTablesNext, state(at+100, genhistory.Node(0))}},
		{{askDiff, func() error { return a.diff(ctx, at, at+1000) }}},
		{{askWhy, func() error { return a.why(ctx, allowed, "allowed") }}},
		{{askCauses, func() error { return a.why(ctx, denied, "denied") }}},
		{{askFlip, flip}},
		{{askBisect, func() error { return a.bisect(ctx, from, to, false) }}},
		{{askAll, func() error { return a.bisect(ctx, from, to, true) }}},
		{{askProvenance, func() error { return a.provenance(ctx, at) }}},
		{{askReplay, func() error { return a.replay(ctx) }}},
	} {
		err := a.fresh(ctx, func() error {
			for _, q := range asked {
				if err := a.timed(q.what, q.ask); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// withOutcome returns a question that has an outcome at a revision. It tries the pairs from a given one on.
func (a *auditing) withOutcome(ctx context.Context, outcome string, at, pair int) (q *varvev1.WhyRequest, err error) {
	err = a.fresh(ctx, func() error {
		// With the whole state in memory, each try is short.
		if _, err := a.client.Audit.At(ctx, connect.NewRequest(&varvev1.AuditAtRequest{At: fmt.Sprint(at), Summary: true})); err != nil {
			return err
		}
		for i := range a.m.Endpoints {
			q = &varvev1.WhyRequest{From: a.pod((pair + i) % a.m.Endpoints), To: a.pod((pair + i + a.m.Namespaces) % a.m.Endpoints), Port: "80", At: fmt.Sprint(at)}
			r, err := a.client.Audit.Bisect(ctx, connect.NewRequest(&varvev1.BisectRequest{From: q.From, To: q.To, Port: q.Port, Since: q.At, At: q.At}))
			if err != nil || r.Msg.Outcome == outcome {
				return err
			}
		}
		return fmt.Errorf("no connection is %s at revision %d", outcome, at)
	})
	return q, err
}

// pod returns the name of the i-th generated endpoint.
func (a *auditing) pod(i int) string { return fmt.Sprintf("team-%d/web-%d", i%a.m.Namespaces, i) }

func (a *auditing) diff(ctx context.Context, from, to int) error {
	stream, err := a.client.Audit.Diff(ctx, connect.NewRequest(&varvev1.AuditDiffRequest{From: fmt.Sprint(from), To: fmt.Sprint(to)}))
	if err != nil {
		return err
	}
	for stream.Receive() {
	}
	return errors.Join(stream.Err(), stream.Close())
}

func (a *auditing) why(ctx context.Context, q *varvev1.WhyRequest, want string) error {
	r, err := a.client.Audit.Why(ctx, connect.NewRequest(q))
	if err == nil && r.Msg.Outcome != want {
		err = fmt.Errorf("%v is %s, want %s", q, r.Msg.Outcome, want)
	}
	return err
}

func (a *auditing) bisect(ctx context.Context, from, to string, all bool) error {
	req := &varvev1.BisectRequest{From: from, To: to, Port: "80", All: all}
	if all {
		req.Since = "0"
	}
	r, err := a.client.Audit.Bisect(ctx, connect.NewRequest(req))
	if err == nil && len(r.Msg.Flips) == 0 { // at least, the endpoints were created
		err = fmt.Errorf("%v has found no change", req)
	}
	return err
}

// provenance asks about the address of a node, because that exists at every revision.
func (a *auditing) provenance(ctx context.Context, at int) error {
	_, err := a.client.Audit.Provenance(ctx, connect.NewRequest(&varvev1.ProvenanceRequest{Map: "ipcache", Key: []string{"192.0.2.1"}, At: fmt.Sprint(at)}))
	return err
}

func (a *auditing) replay(ctx context.Context) error {
	const lockdown = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: lockdown}, spec: {endpointSelector: {}, ingressDeny: [{fromEntities: [world]}]}}`
	r, err := a.client.Audit.Replay(ctx, connect.NewRequest(&varvev1.AuditReplayRequest{Manifest: lockdown}))
	if err == nil && r.Msg.Flows != flowsAsked {
		err = fmt.Errorf("%d flows were looked through, %d are recorded", r.Msg.Flows, flowsAsked)
	}
	return err
}

// makeFlows records flows to endpoints of the first node, spread over the newest tenth of the history.
func (a *auditing) makeFlows() error {
	s, err := flows.Open(flows.Config{Dir: filepath.Join(a.dir, "flows"), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	for i := range flowsAsked {
		local := i / 10 % (a.m.Endpoints / a.m.Nodes) * a.m.Nodes // an endpoint of the first node
		at := log.Revision(a.m.Events - a.m.Events/10 + i*(a.m.Events/10)/flowsAsked)
		now := time.Now().UnixNano()
		s.Observe(flows.Flow{
			Key: flows.Key{
				Src: netip.AddrFrom4([4]byte{192, 0, 2, byte(200 + i%10)}), Dst: genhistory.Address(local, a.m.Nodes), DstName: a.pod(local), Protocol: 6,
				Port: uint16(i), Verdict: flows.Forwarded, Direction: abi.Ingress,
			},
			FirstNS: now, LastNS: now, Count: 1, FirstRevision: at, LastRevision: at,
		}, 0)
	}
	done, stop := context.WithCancel(context.Background())
	stop()
	s.Run(done) // writes all flows and returns, since done has ended
	return s.Close()
}
