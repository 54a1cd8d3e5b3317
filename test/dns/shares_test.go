package dns

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/miekg/dns"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

var greedFull = flag.Bool("greed.full", false, "have a container ask for 16,000 names at a node with maps of the default size")

// greed is how many names the greedy container looks up. Each has greedAddresses addresses.
const (
	greedNames     = 1000
	greedNamesFull = 16_000
	greedAddresses = 20
	greedWindow    = 200 // open questions at a time
	// greedMap is the size of the map `fqdn`: half of the addresses that the container looks up.
	greedMap = 8192
)

// sites is the number of names with one address outside.
const sites = 3900

// greedyAddress returns the i-th address of a name for the greedy container.
func greedyAddress(number, i int) netip.Addr {
	return netip.AddrFrom16([16]byte{0x20, 0x01, 0x0d, 0xb8, 0x0f, 12: byte(number >> 16), 13: byte(number >> 8), 14: byte(number), 15: byte(i)})
}

// greedyAnswer returns many addresses for gN.domain.com, and for other names the same as answer.
func greedyAnswer(w dns.ResponseWriter, m *dns.Msg) {
	host, _, _ := strings.Cut(m.Question[0].Name, ".")
	number, err := strconv.Atoi(strings.TrimPrefix(host, "g"))
	if err != nil || m.Question[0].Qtype != dns.TypeAAAA {
		answer(w, m)
		return
	}
	r := new(dns.Msg).SetReply(m)
	for i := range greedAddresses {
		r.Answer = append(r.Answer, record(m.Question[0].Name, dns.TypeAAAA, addrs{1: greedyAddress(number, i)}, ttl))
	}
	_ = w.WriteMsg(r)
}

// greedy looks up many names at the same time, and returns the number of successful answers.
func (s *stage) greedy(c *client, first, names int) (answered int) {
	s.Helper()
	conn, err := c.dial("udp", netip.AddrPortFrom(outsideAddr[0], 53))
	s.Must(err)
	defer conn.Close()
	slots := make(chan struct{}, greedWindow)
	done := make(chan struct{})
	go func() {
		defer close(done)
		b := make([]byte, 1<<16)
		for {
			n, err := conn.Read(b)
			if err != nil {
				return
			}
			m := new(dns.Msg)
			if m.Unpack(b[:n]) == nil && m.Rcode == dns.RcodeSuccess {
				answered++
			}
			select {
			case <-slots:
			default:
			}
		}
	}()
	for i := range names {
		select {
		case slots <- struct{}{}:
		case <-time.After(time.Second): // some answers were lost
			for len(slots) > 0 {
				<-slots
			}
		}
		m := new(dns.Msg).SetQuestion(fmt.Sprintf("g%d.domain.com.", first+i), dns.TypeAAAA)
		m.SetEdns0(4096, false)
		b, err := m.Pack()
		if err == nil {
			_, err = conn.Write(b)
		}
		s.Must(err)
	}
	for end := time.Now().Add(5 * time.Second); len(slots) > 0 && time.Now().Before(end); {
		<-time.After(10 * time.Millisecond)
	}
	_ = conn.Close()
	<-done
	return answered
}

// victim looks up new names and connects to them, one after the other, until stop is closed. It never repeats
// a question.
type victim struct {
	*stage
	pod    *client
	next   int
	mu     sync.Mutex
	failed []string
	took   []time.Duration
}

func (v *victim) run(stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(5 * time.Millisecond):
		}
		v.visit()
	}
}

// visit sends one question, and one datagram to the address in the answer.
func (v *victim) visit() {
	number := v.next % sites
	v.next++
	name := fmt.Sprintf("n%d.domain.com.", number)
	began := time.Now()
	err := func() error {
		c, err := v.pod.dial("udp", netip.AddrPortFrom(outsideAddr[0], 53))
		if err != nil {
			return err
		}
		defer c.Close()
		if err := c.SetDeadline(time.Now().Add(limit)); err != nil {
			return err
		}
		conn := dns.Conn{Conn: c}
		if err := conn.WriteMsg(new(dns.Msg).SetQuestion(name, dns.TypeA)); err != nil {
			return err
		}
		r, err := conn.ReadMsg()
		if err != nil {
			return err
		}
		if got := addressesOf(r); r.Rcode != dns.RcodeSuccess || !slices.Equal(got, []netip.Addr{site(number)[0]}) {
			return fmt.Errorf("%s %v", dns.RcodeToString[r.Rcode], got)
		}
		return v.pod.exchange(addrPort(site(number)[0]), limit)
	}()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.took = append(v.took, time.Since(began))
	if err != nil {
		v.failed = append(v.failed, fmt.Sprintf("%s: %v", name, err))
	}
}

// during measures the victim while fn runs. All questions must be answered, and all first packets must
// arrive. It returns the median time.
func (v *victim) during(what string, fn func()) time.Duration {
	v.Helper()
	v.took, v.failed = nil, nil
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		v.run(stop)
	}()
	fn()
	close(stop)
	<-done
	if len(v.failed) > 0 {
		v.Errorf("%s: %d of %d failed for who did nothing, first %s", what, len(v.failed), len(v.took), v.failed[0])
	}
	if len(v.took) == 0 {
		return 0
	}
	slices.Sort(v.took)
	median := v.took[len(v.took)/2]
	v.Logf("%s: %d visits, median %s, longest %s", what, len(v.took), median, v.took[len(v.took)-1])
	return median
}

