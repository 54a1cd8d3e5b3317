//go:build linux

package demo

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sync/errgroup"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// agentState is the agent's status at one moment.
type agentState struct {
	*varvev1.StatusResponse
}

// killTimes divides each flow's messages into those sent before the kill, without an agent, and after the
// restart.
type killTimes struct {
	dead, ready []int // for each flow, the number of messages sent until then
	downFor     time.Duration
	start       time.Duration
}

const (
	// history is how many events are added to the log, so that the restarted agent has something to replay.
	history        = 1000
	historyClients = 16

	aliveFor = time.Second            // how long traffic runs before the kill
	deadFor  = 3 * time.Second        // without an agent
	tailFor  = 500 * time.Millisecond // after the restart
)

// flowsDuringKill are the connections that stay open while the agent is killed and restarted.
var flowsDuringKill = []question{
	{from: "frontend", to: "backend", protocol: "TCP", port: 8080},
	{from: "backend", to: "db", protocol: "TCP", port: 5432},
	{from: "visitor", to: "frontend", protocol: "TCP", port: 80},
	{from: "backend", to: "supplier", protocol: "TCP", port: 443},
	{from: "host", to: "db", protocol: "TCP", port: 5432},
	{from: "frontend", to: "backend", protocol: "UDP", port: 9090},
	{from: "backend", to: "frontend", protocol: "ICMP"},
}

// probesWithoutAgent are new connections that are opened while no agent runs.
var probesWithoutAgent = []question{
	{"frontend", "backend", "TCP", 8080, true, ""},
	{"visitor", "frontend", "TCP", 80, true, ""},
	{"backend", "supplier", "TCP", 443, true, ""},
	{"frontend", "backend", "UDP", 9090, true, ""},
	{"batch", "backend", "TCP", 8080, false, ""},
	{"frontend", "db", "TCP", 5432, false, ""},
	{"intruder", "frontend", "TCP", 80, false, ""},
	{"visitor", "db", "TCP", 5432, false, ""},
	{"backend", "stranger", "TCP", 443, false, ""},
}

