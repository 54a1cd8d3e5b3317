//go:build linux

package demo

import (
	"context"
	"embed"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

//go:embed policies/*.yaml
var policies embed.FS

// questions are connections that are tried before and after the policies are applied. Before, all of them
// work.
var questions = []question{
	{"frontend", "backend", "TCP", 8080, true, "cnp/shop/backend ingress[0]"},
	{"frontend", "backend", "UDP", 9090, true, "cnp/shop/backend ingress[0]"},
	{"frontend", "backend", "ICMP", 0, false, "policy default deny at shop/backend ingress"},
	{"frontend", "db", "TCP", 5432, false, "policy default deny at shop/db ingress"},
	{"frontend", "supplier", "TCP", 443, true, "no policy selects it"},
	{"batch", "backend", "TCP", 8080, true, "cnp/shop/backend ingress[0]"},
	{"batch", "frontend", "ICMP", 0, true, "cnp/shop/frontend ingress[1]"},
	{"backend", "db", "TCP", 5432, true, "np/shop/db ingress[0]"},
	{"backend", "frontend", "ICMP", 0, true, "cnp/shop/frontend ingress[1]"},
	{"backend", "supplier", "TCP", 443, true, "cnp/shop/backend egress[2]"},
	{"backend", "stranger", "TCP", 443, false, "policy default deny at shop/backend egress"},
	{"backend", "host", "TCP", 9100, false, "policy default deny at shop/backend egress"},
	{"intruder", "frontend", "TCP", 80, false, "policy denied by ccnp/no-guests ingressDeny[0]"},
	{"intruder", "db", "TCP", 5432, false, "policy denied by ccnp/no-guests ingressDeny[0]"},
	{"visitor", "frontend", "TCP", 80, true, "cnp/shop/frontend ingress[0]"},
	{"visitor", "frontend", "ICMP", 0, false, "policy default deny at shop/frontend ingress"},
	{"visitor", "db", "TCP", 5432, false, "policy default deny at shop/db ingress"},
	{"host", "db", "TCP", 5432, true, "allow-localhost"},
}

func always(question) bool         { return true }
func asPolicySays(q question) bool { return q.allowed }

func (s *run) stepConnect(ctx context.Context) error {
	s.out.section("Start: a node, an agent, five workloads")
	if err := s.makeNode(); err != nil {
		return err
	}
	began := time.Now()
	status, err := s.startAgent(ctx)
	if err != nil {
		return err
	}
	s.check(true, "agent started in %s: pid %d, with its own state, socket and bpffs", ms(time.Since(began)), status.Pid)
	began = time.Now()
	if err := s.addWorkloads(ctx); err != nil {
		return err
	}
	s.check(true, "%d endpoints connected after %s", len(workloads), ms(time.Since(began)))
	s.out.printf("\n")
	var rows [][]string
	for _, w := range workloads {
		a := s.actors[w.name]
		rows = append(rows, []string{a.ref, a.addr[v4].String(), a.addr[v6].String(), w.servers()})
	}
	for _, name := range []string{"host", "visitor", "supplier", "stranger"} {
		a := s.actors[name]
		what := "tcp 443, outside, behind the uplink"
		if name == "host" {
			what = "tcp 9100, the node itself"
		}
		rows = append(rows, []string{name, a.addr[v4].String(), a.addr[v6].String(), what})
	}
	s.out.table([]string{"who", "IPv4", "IPv6", "serves"}, rows)
	return s.startWatch(ctx)
}

func (s *run) stepOpen(ctx context.Context) error {
	s.out.section("Without a policy all connections work")
	answers := s.probeAll(ctx, questions, always, false)
	s.reportProbes(questions, answers, always, false)
	return nil
}

func (s *run) stepPolicies(ctx context.Context) error {
	s.out.section("Four policies")
	for _, name := range []string{"frontend", "backend", "db", "no-guests"} {
		if err := s.apply(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// apply applies an embedded policy, and prints its description.
func (s *run) apply(ctx context.Context, name string) error {
	manifest, err := policies.ReadFile("policies/" + name + ".yaml")
	if err != nil {
		return err
	}
	began := time.Now()
	resp, err := s.client.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: string(manifest), Source: name + ".yaml"}))
	if err != nil {
		return fmt.Errorf("policy %s: %w", name, err)
	}
	took := time.Since(began)
	for _, p := range resp.Msg.Policies {
		s.check(p.Action == varvev1.AppliedPolicy_CREATED || p.Action == varvev1.AppliedPolicy_CONFIGURED,
			"%-26s %s as revision %d, in %s", name+".yaml", strings.ToLower(p.Action.String()), p.Revision, ms(took))
	}
	for line := range strings.Lines(string(manifest)) {
		comment, ok := strings.CutPrefix(line, "# ")
		if !ok {
			break
		}
		s.out.note("%s", strings.TrimSpace(comment))
	}
	return nil
}

func (s *run) stepEnforced(ctx context.Context) error {
	s.out.section("The same connections under these policies")
	answers := s.probeAll(ctx, questions, asPolicySays, true)
	s.reportProbes(questions, answers, asPolicySays, true)
	s.out.note("All reasons come from the datapath (varve monitor), not from this demo.")
	return nil
}

// After enoughSent messages without an answer, a connection counts as cut.
const enoughSent = 10

// stepLiveChange removes the rule that lets batch connect to the backend, while batch and others have open
// connections.
func (s *run) stepLiveChange(ctx context.Context) error {
	s.out.section("A policy changes while connections are open")
	var revoked, kept []*flow
	for _, f := range families {
		for _, from := range []string{"batch", "frontend"} {
			fl, err := s.startFlow(ctx, question{from: from, to: "backend", protocol: "TCP", port: 8080}, f)
			if err != nil {
				return err
			}
			if from == "batch" {
				revoked = append(revoked, fl)
			} else {
				kept = append(kept, fl)
			}
		}
	}
	if err := pause(ctx, 500*time.Millisecond); err != nil {
		return err
	}
	after := s.watch.position()
	if err := s.apply(ctx, "backend-without-batch"); err != nil {
		return err
	}
	var marks []int
	for _, fl := range revoked {
		marks = append(marks, fl.mark())
	}
	if err := pause(ctx, 700*time.Millisecond); err != nil {
		return err
	}
	for i, fl := range revoked {
		if err := fl.waitSent(ctx, marks[i]+enoughSent); err != nil {
			return err
		}
		now := fl.mark()
		through := now - marks[i] - fl.lost(marks[i], now)
		// One message may have been counted before the change, but sent after it.
		s.check(through == 0,
			"%s: cut; %d answered before the change, of %d sent after it %d were answered", fl, marks[i]-fl.lost(0, marks[i]), now-marks[i], through)
		e := s.watch.find(ctx, after, "drop", s.tupleOf(fl.question, fl.family), eventLimit)
		if e == nil { // the answer may have been on its way when the policy changed
			e = s.watch.find(ctx, after, "drop", s.reverseOf(fl), eventLimit)
		}
		s.check(strings.Contains(describeEvent(e), "policy revoked"), "   the datapath says: %s", describeEvent(e))
	}
	for _, fl := range kept {
		fl.drain(drainLimit)
		s.check(fl.failure() == nil && fl.lost(0, fl.mark()) == 0,
			"%s: not affected; %d sent, %d lost, longest wait %s%s", fl, fl.mark(), fl.lost(0, fl.mark()), ms(fl.gap), errSuffix(fl.failure()))
	}
	for _, fl := range append(revoked, kept...) {
		if err := fl.close(); err != nil {
			return err
		}
	}
	return nil
}

func (s *run) reverseOf(fl *flow) tuple {
	t := s.tupleOf(fl.question, fl.family)
	return tuple{protocol: t.protocol, from: t.to, to: t.from, fromPort: t.toPort}
}

func errSuffix(err error) string {
	if err == nil {
		return ""
	}
	return "; " + err.Error()
}

// pause waits, while traffic runs.
func pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
