//go:build linux

package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

const (
	// allowLimit is how long to wait for an answer that should come.
	allowLimit = 30 * time.Second
	// denyLimit is how long to wait for an answer that must not come.
	denyLimit = 700 * time.Millisecond
	// eventLimit is how long to wait for the datapath's event about a connection.
	eventLimit = 20 * time.Second
)

// question is a connection that the demo tries, from one actor to another.
type question struct {
	from, to string
	protocol string // TCP, UDP, ICMP
	port     uint16
	// With the policies in force: whether the connection is allowed, and the reason that the datapath must
	// report.
	allowed bool
	because string
}

func (q question) service() string {
	if q.protocol == "ICMP" {
		return q.to + " ping"
	}
	return fmt.Sprintf("%s %s %d", q.to, strings.ToLower(q.protocol), q.port)
}

// answer is the result of a question, for IPv4 or IPv6.
type answer struct {
	reached bool
	err     error // nil if the connection worked
	event   *varvev1.DatapathEvent
}

func (s *run) tupleOf(q question, f family) tuple {
	t := tuple{protocol: q.protocol, from: s.actors[q.from].from(f), to: s.actors[q.to].addr[f], toPort: q.port}
	if q.protocol == "ICMP" && f == v6 {
		t.protocol = "ICMPv6"
	}
	return t
}

// probeAll tries all connections at once, over IPv4 and IPv6.
func (s *run) probeAll(ctx context.Context, questions []question, expect func(question) bool, watch bool) [][2]answer {
	answers := make([][2]answer, len(questions))
	after := 0
	if watch {
		after = s.watch.position()
	}
	var wg sync.WaitGroup
	for i, q := range questions {
		for _, f := range families {
			wg.Add(1)
			s.spawn(func() {
				defer wg.Done()
				a := &answers[i][f]
				limit := denyLimit
				if expect(q) {
					limit = allowLimit
				}
				a.err = s.probeOnce(q, f, limit)
				a.reached = a.err == nil
				if !watch {
					return
				}
				kind := "new-flow"
				if !a.reached {
					kind = "drop"
				}
				a.event = s.watch.find(ctx, after, kind, s.tupleOf(q, f), eventLimit)
			})
		}
	}
	wg.Wait()
	return answers
}

// probeOnce sends one request, and waits for its answer.
func (s *run) probeOnce(q question, f family, limit time.Duration) error {
	from, to := s.actors[q.from].ns, s.actors[q.to].addr[f]
	switch q.protocol {
	case "TCP":
		return from.ExchangeTCP(netip.AddrPortFrom(to, q.port), limit)
	case "UDP":
		return from.ExchangeUDP(netip.AddrPortFrom(to, q.port), limit)
	default:
		return from.Ping(to, limit)
	}
}

// timedOut tells whether an error means that no answer came, as after a drop.
func timedOut(err error) bool {
	var ne net.Error
	return os.IsTimeout(err) || errors.Is(err, context.DeadlineExceeded) || errors.As(err, &ne) && ne.Timeout()
}

// check returns an error if the answer or its reason is not the expected one.
func (a answer) check(q question, allowed, reasoned bool) error {
	switch {
	case allowed && !a.reached:
		return fmt.Errorf("should be allowed: %w; %s", a.err, describeEvent(a.event))
	case !allowed && a.reached:
		return fmt.Errorf("should be dropped, but was answered; %s", describeEvent(a.event))
	case !allowed && !timedOut(a.err):
		return fmt.Errorf("should be dropped without an answer: %w", a.err)
	case reasoned && !strings.Contains(describeEvent(a.event), q.because):
		return fmt.Errorf("the reason should be %q, the datapath says: %s", q.because, describeEvent(a.event))
	}
	return nil
}

// reportProbes prints the answers, and records one check for each question.
func (s *run) reportProbes(questions []question, answers [][2]answer, expect func(question) bool, reasoned bool) {
	header := []string{"from", "to", "v4", "v6"}
	if reasoned {
		header = append(header, "why")
	}
	var rows [][]string
	var wrong []string
	for i, q := range questions {
		row := []string{q.from, q.service()}
		for _, f := range families {
			a := answers[i][f]
			row = append(row, s.verdict(a.reached))
			err := a.check(q, expect(q), reasoned)
			s.record(err == nil, fmt.Sprintf("%s -> %s, %s: %v", q.from, q.service(), f, err))
			if err != nil {
				wrong = append(wrong, fmt.Sprintf("%s -> %s, %s: %v", q.from, q.service(), f, err))
			}
		}
		if reasoned {
			row = append(row, describeEvent(cmp.Or(answers[i][v4].event, answers[i][v6].event)))
		}
		rows = append(rows, row)
	}
	s.out.table(header, rows)
	s.out.printf("\n")
	for _, w := range wrong {
		s.out.printf(" %s %s\n", s.out.mark(false), s.out.paint(red, w))
	}
	if len(wrong) == 0 {
		s.out.printf(" %s as expected: %d of %d\n", s.out.mark(true), 2*len(questions), 2*len(questions))
	}
}

// verdict returns a word for whether a connection worked.
func (s *run) verdict(reached bool) string {
	if reached {
		return s.out.paint(green, "ok")
	}
	return s.out.paint(yellow, "--")
}