// fillLog appends events that change nothing important, from many clients at once.
func (s *run) fillLog(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	began := time.Now()
	for c := range historyClients {
		group.Go(func() error {
			for i := c; i < history; i += historyClients {
				_, err := s.client.Namespaces.Apply(ctx, connect.NewRequest(&varvev1.ApplyNamespaceRequest{
					Name: fmt.Sprintf("tenant-%d", i%100), Labels: map[string]string{"generation": fmt.Sprint(i)},
				}))
				if err != nil {
					return fmt.Errorf("namespace apply: %w", err)
				}
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	took := time.Since(began)
	s.check(true, "%d more events from %d clients, each written to disk before the answer: %s (%.0f per second)",
		history, historyClients, ms(took), history/took.Seconds())
	return nil
}

func (s *run) stepKill(ctx context.Context) error {
	s.out.section("The agent is killed during traffic")
	if err := s.fillLog(ctx); err != nil {
		return err
	}
	for _, q := range flowsDuringKill {
		for _, f := range families {
			if q.protocol == "ICMP" {
				var id [2]byte
				rand.Read(id[:])
				q.port = binary.BigEndian.Uint16(id[:])
			}
			fl, err := s.startFlow(ctx, q, f)
			if err != nil {
				return err
			}
			s.flows = append(s.flows, fl)
		}
	}
	if err := pause(ctx, aliveFor); err != nil {
		return err
	}
	status, err := s.status(ctx, true)
	if err != nil {
		return err
	}
	s.stateBeforeKill = &agentState{status}
	s.check(len(status.Differences) == 0 && bytes.Equal(status.KernelDigest, status.TablesDigest),
		"before: the kernel's maps are equal to the tables computed from the log, digest %s%s", short(status.KernelDigest), differences(status))
	s.out.note("%d flows running, each sends a message every %s", len(s.flows), flowPeriod)

	began := time.Now()
	if err := s.agent.kill(); err != nil {
		return err
	}
	s.killed.dead = marks(s.flows)
	_, err = s.status(ctx, false)
	s.check(err != nil, "agent killed (pid %d); its socket does not answer", status.Pid)
	deadline := time.Now().Add(deadFor)

	answers := s.probeAll(ctx, probesWithoutAgent, asPolicySays, false)
	var open, shut, wrong int
	for i, q := range probesWithoutAgent {
		for _, f := range families {
			err := answers[i][f].check(q, q.allowed, false)
			switch {
			case err != nil:
				wrong++
				s.check(false, "without an agent: %s -> %s, %s: %v", q.from, q.service(), f, err)
			case q.allowed:
				open++
			default:
				shut++
			}
		}
	}
	s.check(wrong == 0, "without an agent: %d new connections were allowed, %d were dropped", open, shut)
	if err := pause(ctx, time.Until(deadline)); err != nil {
		return err
	}
	s.killed.downFor = time.Since(began)
	return nil
}

func marks(flows []*flow) []int {
	at := make([]int, len(flows))
	for i, fl := range flows {
		at[i] = fl.mark()
	}
	return at
}

func (s *run) stepRestart(ctx context.Context) error {
	s.out.section("The agent restarts and replays the log")
	began := time.Now()
	status, err := s.startAgent(ctx)
	if err != nil {
		return err
	}
	s.killed.start = time.Since(began)
	s.killed.ready = marks(s.flows)
	if err := pause(ctx, tailFor); err != nil {
		return err
	}
	verified, err := s.status(ctx, true)
	if err != nil {
		return err
	}
	for _, fl := range s.flows {
		fl.drain(drainLimit)
	}
	s.check(status.Pid != s.stateBeforeKill.Pid, "agent restarted in %s (pid %d): %d events replayed in %s, policy in force after %s",
		ms(s.killed.start), status.Pid, status.ReplayedEvents, ms(time.Duration(status.ReplayNanoseconds)), ms(time.Duration(status.BootstrapNanoseconds)))
	s.check(verified.BootstrapRowsWritten == 0, "rows that it had to write into the kernel's maps: %d", verified.BootstrapRowsWritten)
	s.out.printf("\n")
	s.compare(s.stateBeforeKill.StatusResponse, verified)
	s.out.printf("\n")
	s.countPackets()
	for _, fl := range s.flows {
		if err := fl.close(); err != nil {
			return err
		}
	}
	return s.startWatch(ctx)
}

// compare prints the status of the agent before the kill and after the restart, side by side. Each line is a
// check.
func (s *run) compare(before, after *varvev1.StatusResponse) {
	var rows [][]string
	line := func(what, was, is string) {
		s.record(was == is, fmt.Sprintf("%s: %s before, %s after the restart", what, was, is))
		rows = append(rows, []string{what, was, is, s.out.mark(was == is)})
	}
	line("revision", fmt.Sprint(before.Revision), fmt.Sprint(after.Revision))
	line("chain", short(before.Chain), short(after.Chain))
	line("state", short(before.StateDigest), short(after.StateDigest))
	line("tables", short(before.TablesDigest), short(after.TablesDigest))
	line("kernel's maps", short(before.KernelDigest), short(after.KernelDigest))
	byName := map[string]*varvev1.TableStatus{}
	for _, t := range after.Tables {
		byName[t.Name] = t
	}
	digests := func(t *varvev1.TableStatus) string {
		if t == nil {
			return "none"
		}
		return fmt.Sprintf("%4d rows %s = kernel %s", t.Rows, short(t.Digest), short(t.KernelDigest))
	}
	for _, t := range before.Tables {
		line("  "+t.Name, digests(t), digests(byName[t.Name]))
	}
	s.out.table([]string{"digest of", "before the kill", "after the restart", ""}, rows)
	s.out.printf("\n")
	equal := bytes.Equal(after.KernelDigest, after.TablesDigest) && len(after.KernelDigest) > 0
	for _, t := range after.Tables {
		equal = equal && bytes.Equal(t.Digest, t.KernelDigest)
	}
	s.check(equal && len(after.Differences) == 0, "all rows of the kernel's maps are equal to the tables%s", differences(after))
}

func differences(st *varvev1.StatusResponse) string {
	var b strings.Builder
	for _, d := range st.Differences {
		fmt.Fprintf(&b, "; %s %s %s: want %s, have %s", d.Table, d.Kind, d.Key, d.Want, d.Have)
	}
	return b.String()
}

// countPackets prints how many messages of each flow were lost, and when.
func (s *run) countPackets() {
	var rows [][]string
	var sent, dead, lost, broken int
	for i, fl := range s.flows {
		all := fl.mark()
		d, r := s.killed.dead[i], s.killed.ready[i]
		rows = append(rows, []string{
			fl.from, fl.service(), fl.family.String(), fmt.Sprint(all),
			fmt.Sprint(fl.lost(0, d)), fmt.Sprint(fl.lost(d, r)), fmt.Sprint(fl.lost(r, all)),
			ms(fl.gap), s.out.mark(fl.lost(0, all) == 0 && fl.failure() == nil),
		})
		sent, dead, lost = sent+all, dead+r-d, lost+fl.lost(0, all)
		if err := fl.failure(); err != nil {
			broken++
			s.check(false, "%s: broken: %v", fl, err)
		}
	}
	s.out.table([]string{"from", "to", "", "sent", "lost before", "while dead", "after", "longest wait", ""}, rows)
	s.out.printf("\n")
	s.check(lost == 0 && broken == 0, "%d messages in %d flows, %d of them without an agent (%.1f s): %d lost, %d connections broken",
		sent, len(s.flows), dead, (s.killed.downFor + s.killed.start).Seconds(), lost, broken)
	again := 0
	for _, fl := range s.flows {
		again += fl.retransmits()
	}
	s.out.note("TCP segments that were sent again: %d", again)
}

// stepAfterRestart shows that the restarted agent can change policies.
func (s *run) stepAfterRestart(ctx context.Context) error {
	s.out.section("The restarted agent continues")
	if err := s.apply(ctx, "backend"); err != nil {
		return err
	}
	again := []question{{"batch", "backend", "TCP", 8080, true, "cnp/shop/backend ingress[0]"}}
	answers := s.probeAll(ctx, again, asPolicySays, true)
	s.reportProbes(again, answers, asPolicySays, true)
	return nil
}
