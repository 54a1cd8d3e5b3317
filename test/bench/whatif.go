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
	"runtime"
	"syscall"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/server/offline"
	"github.com/varve-net/varve/verdict"
)

var whatIfSection = section{
	name: "whatif", run: runWhatIf,
	tables: []table{{metric: whatIfMetric, title: "processor time, s"}},
}

const (
	whatIfMetric = "processor time, s"
	// whatIfSetUp is the number of events that create the cluster.
	whatIfSetUp = 13_000
	// flowsPerEvent is how many flows are recorded between two events of the log.
	flowsPerEvent = 20
	// whatIfPolicy selects every endpoint, and changes the verdict of some flows.
	whatIfPolicy = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: lockdown},
spec: {endpointSelector: {}, enableDefaultDeny: {ingress: false}, ingressDeny: [{fromEntities: [world]}, {fromEndpoints: [{matchLabels: {app: app-1}}]}]}}`
)

// runWhatIf measures the replay of a node's flow record, and of one that is ten times as long.
func runWhatIf(ctx context.Context, p *plan, out sink) error {
	dir := filepath.Join(p.dir, "whatif")
	for _, n := range []int{max(p.replay/10, 10_000), p.replay} { // among fewer flows, none may differ
		var seconds []float64
		err := runSelf(ctx, &seconds, "whatif", "-dir", dir, "-flows", fmt.Sprint(n), "-rounds", fmt.Sprint(max(1, p.rounds/4)))
		if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
			return err
		}
		for _, s := range seconds {
			out.add(whatIfMetric, counted(n, "flow"), "replay under another policy", s)
		}
	}
	return nil
}

func whatIfCommand(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	fs := flag.NewFlagSet("whatif", flag.ContinueOnError)
	fs.SetOutput(stderr)
	dir := fs.String("dir", "", "state directory to make")
	count := fs.Int("flows", 0, "flows in its record")
	rounds := fs.Int("rounds", 3, "how often they are replayed")
	if err := fs.Parse(args); err != nil {
		return err
	}
	m := genhistory.Whole(whatIfSetUp + *count/flowsPerEvent)
	err := inHistory(filepath.Join(*dir, "log", "history"), func(h *history.History) error {
		_, err := makeHistory(ctx, h, m, nil)
		return err
	})
	if err != nil {
		return err
	}
	if err := recordTraffic(filepath.Join(*dir, "flows"), m); err != nil {
		return err
	}
	var seconds []float64
	for range *rounds {
		s, err := timeWhatIf(ctx, *dir, *count)
		if err != nil {
			return err
		}
		seconds = append(seconds, s)
	}
	return json.NewEncoder(stdout).Encode(seconds)
}

// timeWhatIf returns the processor time that it takes to open a state directory and to replay its flows.
func timeWhatIf(ctx context.Context, dir string, count int) (seconds float64, err error) {
	runtime.GC()
	var before, after syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &before); err != nil {
		return 0, err
	}
	s, err := offline.Serve(ctx, offline.Config{Path: dir, Node: genhistory.Node(0), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	client, err := s.Client()
	if err != nil {
		return 0, err
	}
	defer client.Close()
	r, err := client.Audit.Replay(ctx, connect.NewRequest(&varvev1.AuditReplayRequest{Manifest: whatIfPolicy, ThisNode: true}))
	if err != nil {
		return 0, err
	}
	if got := r.Msg; got.Events != uint64(count) || got.Unexplained+got.TooOld > 0 || got.DifferingFlows == 0 {
		return 0, fmt.Errorf("of %d flows %d were read, %d not compared, and %d differ", count, got.Events, got.Unexplained+got.TooOld, got.DifferingFlows)
	}
	err = syscall.Getrusage(syscall.RUSAGE_SELF, &after)
	return time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano()).Seconds(), err
}

// recordTraffic writes the flow record of the first node, while the cluster changes. Its endpoints are clients and
// servers of random endpoints of all other nodes, and servers of random addresses outside.
func recordTraffic(dir string, m genhistory.Mix) error {
	state, verdicts, random := fsm.New(m.Cluster), verdict.NewCache(projections.Options{}), rand.New(rand.NewPCG(1, 2)) //nolint:staticcheck // the zero value is what nodes enforce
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
	q := verdict.Question{From: party(0), To: party(1 + random.IntN(m.Nodes-1)), Protocol: 6, Port: []uint16{80, 443, 5432, 8001}[random.IntN(4)]}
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
