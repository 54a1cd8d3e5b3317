package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

var whatIfSection = section{
	name: "whatif", run: runWhatIf,
	figures: []figure{{"`audit replay`, processor time, s", cell{whatIfMetric, "", ownRow}}},
}

const (
	whatIfMetric = "processor time, s"
	// whatIfSetUp is the number of events that create the cluster.
	whatIfSetUp = 13_000
	// flowsPerEvent is how many flows are recorded between two events of the log.
	flowsPerEvent = 20
	// whatIfPolicy selects every endpoint, and changes the verdict of some flows.
	whatIfPolicy = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: lockdown},
spec: {endpointSelector: {}, enableDefaultDeny: {ingress: false},
 ingressDeny: [{fromEntities: [world]}, {fromEndpoints: [{matchLabels: {app: app-1}}]}]}}`
)

// runWhatIf replays a node's flow record. Only the plan "long" has a million flows.
func runWhatIf(ctx context.Context, p *plan, out sink) error {
	dir, count := filepath.Join(p.dir, "whatif"), p.replay
	defer func() { _ = os.RemoveAll(dir) }()
	if p.rounds <= headlineRounds {
		count = max(count/4, 10_000) // among fewer flows, none may differ
	}
	m, manifest := genhistory.Whole(whatIfSetUp+count/flowsPerEvent), filepath.Join(dir, "lockdown.yaml")
	if _, err := makeStateDir(ctx, dir, m, nil); err != nil {
		return err
	}
	if err := errors.Join(recordTraffic(filepath.Join(dir, "flows"), m), os.WriteFile(manifest, []byte(whatIfPolicy), 0o600)); err != nil {
		return err
	}
	for _, out := range p.eachRound(out) {
		r := new(varvev1.AuditReplayResponse)
		took, err := p.answer(ctx, dir, r, "audit", "replay", manifest, "--this-node")
		if err != nil {
			return err
		}
		if r.Events != uint64(count) || r.Unexplained+r.TooOld > 0 || r.DifferingFlows == 0 {
			return fmt.Errorf("of %d flows %d were read, %d not compared, and %d differ", count, r.Events, r.Unexplained+r.TooOld, r.DifferingFlows)
		}
		out.add(whatIfMetric, counted(count, "flow"), ownRow, took.processor.Seconds())
	}
	return nil
}

// recordTraffic writes the flow record of the first node, while the cluster changes. Its endpoints are clients and
// servers of random endpoints of all other nodes, and servers of random addresses outside.
func recordTraffic(dir string, m genhistory.Mix) error {
	state, verdicts, random := fsm.New(m.Cluster), verdict.NewCache(), rand.New(rand.NewPCG(1, 2))
	var batch []flows.Flow
	for event, err := range m.All() {
		if err != nil {
			return err
		}
		record, _, err := state.Apply(event)
		if err != nil {
			return err
		}
		if record.Revision <= whatIfSetUp {
			continue
		}
		view := state.View()
		verdicts.Follow(view)
		for range flowsPerEvent {
			f, err := drawFlow(view, verdicts, m, random)
			if err != nil {
				return err
			}
			batch = append(batch, f)
		}
		if len(batch) >= 10_000 || record.Revision == log.Revision(m.Events) {
			if err := writeFlows(dir, batch); err != nil {
				return err
			}
			batch = batch[:0]
		}
	}
	return nil
}

// drawFlow returns a random flow, with the verdict that the first node gives it.
func drawFlow(view fsm.View, verdicts *verdict.Cache, m genhistory.Mix, random *rand.Rand) (flows.Flow, error) {
	party := func(node int) verdict.Party {
		for {
			addr := genhistory.Address(random.IntN(m.Endpoints/m.Nodes)*m.Nodes+node, m.Nodes)
			if e, ok := view.EndpointAt(addr); ok {
				return verdict.Party{Endpoint: e, Addr: addr}
			}
		}
	}
	q := verdict.Question{
		From:     party(0),
		To:       party(1 + random.IntN(m.Nodes-1)),
		Protocol: 6,
		Port:     []uint16{80, 443, 5432, 8001}[random.IntN(4)],
	}
	f := flows.Flow{Count: 1, FirstRevision: view.Revision(), LastRevision: view.Revision()}
	f.Verdict = flows.Forwarded
	switch n := random.Uint32(); n % 5 {
	case 0:
		q.From, q.To, f.Direction = verdict.Party{Addr: netip.AddrFrom4([4]byte{198, 18, byte(n >> 8), byte(n >> 16)})}, q.From, abi.Ingress
	case 1, 2:
		q.From, q.To, f.Direction = q.To, q.From, abi.Ingress
	}
	f.Src, f.Dst, f.DstName, f.Protocol, f.Port = q.From.Addr, q.To.Addr, q.To.String(), q.Protocol, q.Port
	if q.From.Endpoint != nil {
		f.SrcName = q.From.String()
	}
	side, err := verdicts.Side(policy.Direction(f.Direction), &q)
	if err == nil && !side.Allowed {
		f.Verdict, f.Reason = flows.Dropped, abi.PolicyDefaultDeny
	}
	return f, err
}

// writeFlows adds one block to a flow record.
func writeFlows(dir string, batch []flows.Flow) error {
	s, err := flows.Open(flows.Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	for _, f := range batch {
		f.FirstNS = time.Now().UnixNano()
		f.LastNS = f.FirstNS
		s.Observe(f, 0)
	}
	done, stop := context.WithCancel(context.Background())
	stop()
	s.Run(done) // writes all flows and returns, since done has ended
	return s.Close()
}
