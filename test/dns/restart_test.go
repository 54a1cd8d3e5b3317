package dns

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

// steady sends questions without a pause, over UDP and TCP: for known names, for new ones, and for one whose
// answer takes half a second. It sends each question only once.
type steady struct {
	w      *resolvers
	client *client
	stop   chan struct{}
	asking sync.WaitGroup

	mu         sync.Mutex
	answered   int
	unanswered []string
	longest    time.Duration
}

var questionInterval = flag.Duration("question-interval", 25*time.Millisecond, "time between the questions that are sent while proxies restart")

func (w *resolvers) askSteadily() *steady {
	s := &steady{w: w, client: newClient(w.stage, w.client), stop: make(chan struct{})}
	s.asking.Go(func() {
		t := time.NewTicker(*questionInterval)
		defer t.Stop()
		for i := 0; ; i++ {
			select {
			case <-s.stop:
				return
			case <-t.C:
			}
			name := fmt.Sprintf("n%d.domain.com.", 1+i%200)
			if i%4 == 0 {
				name = "slow.domain.com."
			}
			s.asking.Go(func() { s.ask([]string{"udp", "udp", "tcp"}[i%3], name) })
		}
	})
	return s
}

func (s *steady) ask(network, name string) {
	began := time.Now()
	r, err := s.client.ask(network, outsideAddr[0], name)
	if err == nil && (r.Rcode != dns.RcodeSuccess || len(r.Answer) == 0) {
		err = errors.New(dns.RcodeToString[r.Rcode])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.unanswered = append(s.unanswered, fmt.Sprintf("%s over %s: %v", name, network, err))
		return
	}
	s.answered++
	s.longest = max(s.longest, time.Since(began))
}

// ask sends one question to a server.
func (c *client) ask(network string, server netip.Addr, name string) (*dns.Msg, error) {
	conn, err := c.dial(network, netip.AddrPortFrom(server, 53))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(limit / 3)); err != nil {
		return nil, err
	}
	d := dns.Conn{Conn: conn}
	if err := d.WriteMsg(new(dns.Msg).SetQuestion(name, dns.TypeA)); err != nil {
		return nil, err
	}
	return d.ReadMsg()
}

// done stops the questions, and checks that all were answered.
func (s *steady) done() {
	s.w.Helper()
	close(s.stop)
	s.asking.Wait()
	s.w.Logf("%d questions answered, the longest took %s", s.answered, s.longest)
	if len(s.unanswered) > 0 || s.answered == 0 {
		s.w.Errorf("%d questions have no answer; the first: %q", len(s.unanswered), s.unanswered[:min(10, len(s.unanswered))])
	}
}

// While agents are killed and proxies take over from each other, each question must be answered, and none may
// be sent to the server twice.
func TestNoQuestionLost(t *testing.T) {
	t.Parallel()
	w := newResolvers(t)
	pid := w.proxyPID()
	same := func(after string) {
		t.Helper()
		if got := w.proxyPID(); got != pid {
			t.Errorf("after %s process %d answers, want %d", after, got, pid)
		}
	}
	victim := w.askSteadily()
	w.agent.Stop()
	same("SIGTERM")
	w.start()
	same("a restart")
	w.agent.Kill()
	w.start()
	same("SIGKILL")
	w.agent.Stop()
	for together := range 3 { // start one proxy, another one, and then two at the same time
		var started []*testbin.Process
		for range max(1, together) {
			started = append(started, w.run(append([]string{"dns-proxy"}, w.places()...)...))
		}
		w.Eventually("the next proxy answers", func(ctx context.Context) error {
			for _, p := range started {
				if !strings.Contains(p.Log(), "DNS proxy listens") {
					return fmt.Errorf("process %d has not taken over yet", p.PID())
				}
			}
			st, err := w.proxy.Status(ctx)
			if err == nil && (st.PID == pid || st.Rules == 0) {
				err = fmt.Errorf("process %d answers, with rules of revision %d", st.PID, st.Rules)
			}
			if err == nil {
				pid = st.PID
			}
			return err
		})
	}
	w.start()
	same("a start beside a proxy")
	victim.done()
	w.equal()
}