// A container looks up more names than fit on the node. Only this container may get errors. After that, agent
// and proxy must still be able to restart.
func TestGreedyContainerHarmsItselfAlone(t *testing.T) {
	t.Parallel()
	names, args := greedNames, []string{"--bpf-map-max", fmt.Sprintf("fqdn=%d", greedMap)}
	if *greedFull {
		names, args = greedNamesFull, nil
	}
	s := newStage(t, args...)
	s.serve(s.outside, outsideAddr[0], greedyAnswer)
	s.apply("client.yaml")
	greedy := newClient(s, s.add("default/greedy", "app", "client"))
	v := &victim{stage: s, pod: newClient(s, s.add("default/victim", "app", "client"))}
	s.inForce()
	seen := s.events()
	v.during("before", func() { <-time.After(time.Second) })
	v.during("while one asks for everything", func() {
		began := time.Now()
		t.Logf("%d of %d greedy questions answered in %s", s.greedy(greedy, 0, names), names, time.Since(began))
	})
	s.Eventually("status names who has used up his share", func(ctx context.Context) error {
		st, err := s.status(ctx, false)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(st.Checks, func(c *varvev1.Check) bool { return c.Name == "shares" })
		if i < 0 || !st.Checks[i].Ok || !strings.Contains(st.Checks[i].Message, greedy.ref) || strings.Contains(st.Checks[i].Message, v.pod.ref) {
			return fmt.Errorf("%v", st.Checks)
		}
		return nil
	})
	if err := seen(func(e *varvev1.DatapathEvent) bool { return e.Type == "overuse" && e.Endpoint == greedy.ref }); err != nil {
		t.Error("monitor:", err)
	}
	s.killProxy()
	s.proxyPID()
	v.during("after the proxy started anew", func() { s.greedy(greedy, names, names/4) })
	s.agent.Kill()
	s.start()
	v.during("after the agent started anew", func() { <-time.After(500 * time.Millisecond) })
	s.equal()
}

// bytesOfNames returns the number and size of the log's events about DNS names after a revision.
func (s *stage) bytesOfNames(after uint64) (events, size int, last uint64) {
	s.Helper()
	stream, err := s.client.Log.Read(s.Context(), connect.NewRequest(&varvev1.ReadRequest{First: after}))
	s.Must(err)
	defer stream.Close()
	for stream.Receive() {
		r := stream.Msg()
		if last = max(last, r.Revision); r.Revision <= after {
			continue
		}
		if e := r.GetEvent(); strings.HasPrefix(e.GetStream(), "dns/") {
			events++
			size += e.SizeVT()
		}
	}
	s.Must(stream.Err())
	return events, size, max(last, after)
}

// busyPods is the number of pods that look up one name again and again, for longer than its TTL.
const (
	busyPods  = 10
	busyLasts = 2 * shortTTL * time.Second
)

// Even if many containers look up a name with a short TTL, the log must grow only when an address opens or
// closes.
func TestBusyNameMakesNoEvents(t *testing.T) {
	t.Parallel()
	s := newStage(t, noTTLGrace)
	s.authority(s.outside, outsideAddr[0])
	s.apply("client.yaml")
	var pods []*client
	for i := range busyPods {
		pods = append(pods, newClient(s, s.add(fmt.Sprintf("default/busy-%d", i), "app", "client")))
	}
	s.inForce()
	ask := func() {
		var all sync.WaitGroup
		for _, p := range pods {
			all.Go(func() {
				c, err := p.dial("udp", netip.AddrPortFrom(outsideAddr[0], 53))
				if err != nil {
					t.Error(err)
					return
				}
				defer c.Close()
				conn := dns.Conn{Conn: c}
				err = errors.Join(c.SetDeadline(time.Now().Add(limit)), conn.WriteMsg(new(dns.Msg).SetQuestion("short.domain.com.", dns.TypeA)))
				if r, rerr := conn.ReadMsg(); err != nil || rerr != nil || len(r.Answer) != 1 {
					t.Errorf("%s: %v, %v", p.ref, err, rerr)
				}
			})
		}
		all.Wait()
	}
	var opened uint64
	s.Eventually("the log has the address for every pod", func(context.Context) error {
		ask()
		seen, err := s.observed(t.Context())
		if err == nil && len(seen) < busyPods {
			err = fmt.Errorf("for %d", len(seen))
		}
		events, size, last := s.bytesOfNames(0)
		if err == nil && opened == 0 {
			t.Logf("%d events of %d bytes until the address is open to %d containers", events, size, busyPods)
			opened = last
		}
		return err
	})
	for end := time.Now().Add(busyLasts); time.Now().Before(end); {
		ask()
		<-time.After(100 * time.Millisecond)
	}
	events, size, _ := s.bytesOfNames(opened)
	t.Logf("%.1f events and %.0f bytes a second while %d containers ask for a name with a TTL of %d seconds",
		float64(events)/busyLasts.Seconds(), float64(size)/busyLasts.Seconds(), busyPods, shortTTL)
	if events > 0 {
		t.Errorf("%d events, and nothing changed", events)
	}
}
